package simtest

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestPoisonRecordDoesNotFailOtherRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.CreateJobs(t, s, "max_deliver=1")
		scenario.PublishNumbers(t, scenario.DialNATS(t, s), "jobs", 0, 3)
		crash := func(l *harness.Line) {
			_ = l.Conn().Close()
			scenario.AwaitJobsInfo(t, s, `"members":0`)
		}
		l := scenario.SubscribeJobs(t, s)
		for i := range 3 {
			scenario.NextJob(t, l, i, 1)
		}
		crash(l)
		s.Stop() // the suspicion is stored
		s.Start()
		l = scenario.SubscribeJobs(t, s)
		scenario.NextJob(t, l, 0, 2)
		scenario.AwaitJobsInfo(t, s, `"in_flight":1,"delayed"`)
		crash(l)
		l = scenario.SubscribeJobs(t, s)
		for i := 1; i < 3; i++ {
			scenario.Acknowledge(t, s, scenario.NextJob(t, l, i, 2), "+ACK")
		}
		scenario.AwaitJobsInfo(t, s, `"given_up":1`, `"lag":0`)
	})
}

func TestSecondWorkerGetsPartOfABacklog(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.CreateJobs(t, s, "")
		scenario.PublishNumbers(t, scenario.DialNATS(t, s), "jobs", 0, 999)
		scenario.NextJob(t, scenario.SubscribeJobs(t, s), 0, 1)
		scenario.Expect(t, scenario.SubscribeJobs(t, s), "MSG jobs/0@… 1 $JS.ACK.jobs.jobs:workers.1.…")
	})
}

func TestDelaysAndDeliveriesOutlastAStop(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.CreateJobs(t, s, "max_deliver=2")
		scenario.PublishNumbers(t, scenario.DialNATS(t, s), "jobs", 0, 2)
		l := scenario.SubscribeJobs(t, s)
		first, second := scenario.NextJob(t, l, 0, 1), scenario.NextJob(t, l, 1, 1)
		scenario.Acknowledge(t, s, first, `-NAK {"delay":3600000000000}`)
		scenario.Acknowledge(t, s, second, "-NAK")
		scenario.NextJob(t, l, 1, 2)
		s.Stop() // this is no failure of the record in flight
		s.Start()
		scenario.AwaitJobsInfo(t, s, `"delayed":1`)
		scenario.NextJob(t, scenario.SubscribeJobs(t, s), 1, 3)
		scenario.AwaitJobsInfo(t, s, `"in_flight":1,"delayed":1,"lost":0,"given_up":0`)
	})
}

func TestAnswerToNakPrecedesTheNextDelivery(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.Request(t, scenario.CreateJobs(t, s, ""), "SEND jobs x", "+OK jobs/0@0 disk")
		l := scenario.SubscribeJobs(t, s)
		for attempt := 1; attempt <= 20; attempt++ {
			l.Send("SEND other x\nPUB " + scenario.NextJob(t, l, 0, attempt) + " 4\n-NAK\n")
			scenario.Expect(t, l, "+OK other/0@…")
			scenario.Expect(t, l, "+OK")
		}
	})
}

func TestDelayOfAnOwnedPartitionOutlastsARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE jobs partitions=2", "+OK jobs")
		scenario.Request(t, l, "GROUP CREATE jobs:workers ack=explicit", "+OK jobs:workers")
		scenario.Request(t, l, "SEND jobs/0 later", "+OK jobs/0@0 disk")
		scenario.Acknowledge(t, s, scenario.NextJob(t, scenario.SubscribeJobs(t, s), 0, 1), `-NAK {"delay":3600000000000}`)
		s.Kill()
		s.Start()
		l = scenario.SubscribeJobs(t, s)
		for i := range 2 {
			scenario.Request(t, s.Line(), "SEND jobs/1 now", "+OK …")
			scenario.Expect(t, l, fmt.Sprintf("MSG jobs/1@%d …", i))
			l.Read()
		}
	})
}
