package simtest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

const workers = "jobs:workers"

// deliver creates the group workers, and returns a member with the reply subjects of some new records.
func (s *stage) deliver(records int, settings string) (l *harness.Line, replies []string) {
	s.Helper()
	s.send(records)
	s.ask("GROUP CREATE jobs:workers ack=explicit "+settings, "+OK")
	if len(s.cluster.Brokers) > 1 {
		s.avoid(workers)
	}
	l = scenario.SubscribeJobs(s.T, s.broker)
	for off := range records {
		replies = append(replies, scenario.NextJob(s.T, l, off, 1))
	}
	return l, replies
}

func TestStagedAckSuspendsItsRecordUntilTheMarker(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		l, replies := s.deliver(2, "share=records ack_wait=5s max_deliver=1 dead_letter=failed")
		first, second := s.begin("a", workers), s.begin("b", workers)
		s.want(first.ack(replies[0]), "")
		s.want(first.ack(replies[0]), "")
		s.want(second.ack(replies[1], replies[0]), errcode.StaleGeneration)
		s.want(first.ack(replies[1]), "")
		scenario.Acknowledge(s.T, s.broker, replies[0], "-NAK")
		scenario.Acknowledge(s.T, s.broker, replies[1], "+TERM")
		scenario.Must(s.T, l.Conn().Close())
		l = scenario.SubscribeJobs(s.T, s.broker)
		s.wantSilence(l)
		s.ask("GROUP LAG jobs:workers", `"lag":2,`)

		first.abort()
		again := []string{scenario.NextJob(s.T, l, 0, 2), scenario.NextJob(s.T, l, 1, 2)}
		s.want(second.ack(replies[0]), errcode.StaleGeneration)
		s.want(second.ack(again...), "")
		second.commit()
		s.want(s.begin("a", workers).ack(again[0]), errcode.StaleGeneration)
		s.ask("COMMITTED jobs:workers", `"offset":2`)
		s.restart()
		s.ask("COMMITTED jobs:workers", `"offset":2`)
		s.ask("TOPIC INFO failed", "UNKNOWN_TOPIC")
	})
}

func TestStagedAcksOutliveTheirCoordinator(t *testing.T) {
	runStage(t, 3, func(s *stage) {
		l, replies := s.deliver(3, "share=records ack_wait=1h")
		first, second := s.begin("a", workers), s.begin("b", workers)
		s.want(first.ack(replies[0]), "")
		s.want(second.ack(replies[1]), "")
		s.avoid(workers).Kill()
		again := scenario.NextJob(s.T, l, 2, 1)
		s.wantSilence(l)
		s.want(second.ack(replies[0]), errcode.StaleGeneration)
		s.want(second.ack(replies[2]), errcode.StaleGeneration)
		s.want(second.ack(again), "")
		second.commit()
		first.abort()
		scenario.NextJob(s.T, l, 0, 2)
		s.wantSilence(l)
		s.ask("GROUP LAG jobs:workers", `"lag":1,`)
	})
}

func TestStagedAckOfAnOwnerCountsForEarlierRecords(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		l, replies := s.deliver(3, "share=partitions")
		first, second := s.begin("a", workers), s.begin("b", workers)
		s.want(first.ack(replies[1]), "")
		s.want(second.ack(replies[0]), errcode.StaleGeneration)
		s.want(second.ack(replies[2]), errcode.TransactionBusy)
		first.abort()
		s.want(second.ack(replies[2]), errcode.StaleGeneration)
		for off := range replies {
			replies[off] = scenario.NextJob(s.T, l, off, 2)
		}
		s.want(second.ack(replies[0]), "")
		second.commit()
		s.ask("COMMITTED jobs:workers", `"offset":1`)

		first = s.begin("a", workers)
		s.want(first.ack(replies[1]), "")
		scenario.Must(s.T, l.Conn().Close())
		l = scenario.SubscribeJobs(s.T, s.broker)
		s.wantSilence(l)
		first.commit()
		scenario.NextJob(s.T, l, 2, 1)
	})
}

func TestSeekOverridesAStagedAck(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		_, replies := s.deliver(1, "share=records")
		tx := s.begin("a", workers)
		s.want(tx.ack(replies[0]), "")
		s.ask("GROUP SEEK jobs:workers jobs@0 force=true", "moves")
		s.restart()
		tx.commit()
		s.ask("COMMITTED jobs:workers", `"offset":0`)
	})
}

func TestWorkQueueDeletesAJobOnlyAfterTheCommit(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		js, stream := scenario.CreateStream(s.T, s.broker,
			jetstream.StreamConfig{Name: "mails", Subjects: []string{"mail.>"}, Retention: jetstream.WorkQueuePolicy})
		scenario.Publish(s.T, js, "mail.a", "a", "b")
		c := scenario.CreateConsumer(s.T, stream, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Second})
		tx := s.begin("a", "mails:c")
		s.want(tx.ack(scenario.PullOne(s.T, c).Reply()), "")
		<-time.After(time.Minute)
		scenario.WantMessages(s.T, s.broker, "mails", "a b")
		if m := scenario.PullOne(s.T, c); string(m.Data()) != "b" {
			s.Errorf("got %s", m.Data())
		}
		tx.commit()
		scenario.WantMessages(s.T, s.broker, "mails", "b")
	})
}

func TestStagedAckFollowsTheAckPolicy(t *testing.T) {
	runStage(t, 1, func(s *stage) {
		js, stream := scenario.CreateStream(s.T, s.broker, jetstream.StreamConfig{Name: "mails", Subjects: []string{"mail.>"}})
		scenario.Publish(s.T, js, "mail.a", "a", "b", "c")
		none := scenario.CreateConsumer(s.T, stream, jetstream.ConsumerConfig{Durable: "none", AckPolicy: jetstream.AckNonePolicy})
		s.want(s.begin("a", "mails:none").ack(scenario.PullOne(s.T, none).Reply()), errcode.BadArgs)
		all := scenario.CreateConsumer(s.T, stream, jetstream.ConsumerConfig{Durable: "all", AckPolicy: jetstream.AckAllPolicy})
		earlier := scenario.PullOne(s.T, all).Reply()
		tx := s.begin("a", "mails:all")
		s.want(tx.ack(scenario.PullOne(s.T, all).Reply()), "")
		s.want(s.begin("b", "mails:all").ack(earlier), errcode.StaleGeneration)
		s.restart()
		tx.commit()
		s.ask("COMMITTED mails:all", `"offset":2`)
	})
}
