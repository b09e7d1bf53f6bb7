package backup

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestRestoredStreamKeepsAndAcceptsAtomicBatches(t *testing.T) {
	t.Parallel()
	source, other := harness.Start(t), harness.Start(t)
	from, to, dir := connect(t, source.Client), connect(t, other.Client), t.TempDir()
	send := func(s *harness.Server, want string) {
		if got := scenario.SendBatch(scenario.DialNATS(t, s), scenario.AtomicBatch("x", "s.a=a", "s.b=b")...); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	api(t, dialNATS(source), "STREAM.CREATE.S", `{"name":"S","subjects":["s.>"],"allow_atomic":true}`)
	send(source, "x: 2 to 2")
	from.summary("trunkline backup " + dir)
	to.run("trunkline restore "+dir, 0)
	send(other, "x: 2 to 4")
	to.expectMessages("0:a 1:b 2:a 3:b")

	to.run("trunkline sub S@earliest --exit --json >"+dir+"/all.json && trunkline topic rm S", 0)
	from.run("trunkline pub S --records <"+dir+"/all.json", 0)
	from.run("trunkline topic copy S S --to "+other.Client, 0)
	to.expectMessages("0:a 1:b 2:a 3:b 4:a 5:b")
}
