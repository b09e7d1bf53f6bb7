package kafkadiff

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// epoch is the time of the first record. Both servers get the same bytes.
var epoch = time.Now().Add(-time.Minute).UnixMilli()

// batch returns records with a header, each a second after the one before.
func batch(second int64, keys ...string) record.Batch {
	var b record.Builder
	b.Reset(nil)
	for i, key := range keys {
		r := record.Record{Timestamp: epoch + 1000*(second+int64(i)), Headers: []record.Header{{Key: []byte("h")}}}
		if key != "" {
			r.Key, r.Value = []byte(key), []byte(strings.Repeat(key, 100))
		}
		b.Append(&r)
	}
	return b.Finish(0, -1)
}

func packed(c record.Codec, b record.Batch) record.Batch {
	p, _ := codec.NewPacker(c) // the codec exists
	b, _ = p.Pack(b)           // into memory
	return b
}

// changed returns a batch with another byte, and a checksum that fits.
func changed(b record.Batch, at int, value byte) record.Batch {
	b[(at+len(b))%len(b)] = value
	b.SetMaxTimestamp(b.MaxTimestamp())
	return b
}

func produce(s *script) {
	write := func(name string, b record.Batch) { s.ask(name, kafkaconn.Produce("a", 0, b)) }
	for version := int16(3); version <= 12; version++ {
		s.ask("a batch", in(version, kafkaconn.Produce("a", 0, batch(2*int64(version), "k", ""))))
	}
	for c := record.CodecGzip; c <= record.CodecZstd; c++ {
		write(fmt.Sprint("codec ", c), packed(c, batch(1, "k", "l")))
	}
	s.ask("zstd too early", in(6, kafkaconn.Produce("a", 0, packed(record.CodecZstd, batch(1, "k")))))
	s.ask("acks=1", with(kafkaconn.Produce("a", 1, batch(0, "k")), func(r *kmsg.ProduceRequest) { r.Acks = 1 }))
	s.ask("acks=2", with(kafkaconn.Produce("a", 1, batch(0, "k")), func(r *kmsg.ProduceRequest) { r.Acks = 2 }))
	s.ask("no topics", &kmsg.ProduceRequest{Version: 12, Acks: -1})
	s.ask("an unknown topic", kafkaconn.Produce("missing", 0, batch(0, "k")))
	s.ask("an unknown partition", kafkaconn.Produce("a", 7, batch(0, "k")))
	s.ask("a negative partition", kafkaconn.Produce("a", -1, batch(0, "k")))
	refuse := func(name, topic string, b record.Batch) {
		s.ask(name, kafkaconn.Produce(topic, 0, b), "LogStartOffset")
	}
	flipped := batch(0, "k")
	flipped[len(flipped)-5]++
	refuse("a wrong checksum", "a", flipped)
	refuse("an empty payload", "a", record.Batch{})
	refuse("a cut batch", "a", batch(0, "k")[:100])
	refuse("two batches", "a", append(batch(0, "k"), batch(0, "l")...))
	refuse("magic 1", "a", changed(batch(0, "k"), 16, 1))
	refuse("a control batch", "a", changed(batch(0, "k"), 22, 1<<5))
	refuse("a wrong count", "a", changed(batch(0, "k"), 60, 2))
	refuse("garbled gzip", "a", changed(packed(record.CodecGzip, batch(0, "k")), record.HeaderBytes+12, 0xff))
	refuse("too large", "table", batch(0, strings.Repeat("k", 30)))
	refuse("no key", "table", batch(0, ""))
	refuse("no key, compressed", "table", packed(record.CodecGzip, batch(0, "k", "")))

	s.await(&kmsg.InitProducerIDRequest{Version: 1})
	id := s.ask("an id", &kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse).ProducerID
	s.ask("an empty transactional id", &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: new(""), ProducerID: -1, ProducerEpoch: -1}, "ProducerEpoch")
	for _, n := range [][2]int{{0, 5}, {0, 6}, {0, 5}, {0, 8}, {0, 7}, {0, 8}, {0, 9}, {0, 10}, {0, 5}, {1, 3}, {1, 0}, {0, 11}} {
		b := batch(0, "k")
		b.SetProducer(id, int16(n[0]), int32(n[1]))
		s.ask(fmt.Sprint("epoch and sequence ", n), kafkaconn.Produce("a", 2, b), "LogStartOffset", "LogAppendTime")
	}
}

func fetch(s *script) {
	for version := int16(4); version <= 12; version++ {
		s.ask("all", in(version, kafkaconn.Fetch("a", 0, 0)))
	}
	for _, offset := range []int64{1, 27, 28, 29, -1} {
		s.ask(fmt.Sprint("offset ", offset), kafkaconn.Fetch("a", 0, offset))
	}
	s.ask("an unknown topic", kafkaconn.Fetch("missing", 0, 0))
	s.ask("an unknown partition", kafkaconn.Fetch("a", 7, 0))
	size := int32(len(batch(0, "k", "")))
	for name, change := range sorted(map[string]func(*kmsg.FetchRequest){
		"committed":         func(r *kmsg.FetchRequest) { r.IsolationLevel = 1 },
		"a small partition": func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].PartitionMaxBytes = 1 },
		"two batches":       func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].PartitionMaxBytes = 2 * size },
		"a small answer": func(r *kmsg.FetchRequest) {
			r.MaxBytes, r.Topics = 1, append(r.Topics, kafkaconn.Fetch("a", 1, 0).Topics...)
		},
		"the right epoch": func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].CurrentLeaderEpoch = 0 },
		"a later epoch":   func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].CurrentLeaderEpoch = 3 },
		"a session":       func(r *kmsg.FetchRequest) { r.SessionID, r.SessionEpoch = 77, 1 },
		"no topics":       func(r *kmsg.FetchRequest) { r.Topics = nil },
	}) {
		s.ask(name, with(kafkaconn.Fetch("a", 0, 0), change))
	}
}

func sorted[V any](m map[string]V) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) {
		for _, key := range slices.Sorted(maps.Keys(m)) {
			if !yield(key, m[key]) {
				return
			}
		}
	}
}

func offsets(s *script) {
	for version := int16(1); version <= 7; version++ {
		for _, ms := range []int64{-1, -2, -3, 0, epoch + 8500, epoch + 99_000} {
			s.ask(fmt.Sprint("time ", ms), in(version, kafkaconn.ListOffsets("a", 0, ms)))
		}
	}
	for _, ms := range []int64{-1, -2, -3, 0} {
		s.ask(fmt.Sprint("an empty log, time ", ms), kafkaconn.ListOffsets("table", 0, ms), "LeaderEpoch")
	}
	s.ask("an unknown topic", kafkaconn.ListOffsets("missing", 0, -1))
	s.ask("a later epoch", with(kafkaconn.ListOffsets("a", 0, -1), func(r *kmsg.ListOffsetsRequest) { r.Topics[0].Partitions[0].CurrentLeaderEpoch = 3 }))
	s.ask("twice", with(kafkaconn.ListOffsets("a", 0, -1), func(r *kmsg.ListOffsetsRequest) {
		r.Topics[0].Partitions = slices.Repeat(r.Topics[0].Partitions, 2)
	}))
	for _, e := range []int32{-1, 0, 1} {
		s.ask(fmt.Sprint("epoch ", e), kafkaconn.EndOfEpoch("a", 0, e))
	}
	s.ask("an unknown topic", kafkaconn.EndOfEpoch("missing", 0, 0))
	trim := func(topic string, offset int64) {
		s.ask(fmt.Sprint(topic, " up to ", offset), &kmsg.DeleteRecordsRequest{Version: 2, TimeoutMillis: 30_000, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: offset}}},
		}})
	}
	for _, offset := range []int64{4, 2, 99, -5} {
		trim("a", offset)
	}
	trim("missing", 0)
	trim("table", 0)
	s.ask("after a trim", kafkaconn.ListOffsets("a", 0, -2))
	s.ask("before the start", kafkaconn.Fetch("a", 0, 3))
	s.ask("at the start", kafkaconn.Fetch("a", 0, 4))
}

func fetchByID(s *script) {
	id := s.conn.Ask(kafkaconn.Metadata("a", false)).(*kmsg.MetadataResponse).Topics[0].TopicID
	s.ask("by id", kafkaconn.FetchByID(id, 0, 0))
	s.ask("by id, an unknown partition", kafkaconn.FetchByID(id, 99, 0))
	s.ask("an unknown id", kafkaconn.FetchByID([16]byte{7}, 0, 0))
}
