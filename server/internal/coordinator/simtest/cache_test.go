package simtest

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// backlog describes the records of each partition, and the queue that works through them.
type backlog struct {
	brokers, partitions    int
	batches, records, keys int // records of a batch
	settings, budget       string
	isPacked, restarts     bool
}

const jobBytes = 1000

func TestQueueReadsAtMostFiveTimesItsBacklog(t *testing.T) {
	for name, row := range map[string]backlog{
		"one batch":           {1, 1, 1, 900, 50, "order=key", "256MiB", false, false},
		"compressed":          {1, 1, 1, 900, 50, "order=key", "256MiB", true, false},
		"restart":             {1, 1, 1, 900, 50, "order=key", "256MiB", false, true},
		"filter":              {1, 1, 1, 900, 50, "order=key filter=*", "256MiB", false, false},
		"only releases":       {1, 1, 1, 900, 50, "order=none", "256MiB", false, false},
		"other leaders":       {3, 3, 30, 10, 50, "order=key", "256MiB", false, false},
		"beyond the cache":    {1, 1, 30, 100, 20, "order=key", "5MiB", false, false},
		"two keys beyond it":  {1, 1, 20, 100, 2, "order=key", "5MiB", false, false},
		"one key beyond it":   {1, 1, 15, 100, 1, "order=key", "5MiB", false, false},
		"few keys, remote":    {3, 3, 100, 10, 3, "order=key", "5MiB", false, false},
		"no room for cursors": {1, 4, 2, 400, 500, "order=key", "16MiB", false, false},
	} {
		t.Run(name, func(t *testing.T) { sim.Run(t, row.run) })
	}
}

func (b backlog) run(t *testing.T) {
	options := scenario.Options(b.brokers, "limits: {pending: 2MiB, pending_total: "+b.budget+"}")
	options.Kafka = true
	c := sim.Start(t, options)
	c.CreateTopic("jobs", fmt.Sprintf("partitions=%d replicas=1", b.partitions))
	scenario.Ask(t, c.Broker(1), "GROUP CREATE jobs:workers share=records ack=explicit "+b.settings, "+OK")
	var workers []*shareWorker
	stored := 0
	for id := range int32(b.partitions) {
		w := &shareWorker{Worker: kafkaconn.Worker{Group: "jobs:workers", ID: "a", Topics: []string{"jobs"}, Partition: id}, t: t, cluster: c}
		w.connect(c.Brokers...)
		stored += b.produce(w)
		w.join(c.Brokers...)
		workers = append(workers, w)
	}
	newest := make(map[string]int64) // by partition and key
	for left, round := b.partitions*b.batches*b.records, 0; left > 0; round++ {
		if round > 10_000 {
			t.Fatalf("%d records are not delivered", left)
		}
		if b.restarts && round == 10 {
			c.Broker(1).Stop()
			c.Broker(1).Start()
			workers[0].connect(c.Brokers...)
		}
		left -= b.work(workers[round%len(workers)], newest)
	}
	expectFewReads(t, c, stored)
}

func TestQueueKeepsItsRecordsBetweenThePullsOfASlowWorker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(1, "")
		options.Kafka = true
		c := sim.Start(t, options)
		c.CreateTopic("jobs", "partitions=1 replicas=1")
		scenario.Ask(t, c.Broker(1), "GROUP CREATE jobs:workers share=records ack=explicit order=key start=earliest", "+OK")
		w := &shareWorker{Worker: kafkaconn.Worker{Group: "jobs:workers", Topics: []string{"jobs"}}, t: t, cluster: c}
		w.connect(c.Brokers...)
		b := backlog{batches: 1, records: 30, keys: 3}
		stored := b.produce(w)
		nc := scenario.DialNATS(t, c.Broker(1))
		js, err := jetstream.New(nc)
		scenario.Must(t, err)
		consumer, err := js.Consumer(t.Context(), "jobs", "workers")
		scenario.Must(t, err)
		for i := range b.records {
			m := scenario.PullOne(t, consumer)
			if !strings.HasPrefix(string(m.Data()), fmt.Sprint(i, " ")) {
				t.Fatalf("pull %d gets %.10s", i, m.Data())
			}
			<-time.After(10 * time.Second)
			scenario.Must(t, m.DoubleAck(t.Context()))
		}
		expectFewReads(t, c, stored)
	})
}

func expectFewReads(t *testing.T, c *testcluster.Cluster, stored int) {
	read := 0.0
	for _, broker := range c.Brokers {
		for _, found := range regexp.MustCompile(`trunkline_read_bytes_total\{\S+ (\S+)`).FindAllStringSubmatch(scenario.Metrics(t, broker), -1) {
			n, _ := strconv.ParseFloat(found[1], 64)
			read += n
		}
	}
	t.Logf("the brokers have read %.1f times the stored bytes", read/float64(stored))
	if read == 0 || read > 5*float64(stored) {
		t.Fail()
	}
}

// produce returns the stored bytes. Low keys are more frequent, and a value begins with its record's offset and key.
func (b backlog) produce(w *shareWorker) (bytes int) {
	random := rand.New(rand.NewPCG(1, 1))
	for i := range b.batches {
		var builder record.Builder
		builder.Reset(nil)
		for j := range b.records {
			key := fmt.Sprint(w.Partition, "/", min(random.IntN(b.keys), random.IntN(b.keys)))
			value := fmt.Appendf(nil, "%d %-*s", i*b.records+j, jobBytes, key)
			builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Key: []byte(key), Value: value})
		}
		batch := builder.Finish(0, -1)
		if b.isPacked {
			packer, err := codec.NewPacker(record.CodecGzip)
			scenario.Must(w.t, err)
			batch, err = packer.Pack(batch)
			scenario.Must(w.t, err)
		}
		if code := kafkaconn.Code(w.conn.Ask(kafkaconn.Produce("jobs", w.Partition, batch))); code != 0 {
			w.t.Fatalf("a batch is refused with %d", code)
		}
		bytes += len(batch)
	}
	return bytes
}

// work fetches once, releases the first delivery of every tenth record, and returns how many records it has accepted.
func (b backlog) work(w *shareWorker, newest map[string]int64) (accepted int) {
	var acks []kafkaconn.Ack
	for i, delivery := range strings.Fields(w.Follow(w.conn.Ask(w.Fetch(20, time.Millisecond)))) {
		var offset int64
		var key string
		_, _ = fmt.Sscan(w.Values[i], &offset, &key)
		if !strings.HasPrefix(delivery, fmt.Sprint(offset, "#")) || offset < newest[key] && b.settings != "order=none" {
			w.t.Fatalf("delivery %s has record %d, and follows record %d of its key", delivery, offset, newest[key])
		}
		newest[key] = offset
		if strings.HasSuffix(delivery, "0#1") {
			acks = append(acks, kafkaconn.Release(offset))
			continue
		}
		acks = append(acks, kafkaconn.Accept(offset))
		accepted++
	}
	w.expect(w.Acknowledge(acks...), "")
	return accepted
}
