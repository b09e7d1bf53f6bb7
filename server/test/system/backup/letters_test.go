package backup

import (
	"path/filepath"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The restored dead-letter topic ends before the offset that the last redrive reached, as if it had lost its tail.
func TestRedriveTakesOnlyNewLettersOfRestoredTopic(t *testing.T) {
	t.Parallel()
	server := harness.Start(t)
	s := connect(t, server.Client)
	nc, err := nats.Connect(server.Client)
	must(t, err)
	defer nc.Close()
	answer := func(job, reply string) {
		m, err := nc.Request("$JS.API.CONSUMER.MSG.NEXT.jobs.w", []byte("1"), harness.Patience)
		must(t, err)
		if string(m.Data) != job {
			t.Fatalf("got %q, want %q", m.Data, job)
		}
		_, err = nc.Request(m.Reply, []byte(reply), harness.Patience)
		must(t, err)
	}
	failOnce := func(job string) {
		s.run("trunkline pub jobs "+job, 0)
		answer(job, "+TERM")
		s.run("trunkline group redrive jobs:w", 0, "receives 1 record again")
		answer(job, "+ACK")
	}
	dir := filepath.Join(t.TempDir(), "backup")
	s.run("trunkline group create jobs:w --set share=records --set ack=explicit --set dead_letter=dead", 0)
	failOnce("a")
	s.run("trunkline backup "+dir, 0)
	failOnce("b")
	s.run("trunkline topic rm dead --yes && trunkline restore --topic dead "+dir, 0)
	failOnce("c")
	failOnce("d")
	s.run("trunkline group redrive jobs:w", 0, "receives 0 records")

	dir = filepath.Join(t.TempDir(), "second")
	s.run("trunkline pub jobs e", 0)
	answer("e", "+TERM")
	s.run("trunkline backup "+dir, 0)
	again := "trunkline topic rm dead --yes && trunkline restore --topic dead " + dir + " && trunkline group redrive jobs:w"
	s.run(again, 0, "receives 1 record again")
	answer("e", "+ACK")
	s.run(again, 0, "receives 0 records")
}
