package kafkawire

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func produced(r kmsg.Response) kmsg.ProduceResponseTopicPartition {
	return r.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
}

func fetched(r kmsg.Response) kmsg.FetchResponseTopicPartition {
	return r.(*kmsg.FetchResponse).Topics[0].Partitions[0]
}

func listed(r kmsg.Response) kmsg.ListOffsetsResponseTopicPartition {
	return r.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
}

func expectCode(t *testing.T, what string, r kmsg.Response, want *kerr.Error) {
	t.Helper()
	if got := kerr.TypedErrorForCode(kafkaconn.Code(r)); got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestRecordsCrossTheProtocolsWithEveryCodec(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "SEND cafe#anna one tea")
	long := strings.Repeat("coffee ", 100)
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}
	for _, compression := range codecs {
		must(t, newClient(t, s.Kafka, kgo.DefaultProduceTopic("cafe"), kgo.ProducerBatchCompression(compression)).ProduceSync(patient(t),
			&kgo.Record{Value: []byte(long), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}}}, &kgo.Record{Key: []byte("gone")}).FirstErr())
	}
	all := poll(t, newClient(t, s.Kafka, kgo.ConsumeTopics("cafe"), kgo.FetchIsolationLevel(kgo.ReadCommitted())), 1+2*len(codecs))
	if string(all[0].Key) != "anna" || string(all[0].Value) != "one tea" {
		t.Errorf("the typed record is %+v", all[0])
	}
	for i := 1; i < len(all); i += 2 {
		if r := all[i]; r.Offset != int64(i) || r.Key != nil || string(r.Value) != long || string(r.Headers[0].Value) != "v" || all[i+1].Value != nil {
			t.Errorf("offset %d has %+v and %+v", i, r, all[i+1])
		}
	}
	if got := do(t, s, "GET cafe/0@9 1"); !strings.HasPrefix(got, "HMSG cafe/0@9") && !strings.HasPrefix(got, "HREC cafe/0@9") {
		t.Errorf("the text protocol reads %q", got)
	}
}

func TestLargeRequestsReachAllTheirPartitions(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE big partitions=20")
	r := kafkaconn.Produce("big", 0, nil)
	r.Topics[0].Partitions = nil
	for p := range int32(20) {
		batch := kafkaconn.Batch(strings.Repeat(string(rune('a'+p)), 500_000))
		r.Topics[0].Partitions = append(r.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Partition: p, Records: batch})
	}
	c := kafkaconn.Dial(t, s.Kafka)
	c.Send(r)
	expectCode(t, "first", c.Ask(r), nil)
	for _, r := range poll(t, newClient(t, s.Kafka, kgo.ConsumeTopics("big")), 40) {
		if string(r.Value) != strings.Repeat(string(rune('a'+r.Partition)), 500_000) {
			t.Fatalf("partition %d has other bytes", r.Partition)
		}
	}
}

func TestProduceRejectsSameRequestsAsKafka(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE a")
	do(t, s, "TOPIC CREATE table cleanup=compact")
	packed := func(c record.Codec, values ...string) record.Batch {
		p, _ := codec.NewPacker(c)
		b, err := p.Pack(kafkaconn.Batch(values...))
		must(t, err)
		return b
	}
	flipped, garbled := kafkaconn.Batch("x"), packed(record.CodecGzip, strings.Repeat("x", 1000))
	flipped[len(flipped)-2]++
	garbled[len(garbled)-6]++
	garbled.SetPacked(record.CodecGzip)
	var keyless record.Builder
	keyless.Reset(nil)
	keyless.Append(&record.Record{Value: []byte("x")})
	with := func(change func(*kmsg.ProduceRequest)) *kmsg.ProduceRequest {
		r := kafkaconn.Produce("a", 0, packed(record.CodecZstd, strings.Repeat("x", 1000)))
		change(r)
		return r
	}
	c := kafkaconn.Dial(t, s.Kafka)
	for name, row := range map[string]struct {
		request *kmsg.ProduceRequest
		want    *kerr.Error
	}{
		"unknown topic":     {kafkaconn.Produce("b", 0, kafkaconn.Batch("x")), kerr.UnknownTopicOrPartition},
		"unknown partition": {kafkaconn.Produce("a", -1, kafkaconn.Batch("x")), kerr.UnknownTopicOrPartition},
		"checksum":          {kafkaconn.Produce("a", 0, flipped), kerr.CorruptMessage},
		"garbled":           {kafkaconn.Produce("a", 0, garbled), kerr.InvalidRecord},
		"no batch":          {kafkaconn.Produce("a", 0, nil), kerr.InvalidRecord},
		"two batches":       {kafkaconn.Produce("a", 0, append(kafkaconn.Batch("x"), kafkaconn.Batch("y")...)), kerr.InvalidRecord},
		"too large":         {kafkaconn.Produce("a", 0, kafkaconn.Batch(strings.Repeat("x", 600_000))), kerr.MessageTooLarge},
		"unpacks too large": {kafkaconn.Produce("a", 0, packed(record.CodecZstd, strings.Repeat("x", 10<<20))), kerr.MessageTooLarge},
		"no key":            {kafkaconn.Produce("table", 0, keyless.Finish(0, -1)), kerr.InvalidRecord},
		"acks=2":            {with(func(r *kmsg.ProduceRequest) { r.Acks = 2 }), kerr.InvalidRequiredAcks},
		"version 2":         {with(func(r *kmsg.ProduceRequest) { r.Version = 2 }), kerr.UnsupportedVersion},
		"zstd in version 6": {with(func(r *kmsg.ProduceRequest) { r.Version = 6 }), kerr.UnsupportedCompressionType},
	} {
		expectCode(t, name, c.Ask(row.request), row.want)
	}
	if p := produced(c.Ask(kafkaconn.Produce("a", 0, packed(record.CodecZstd, strings.Repeat("x", 3<<20))))); p.ErrorCode != 0 || p.BaseOffset != 0 {
		t.Errorf("the first valid batch: %+v", p)
	}
}

func TestAcksZeroGetsNoAnswerAndAFailureEndsTheConnection(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE a timestamps=append")
	c, r := kafkaconn.Dial(t, s.Kafka), kafkaconn.Produce("a", 0, kafkaconn.Batch("x"))
	r.Acks = 0
	c.Send(r)
	if p := listed(c.Ask(kafkaconn.ListOffsets("a", 0, -1))); p.Offset != 1 {
		t.Errorf("after acks=0: %+v", p)
	}
	p := produced(c.Ask(kafkaconn.Produce("a", 0, kafkaconn.Batch("y"))))
	if stored := record.Batch(fetched(c.Ask(kafkaconn.Fetch("a", 0, 1))).RecordBatches); p.LogAppendTime != stored.MaxTimestamp() {
		t.Errorf("the answer has the time %d, and the log %d", p.LogAppendTime, stored.MaxTimestamp())
	}
	r.Topics[0].Topic = "missing"
	c.Send(r)
	c.AwaitEnd()
}

func TestSequencesKeepTheOrderOfAProducer(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE a message.bytes=2KiB")
	c := kafkaconn.Dial(t, s.Kafka)
	id := c.Ask(&kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse).ProducerID
	large, successor := kafkaconn.Batch(strings.Repeat("x", 5000)), kafkaconn.Batch("x")
	large.SetProducer(id, 0, 7)
	successor.SetProducer(id, 0, 8)
	both := kafkaconn.Produce("a", 0, large)
	both.Topics = append(both.Topics, kafkaconn.Produce("a", 0, successor).Topics...)
	if got := c.Ask(both).(*kmsg.ProduceResponse).Topics[1].Partitions[0].ErrorCode; got != kerr.OutOfOrderSequenceNumber.Code {
		t.Errorf("the batch in flight after a refused one: %v", kerr.ErrorForCode(got))
	}
	for _, step := range []struct {
		name     string
		epoch    int16
		sequence int32
		size     int
		offset   int64
		want     *kerr.Error
	}{
		{"any first sequence", 0, 7, 1, 0, nil},
		{"the next", 0, 8, 1, 1, nil},
		{"a duplicate", 0, 7, 1, 0, nil},
		{"a gap", 0, 10, 1, -1, kerr.OutOfOrderSequenceNumber},
		{"the next epoch", 1, 0, 1, 2, nil},
		{"the old epoch", 0, 9, 1, -1, kerr.InvalidProducerEpoch},
	} {
		b := kafkaconn.Batch(strings.Repeat("x", step.size))
		b.SetProducer(id, step.epoch, step.sequence)
		res := c.Ask(kafkaconn.Produce("a", 0, b))
		if expectCode(t, step.name, res, step.want); produced(res).BaseOffset != step.offset {
			t.Errorf("%s: offset %d", step.name, produced(res).BaseOffset)
		}
	}
}

func TestProduceWithoutAnOutcomeTimesOut(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE a storage=archive")
	c, r := kafkaconn.Dial(t, s.Kafka), kafkaconn.Produce("a", 0, kafkaconn.Batch("x"))
	expectCode(t, "before", c.Ask(r), nil)
	store := s.Plugin("storage", "archive")
	must(t, testenv.Signal(store, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(store, syscall.SIGCONT) }()
	r.TimeoutMillis = 1
	expectCode(t, "with a stopped store", c.Ask(r), kerr.RequestTimedOut)
}

func TestFetchFollowsItsLimitsInEveryVersion(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE a partitions=2")
	c := kafkaconn.Dial(t, s.Kafka)
	batch := kafkaconn.Batch(strings.Repeat("x", 20_000), "y")
	for i := range int32(4) {
		c.Ask(kafkaconn.Produce("a", i%2, batch))
	}
	for version := int16(4); version <= 12; version++ {
		r := kafkaconn.Fetch("a", 0, 1)
		r.Version, r.Topics[0].Partitions[0].PartitionMaxBytes = version, 1
		r.Topics[0].Partitions = append(r.Topics[0].Partitions, r.Topics[0].Partitions[0])
		r.Topics[0].Partitions[1].Partition = 1
		r.Topics = append(r.Topics, kafkaconn.Fetch("missing", 0, 0).Topics...)
		all := c.Ask(r).(*kmsg.FetchResponse).Topics
		first, second := all[0].Partitions[0], all[0].Partitions[1]
		if len(first.RecordBatches) != len(batch) || record.Batch(first.RecordBatches).Check() != nil ||
			first.HighWatermark != 4 || first.LastStableOffset != 4 ||
			second.RecordBatches == nil || len(second.RecordBatches) > 0 || second.HighWatermark != 4 ||
			all[1].Partitions[0].ErrorCode != kerr.UnknownTopicOrPartition.Code {
			t.Errorf("version %d: %.300v", version, fmt.Sprint(second, all[1], first))
		}
	}
	expectCode(t, "after the end", c.Ask(kafkaconn.Fetch("a", 0, 5)), kerr.OffsetOutOfRange)
	do(t, s, "TOPIC TRIM a/1@2")
	expectCode(t, "before the start", c.Ask(kafkaconn.Fetch("a", 1, 1)), kerr.OffsetOutOfRange)
	r := kafkaconn.Fetch("a", 0, 4)
	r.MaxWaitMillis, r.Topics[0].Partitions[0].CurrentLeaderEpoch = 60_000, 99
	expectCode(t, "a later epoch", c.Ask(r), kerr.UnknownLeaderEpoch)
	r.Topics[0].Partitions[0].CurrentLeaderEpoch = -1
	c.Send(r)
	do(t, s, "SEND a/0 news")
	res, err := c.Receive()
	if must(t, err); !bytes.Contains(fetched(res).RecordBatches, []byte("news")) {
		t.Errorf("the poll has %+v", fetched(res))
	}
	r.Topics[0].Partitions[0].FetchOffset = 5
	if c.Send(r); s.Term() != 0 { // the poll does not delay the end
		t.Errorf("the server has failed: %s", s.Stderr())
	}
}

func TestFetchLeavesOutBatchesWithoutRecords(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE table cleanup=compact")
	c := kafkaconn.Dial(t, s.Kafka)
	for i, keys := range [][]string{{"stays", "a"}, {"a"}, {"a"}, {"a"}, {"a"}, {"a"}} {
		b := kafkaconn.Batch(keys...)
		b.SetProducer(int64(i), 0, 0) // so each keeps its header
		c.Ask(kafkaconn.Produce("table", 0, b))
	}
	do(t, s, "TOPIC COMPACT table")
	harness.Eventually(t, "the log is cleaned", func() bool { return strings.Contains(do(t, s, "GET table/0@1 1"), "table/0@6") })
	for from, want := range map[int64]string{0: "[0 6]", 1: "[6]", 3: "[6]", 7: "[]"} {
		var bases []record.Offset
		for b := record.Batch(fetched(c.Ask(kafkaconn.Fetch("table", 0, from))).RecordBatches); len(b) > 0; b = b[b.Size():] {
			bases = append(bases, b.BaseOffset())
		}
		if fmt.Sprint(bases) != want {
			t.Errorf("from %d: batches at %v, want %s", from, bases, want)
		}
	}
}

func TestOffsetsByTimeAndByEpoch(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE a sync=never") // a start gives it a new epoch
	write := func(times ...int64) {
		var b record.Builder
		b.Reset(nil)
		for _, ms := range times {
			b.Append(&record.Record{Timestamp: ms})
		}
		batch := b.Finish(0, -1)
		batch.SetMaxTimestamp(-1) // as older versions of sarama do
		expectCode(t, "write", ask(t, s.Kafka, kafkaconn.Produce("a", 0, batch)), nil)
	}
	write(1000, 5000, 2000)
	first := listed(ask(t, s.Kafka, kafkaconn.ListOffsets("a", 0, -1))).LeaderEpoch
	s.Kill()
	s.Restart()
	write(3000, 5000)
	c := kafkaconn.Dial(t, s.Kafka)
	for ms, want := range map[int64]string{-2: "0 -1", -1: "5 -1", -3: "1 5000", 0: "0 1000", 1001: "1 5000", 5001: "-1 -1"} {
		if p := listed(c.Ask(kafkaconn.ListOffsets("a", 0, ms))); fmt.Sprint(p.Offset, p.Timestamp) != want || p.ErrorCode != 0 {
			t.Errorf("time %d: %+v, want %s", ms, p, want)
		}
	}
	second := c.Ask(kafkaconn.Metadata("a", false)).(*kmsg.MetadataResponse).Topics[0].Partitions[0].LeaderEpoch
	for epoch, want := range map[int32]int64{first: 3, second: 5, second + 1: -1} {
		if p := c.Ask(kafkaconn.EndOfEpoch("a", 0, epoch)).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]; p.EndOffset != want ||
			second <= first {
			t.Errorf("epoch %d of %d and %d: %+v, want %d", epoch, first, second, p, want)
		}
	}
	r := kafkaconn.Fetch("a", 0, 0)
	r.Topics[0].Partitions[0].CurrentLeaderEpoch = first
	expectCode(t, "an earlier epoch", c.Ask(r), kerr.FencedLeaderEpoch)
}

func TestMetadataCreatesTopicsOnlyIfBothSidesAllowIt(t *testing.T) {
	t.Parallel()
	s, strict := start(t, "TRUNKLINE_SUBJECTS_LIVE=live.>"), start(t, "TRUNKLINE_TOPICS_AUTO_CREATE=false", "TRUNKLINE_KAFKA_ADVERTISE=kafka.example:19092")
	c := kafkaconn.Dial(t, s.Kafka)
	expectCode(t, "not asked to", c.Ask(kafkaconn.Metadata("a", false)), kerr.UnknownTopicOrPartition)
	expectCode(t, "a bad name", c.Ask(kafkaconn.Metadata("a b", true)), kerr.InvalidTopicException)
	expectCode(t, "a live subject", c.Ask(kafkaconn.Metadata("live.a", true)), kerr.InvalidTopicException)
	m := c.Ask(kafkaconn.Metadata("a", true)).(*kmsg.MetadataResponse)
	if b := m.Brokers[0]; kafkaconn.Code(m) != 0 || fmt.Sprint(b.Host, ":", b.Port) != s.Kafka ||
		m.Topics[0].Partitions[0].Leader != b.NodeID || m.ControllerID != b.NodeID {
		t.Errorf("got %+v", m)
	}
	byID := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: m.Topics[0].TopicID}}}
	if got := c.Ask(byID).(*kmsg.MetadataResponse).Topics[0]; got.Topic == nil || *got.Topic != "a" {
		t.Errorf("by id: %+v", got)
	}
	for version, want := range map[int16]int{0: 1, 1: 0} {
		if got := c.Ask(&kmsg.MetadataRequest{Version: version, Topics: []kmsg.MetadataRequestTopic{}}).(*kmsg.MetadataResponse).Topics; len(got) != want {
			t.Errorf("an empty list in version %d: %+v", version, got)
		}
	}
	m = ask(t, strict.Kafka, kafkaconn.Metadata("a", true)).(*kmsg.MetadataResponse)
	if expectCode(t, "not allowed", m, kerr.UnknownTopicOrPartition); m.Brokers[0].Host != "kafka.example" || m.Brokers[0].Port != 19092 {
		t.Errorf("advertised: %+v", m.Brokers)
	}
}

func TestFetchAnswersStayWithinTheServersLimits(t *testing.T) {
	t.Parallel()
	s := start(t, "TRUNKLINE_LIMITS_PENDING=4MiB")
	c := kafkaconn.Dial(t, s.Kafka)
	batch := kafkaconn.Batch(strings.Repeat("x", 500_000))
	for storage, limit := range map[string]int{"filelog": 55 << 20, "archive": 4 << 20} {
		const partitions = 8
		do(t, s, fmt.Sprintf("TOPIC CREATE %s storage=%[1]s partitions=%d", storage, partitions))
		for i := range int32(limit/len(batch) + partitions) {
			expectCode(t, "produce", c.Ask(kafkaconn.Produce(storage, i%partitions, batch)), nil)
		}
		r, got := kafkaconn.Fetch(storage, 0, 0), 0
		r.MaxBytes, r.Topics[0].Partitions = math.MaxInt32, nil
		for p := range int32(partitions) {
			r.Topics[0].Partitions = append(r.Topics[0].Partitions,
				kmsg.FetchRequestTopicPartition{Partition: p, CurrentLeaderEpoch: -1, PartitionMaxBytes: math.MaxInt32})
		}
		for _, p := range c.Ask(r).(*kmsg.FetchResponse).Topics[0].Partitions {
			got += len(p.RecordBatches)
		}
		if got > limit || got < limit-len(batch) {
			t.Errorf("%s: the answer has %d bytes, and the limit is %d", storage, got, limit)
		}
	}
}
