package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// produced receives the outcome of a batch.
type produced struct {
	commitlog.Outcomes
	since record.Epoch
}

func (p produced) LeaderEpoch() record.Epoch { return p.since }

// write begins a transaction with one record in jobs/0.
func (s *stage) write(value string) transaction {
	s.Helper()
	tx := s.begin("writer", "unused")
	c := s.client(s.cluster.Broker(s.cluster.WaitInSync("jobs")[0].Leader))
	b := testcluster.Batch(value)
	b.SetProducer(tx.in.Producer.ID, tx.in.Producer.Epoch, 0)
	b.SetTransactional(true)
	led, err := c.Lead(s.Context(), service.Produce, service.At{Topic: "jobs", Epoch: service.AnyEpoch})
	s.want(err, "")
	all := []service.TransactionalBatch{{Target: led}}
	all[0].Batches, err = led.Admit(s.Context(), b)
	s.want(err, "")
	c.Enlist(s.Context(), tx.in.ID, false, all)
	s.want(all[0].Err, "")
	done := produced{make(commitlog.Outcomes, 1), led.Since}
	s.want(led.Produce(nil, all[0].Batches, done), "")
	s.want((<-done.Outcomes).Err, "")
	return tx
}

func TestQueueBeginsAndStopsAtTheStableOffset(t *testing.T) {
	runStage(t, 3, func(s *stage) {
		s.send(1)
		tx := s.write("a")
		s.send(1)
		l, _ := s.deliver(0, "share=records start=latest")
		s.wantSilence(l)
		s.ask("GROUP LAG jobs:workers", `"lag":0,`)
		s.ask("GROUP CREATE g", "+OK")
		s.ask("GROUP SEEK g jobs@latest", `"to":1`)
		tx.commit()
		s.write("b").abort()
		for off := 1; off <= 2; off++ {
			scenario.Acknowledge(s.T, s.broker, scenario.NextJob(s.T, l, off, 1), "+ACK")
		}
		s.wantSilence(l)
		s.ask("COMMITTED jobs:workers", `"offset":6`)
		s.ask("GROUP LAG jobs:workers", `"lag":0,"lag_seconds":0,"skipped":0`)
		s.ask("GROUP LAG g", `"lag":2,`)
	})
}

func TestHiddenOffsetsCauseNoLagAndAreNotSkipped(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		s.write("a").commit()
		s.want(s.commitOffset(1), "")
		s.ask("GROUP CREATE jobs:workers share=records ack=explicit", "+OK")
		s.ask("GROUP SEEK jobs:workers jobs@1", "moves")
		s.ask("GROUP CREATE native", "+OK")
		s.ask("GROUP SEEK native jobs@1", "moves")
		check := func(want string) {
			s.Helper()
			for _, name := range []string{"g", workers, "native"} {
				s.ask("GROUP LAG "+name, want)
			}
		}
		s.write("b").abort()
		check(`"lag":0,`)
		<-time.After(time.Minute)
		s.ask("TOPIC TRIM jobs/0@4", "+OK")
		s.restart()
		check(`"skipped":0`)
		s.wantOffset("1")

		s.send(2)
		s.ask("TOPIC TRIM jobs/0@5", "+OK")
		check(`"skipped":1`)
		s.want(s.commitOffset(6), "")
		const notice = "-ERR ASYNC OFFSET_OUT_OF_RANGE '… to jobs/0@4 were deleted …'"
		worker := scenario.SubscribeJobs(s.T, s.broker)
		scenario.Expect(s.T, worker, notice)
		scenario.NextJob(s.T, worker, 5, 1)
		member := s.broker.Line()
		scenario.Request(s.T, member, "JOIN native jobs", "+OK …")
		scenario.Expect(s.T, member, notice)
		check(`"skipped":1`)
	})
}

func TestPositionAboveTheStableOffsetOutlivesAFailover(t *testing.T) {
	runStage(t, 3, func(s *stage) {
		s.write("a")
		s.ask("GROUP CREATE g", "+OK")
		s.broker = s.avoid("g")
		s.want(s.commitOffset(1), "")
		s.avoid("g").Kill()
		scenario.AwaitAnswer(s.T, s.broker, "GROUP LAG g", `"offset":1,"log_start":0,"high_watermark":0,"lag":0,`)
	})
}

func TestConsumersCountOnlyCommittedRecords(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		js, err := scenario.NewJetStream(scenario.DialNATS(s.T, s.broker))
		scenario.Must(s.T, err)
		stream, err := js.Stream(s.Context(), "jobs")
		scenario.Must(s.T, err)
		scenario.CreateConsumer(s.T, stream, jetstream.ConsumerConfig{Durable: "early"})
		s.write("aborted").abort()
		s.write("committed").commit()
		s.write("aborted").abort()
		s.write("open")
		for _, config := range []jetstream.ConsumerConfig{
			{Durable: "early"},
			{Durable: "last", DeliverPolicy: jetstream.DeliverLastPolicy},
			{Durable: "indexed", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "jobs"},
		} {
			c := scenario.CreateConsumer(s.T, stream, config)
			before := scenario.ConsumerInfo(s.T, c).NumPending
			m := scenario.PullOne(s.T, c)
			scenario.Must(s.T, m.DoubleAck(s.Context()))
			after := scenario.ConsumerInfo(s.T, c).NumPending
			if string(m.Data()) != "committed" || !strings.HasSuffix(m.Reply(), ".0") || before != 1 || after != 0 {
				s.Errorf("%s gets %s with %s; pending: %d, then %d", config.Durable, m.Data(), m.Reply(), before, after)
			}
			s.ask("GROUP LAG jobs:"+config.Durable, `"lag":0,"lag_seconds":0,"skipped":0`)
		}
	})
}
