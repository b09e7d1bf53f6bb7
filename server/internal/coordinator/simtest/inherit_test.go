package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestNewGroupInheritsOnlyUnfinishedAndReadableLetters(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.Start(t, scenario.Options(3)).Brokers[0]
		l := s.Line()
		nc := scenario.DialNATS(t, s)
		create := func() {
			callAPI(t, nc, "STREAM.CREATE.jobs", `{"name":"jobs","retention":"workqueue"}`)
			callAPI(t, nc, "CONSUMER.CREATE.jobs.workers", `{"stream_name":"jobs","config":{"durable_name":"workers","ack_policy":"explicit","max_deliver":1}}`)
		}
		create()
		for _, job := range []string{"finished", "pending"} {
			expectAnswer(t, l, "SEND jobs "+job, "+OK")
			answerJob(t, nc, job, "+TERM")
		}
		expectAnswer(t, l, "GROUP ALTER jobs:workers dead_letter=other", "wait in its present topic: 2")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":2,`)
		answerJob(t, nc, "finished", "+ACK")
		callAPI(t, nc, "STREAM.DELETE.jobs", "")
		create()
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers dry_run=true", `"records":1,`)

		expectAnswer(t, l, "USER ADD root admin=true password=x", "root")
		root := s.Line()
		expectAnswer(t, root, "AUTH root x", "+OK")
		expectAnswer(t, root, "USER ADD bob password=x", "bob")
		for _, rule := range []string{"consume topic:jobs", "produce topic:jobs_failed", "alter group:>"} {
			expectAnswer(t, root, "ACL ADD bob "+rule, "+OK")
		}
		bob := s.Line()
		expectAnswer(t, bob, "AUTH bob x", "+OK")
		expectAnswer(t, bob, "JOIN a/b jobs", "consume group:a%2Fb")
		expectAnswer(t, bob, "GROUP REDRIVE jobs:workers", `"records":0,"deleted":1`)
		expectAnswer(t, bob, "GROUP ALTER jobs:workers dead_letter=jobs_failed", "+OK")
		expectAnswer(t, root, "GROUP REDRIVE jobs:workers", `"records":0,"deleted":1`)
		expectAnswer(t, root, "ACL ADD bob consume topic:jobs_failed", "+OK")
		expectAnswer(t, bob, "GROUP REDRIVE jobs:workers", `"records":1,"deleted":0`)
	})
}

func TestRefusedAcknowledgementKeepsItsLetter(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		nc := scenario.DialNATS(t, s)
		expectAnswer(t, l, "SEND jobs a", "+OK")
		answerJob(t, nc, "a", "+TERM")
		expectAnswer(t, l, "TOPIC TRIM jobs/0@1", "+OK")
		expectAnswer(t, l, "GROUP REDRIVE jobs:workers", `"records":1,`)
		m := callAPI(t, nc, "CONSUMER.MSG.NEXT.jobs.workers", "1")
		expectAnswer(t, l, "GROUP CREATE filler", "+OK")
		free := s.FillDisk(0)
		for strings.HasPrefix(l.Ask("GROUP SEEK filler jobs@1"), "DATA") { // uses up the allocated space
			l.Read()
		}
		scenario.Must(t, m.Respond(nil))
		<-time.After(time.Minute)
		expectAnswer(t, l, "GROUP LAG jobs:workers", `"lag":1,`)
		expectAnswer(t, l, "BACKUP GROUP jobs:workers", `"copies"`)
		free()
		<-time.After(time.Minute)
		expectAnswer(t, l, "GROUP LAG jobs:workers", `"lag":0,`)
	})
}
