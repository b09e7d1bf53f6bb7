package combined

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func drillLimits(s *script) func() {
	s.configure("CREATE", object{"max_msgs": 5, "max_msgs_per_subject": 2, "allow_rollup_hdrs": true})
	s.put("a1", "Nats-Msg-Id", "first")
	s.put("b1 b2 c1 c2 b3")
	s.holds("a1 b2 c1 c2 b3")
	s.put("d1")
	s.holds("b2 c1 c2 b3 d1")
	s.put("c3", "Nats-Rollup", "sub")
	s.configure("UPDATE", object{"max_msgs": 6, "max_msgs_per_subject": 3, "allow_rollup_hdrs": true})
	return func() {
		s.put("a1", "Nats-Msg-Id", "first")
		s.holds("b2 b3 d1 c3")
		s.mustFail("create a key twice", s.publishing("d2", "Nats-Expected-Last-Subject-Sequence", "0"), wrongLastSequence)
		s.mustFail("update an old revision", s.publishing("b0", "Nats-Expected-Last-Subject-Sequence", "3"), wrongLastSequence)
		s.put("b4 b5 e1")
		s.holds("b3 d1 c3 b4 b5 e1")
		s.jetStream("STREAM.PURGE.#", object{"filter": s.name + ".b", "keep": 1})
		s.holds("d1 c3 b5 e1")
		var info struct{ State struct{ Messages, Bytes int } }
		s.must("STREAM.INFO", func() error { return s.api("STREAM.INFO."+s.name, nil, &info) })
		s.expect("the number of messages", info.State.Messages, 4)
		s.configure("UPDATE", object{"max_bytes": info.State.Bytes, "allow_rollup_hdrs": true})
		s.put("f1")
		s.holds("c3 b5 e1 f1")
	}
}

func drillFullStream(s *script) func() {
	s.configure("CREATE", object{"max_msgs": 3, "max_msgs_per_subject": 2, "discard": "new", "discard_new_per_subject": true})
	s.put("a1 a2")
	s.mustFail("exceed the subject's limit", s.publishing("a3", "Nats-Msg-Id", "refused"), storeFailed)
	s.put("b1", "Nats-Msg-Id", "refused")
	s.mustFail("exceed the limit", s.publishing("c1"), storeFailed)
	s.jetStream("STREAM.MSG.DELETE.#", object{"seq": 2})
	return func() {
		s.put("a4")
		s.mustFail("exceed the limit", s.publishing("c2"), storeFailed)
		s.holds("a1 b1 a4")
	}
}

// drillExpiry checks that an old record expires, and does not take a younger record with it.
func drillExpiry(s *script) func() {
	s.configure("CREATE", object{"max_age": 3 * time.Second, "allow_msg_ttl": true})
	s.do("TOPIC CREATE #-log retention.time=3s segment.time=1s", "SEND #-log old")
	s.put("a1")
	s.put("b1", "Nats-TTL", "never")
	s.put("c1", "Nats-TTL", "1s")
	s.holds("a1 b1 c1")
	pause(2500 * time.Millisecond)
	s.holds("a1 b1")
	s.awaitValues("#-log", "old")
	s.put("d1")
	pause(2 * time.Second)
	s.holds("b1 d1")
	return func() {
		s.awaitValues("#", "b1")
		s.awaitValues("#-log", "")
	}
}

// drillCompaction checks that only committed records replace others, and that tombstones and young records stay.
func drillCompaction(s *script) func() {
	s.do("TOPIC CREATE # cleanup=compact subjects=#.>", "TOPIC CREATE #-young cleanup=compact compact.lag=1h subjects=young.>")
	s.do("SEND young.a 1", "SEND young.a 2", "TOPIC COMPACT #-young")
	s.put("a1 b1 c1 a2")
	s.do(publication(s.name+".c", map[string]string{"Null-Value": "true"}, nil))
	x := s.newProducer(5 * time.Minute)
	s.produceIn(x, "a3")
	s.end(x, false)
	s.produceIn(x, "d1")
	s.end(x, true)
	s.produceIn(x, "b2")
	s.do("TOPIC COMPACT #")
	pause(time.Second)
	return func() {
		s.end(x, false)
		s.put("e1")
		s.do("TOPIC COMPACT #")
		pause(time.Second)
		const want = "b1 a2  d1 e1" // the tombstone has no value
		s.awaitValues("#", want)
		s.awaitValues("#-young", "1 2")
		s.fetchesCommitted(want)
	}
}

// drillDueTimes checks that a schedule fires once, neither early nor after another schedule has replaced it.
func drillDueTimes(s *script) func() {
	s.configure("CREATE", object{"allow_msg_schedules": true})
	schedule := func(value string, wait time.Duration) {
		s.put(value, "Nats-Schedule", "@at "+time.Now().Add(wait).Format(time.RFC3339Nano), "Nats-Schedule-Target", "#.due")
	}
	s.addConsumer("due", object{"filter_subject": s.name + ".due"})
	schedule("a1", time.Second)
	schedule("a2", time.Hour)
	schedule("b1", time.Millisecond)
	s.reply(s.receives("due", "b1")["b1"], "+ACK")
	s.jetStream("STREAM.PURGE.#", object{"filter": s.name + ".due"})
	schedule("c1", time.Second)
	return func() {
		s.receives("due", "c1")
		s.awaitValues("#", "a2 c1")
	}
}

func drillSequences(s *script) func() {
	s.do("TOPIC CREATE #")
	producer := s.kafka(&kmsg.InitProducerIDRequest{Version: 2}).(*kmsg.InitProducerIDResponse)
	produce := func(epoch int16, sequence int32, values string) kmsg.Request {
		batch := kafkaconn.Batch(strings.Fields(values)...)
		batch.SetProducer(producer.ProducerID, epoch, sequence)
		return kafkaconn.Produce(s.name, 0, batch)
	}
	s.kafka(produce(0, 0, "a b"))
	s.kafka(produce(1, 0, "c d"))
	s.kafka(produce(1, 2, "e"))
	s.do("TOPIC TRIM #/0@4")
	return func() {
		other := s.kafka(&kmsg.InitProducerIDRequest{Version: 2}).(*kmsg.InitProducerIDResponse)
		s.expect("a producer id is reused", other.ProducerID == producer.ProducerID, false)
		s.kafkaRejects(produce(1, 4, "gap"), "OUT_OF_ORDER_SEQUENCE_NUMBER")
		s.kafkaRejects(produce(0, 3, "stale"), "INVALID_PRODUCER_EPOCH")
		s.kafka(produce(1, 0, "c d"))
		s.kafka(produce(1, 3, "f"))
		s.holds("e f")
	}
}

func (s *script) newProducer(timeout time.Duration) *kafkaconn.Transaction {
	x := &kafkaconn.Transaction{ID: s.name, NewEpochs: s.number%2 == 0}
	x.Follow(s.kafka(x.Init(timeout)))
	return x
}

// produceIn sends a value with the key that put would give it.
func (s *script) produceIn(x *kafkaconn.Transaction, value string) {
	if !x.NewEpochs {
		s.kafka(x.AddPartition(s.name, 0))
	}
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Key: []byte(s.name + "." + value[:1]), Value: []byte(value)})
	s.kafka(x.ProduceBatch(s.name, 0, builder.Finish(0, -1)))
}

func (s *script) end(x *kafkaconn.Transaction, commit bool) { x.Follow(s.kafka(x.End(commit))) }

func (s *script) fetchesCommitted(want string) {
	s.topic.mayTransact = true
	s.must("fetch "+want, func() error {
		records, err := fetchKafka(s.call)
		if err == nil {
			s.expect("the committed records", valuesOf(records), want)
		}
		return err
	})
}

// drillZombie fences a producer, and abandons a transaction of its successor.
func drillZombie(s *script) func() {
	s.do("TOPIC CREATE #")
	zombie := s.newProducer(time.Minute)
	s.produceIn(zombie, "fenced")
	successor := s.newProducer(transactionTimeout)
	s.produceIn(successor, "a")
	checkFenced := func() {
		for _, request := range []kmsg.Request{
			zombie.Produce(s.name, 0, "late"), zombie.AddPartition(s.name, 0), zombie.CommitOffset(s.name, s.name, 1), zombie.End(false),
		} {
			s.kafkaRejects(request, "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH")
		}
	}
	checkFenced()
	s.end(successor, true)
	s.produceIn(successor, "abandoned")
	s.do("SEND # b")
	return func() {
		s.awaitValues("#", "a b")
		checkFenced()
		s.kafkaRejects(successor.End(true), "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH")
		s.fetchesCommitted("a b")
	}
}

// drillPendingOffset keeps a transaction with a record and an offset open.
func drillPendingOffset(s *script) func() {
	s.do("TOPIC CREATE #", "SEND # a", "SEND # b")
	outsider := &kafkaconn.Member{Group: s.name, Epoch: -1}
	s.kafka(outsider.Commit(s.name, 0, 1))
	x := s.newProducer(5 * time.Minute)
	s.produceIn(x, "c")
	s.do("SEND # d")
	s.kafka(x.AddGroup(s.name))
	s.kafka(x.CommitOffset(s.name, s.name, 2))
	return func() {
		s.holds("a b")
		s.fetchesCommitted("a b")
		latest := kafkaconn.ListOffsets(s.name, 0, -1)
		latest.IsolationLevel = 1
		s.expect("the stable offset", s.kafka(latest).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset, 2)
		s.hasCommitted(1)
		s.kafkaRejects(outsider.Position(s.name, 0), "UNSTABLE_OFFSET_COMMIT")
		member := s.as(admin)
		member.do("JOIN # #")
		s.expect("the assignments while an offset is pending", len(member.rebalances()), 0)
		commits := s.number / 2 % 2
		s.end(x, commits == 1)
		_, address := member.awaitRebalance("ASSIGN")
		s.expect("the assigned offset", offsetIn(address), 1+commits)
		s.awaitValues("#", []string{"a b d", "a b c d"}[commits])
	}
}

// drillBackup restores a backup whose second run adds deletions, records and acknowledgements.
func drillBackup(s *script) func() {
	dir := s.t.TempDir()
	run := func(args ...string) { s.must(args[0], func() error { return s.runCLI(args...) }) }
	s.configure("CREATE", object{"max_msgs_per_subject": 2})
	s.addConsumer("workers", object{})
	s.put("a1 b1 c1 c2")
	run("backup", dir)
	s.put("c3", "Nats-Msg-Id", "once")
	s.put("d1")
	s.jetStream("STREAM.MSG.DELETE.#", object{"seq": 2})
	s.jetStream("STREAM.MSG.DELETE.#", object{"seq": 6})
	s.reply(s.receives("workers", "a1 c2 c3")["c2"], "+ACK")
	s.do("GROUP CREATE #", "GROUP SEEK # #/0@4")
	run("backup", dir)
	s.jetStream("STREAM.DELETE.#", nil)
	s.allowStop(s.name)
	run("restore", dir, "--topic", s.name)
	return func() {
		s.put("c3", "Nats-Msg-Id", "once")
		s.holds("a1 c2 c3")
		s.hasCommitted(4)
		s.receives("workers", "a1 c3")
		s.put("c4", "Nats-Expected-Last-Sequence", "6")
		s.holds("a1 c3 c4")
	}
}

func drillPartitionerSettings(s *script) func() {
	dir := s.t.TempDir()
	run := func(args ...string) { s.must(args[0], func() error { return s.runCLI(args...) }) }
	placesIn := func(want string) {
		s.must("publish with a key", func() error {
			answer, err := s.text().ask("SEND " + s.name + "#key value")
			if err == nil {
				at, _, _ := strings.Cut(answer.word(1), "@")
				s.expect("the partition of a key", at, s.expand(want))
			}
			return err
		})
	}
	s.do("TOPIC CREATE # partitions=3 partitioner=jump partitioner.only=1")
	placesIn("#/1")
	s.rejects("BAD_SETTING", "TOPIC ALTER # partitioner.only=2")
	run("backup", dir)
	s.do("TOPIC DELETE #")
	s.allowStop(s.name)
	run("restore", dir, "--topic", s.name)
	placesIn("#/1")
	s.do("TOPIC ALTER # partitions=4 partitioner.only=3 accept_reorder=true")
	return func() {
		placesIn("#/3")
		s.do("TOPIC ALTER # partitioner.only=2 accept_reorder=true")
		placesIn("#/2")
	}
}
