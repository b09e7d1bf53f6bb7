package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const goProducer = "go"

// workload consists of the clients of a run. Together they publish about 400 records a second.
type workload struct {
	t        *testing.T
	history  *history
	jobs     *jobs
	tasks    *tasks
	buckets  *buckets
	table    state
	isTiered bool
	// Both functions wait for the clients, and may be called more than once.
	stopProducers, stop func()
}

func startWorkload(t *testing.T, c *testcluster.Cluster, h *history) *workload {
	var producers, readers sync.WaitGroup
	reading, endReading := context.WithCancel(context.Background())
	producing, endProducing := context.WithCancel(reading)
	w := &workload{t: t, history: h, table: state{values: map[string]string{}}}
	c.CreateTopic(table, "partitions=1 replicas=3 min.insync=2 segment.bytes=64KiB cleanup=compact compact.tombstones=1s")
	w.stopProducers = func() { endProducing(); producers.Wait() }
	w.stop = func() { endReading(); producers.Wait(); readers.Wait() }
	client, err := trunkline.Dial(t.Context(), c.URL(), trunkline.WithBackoff(20*time.Millisecond, 500*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.stop(); _ = client.Close() })
	for _, b := range c.Brokers {
		for p := range partitions {
			producers.Go(func() { w.produceRaw(producing, b, p) })
			readers.Go(func() { w.consumeRaw(reading, b, p) })
		}
		readers.Go(func() { w.watchPositions(reading, b) })
		readers.Go(func() { w.reread(reading, b) })
	}
	producers.Go(func() { w.produce(producing, client) })
	producers.Go(func() { w.table.write(producing, t, client) })
	start := func(reader bool, run func(context.Context)) {
		if reader {
			readers.Go(func() { run(reading) })
		} else {
			producers.Go(func() { run(producing) })
		}
	}
	w.jobs = startQueue(t, c, start)
	w.tasks = startTasks(t, c, client, start)
	w.startKafka(c, start)
	w.buckets = startBuckets(t, c, func(run func(context.Context)) { producers.Go(func() { run(producing) }) })
	testcluster.Await(t, "the consumer starts", func() error {
		consumer, err := client.NewConsumer(reading, []string{topic + "@earliest"})
		if err == nil {
			readers.Go(func() { w.consume(reading, consumer) })
		}
		return err
	})
	for range 2 {
		testcluster.Await(t, "a member joins the group", func() error {
			member, err := client.NewGroupConsumer(reading, group, []string{topic}, trunkline.WithManualCommit(), trunkline.WithSession(4*time.Second))
			if err == nil {
				readers.Go(func() { w.consumeInGroup(reading, member) })
			}
			return err
		})
	}
	return w
}

// pause waits for a random time with the given mean. It returns false if ctx has ended.
func pause(ctx context.Context, mean time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(rand.N(2 * mean)):
	}
	return ctx.Err() == nil
}

// repeat calls step with a connection to b until ctx ends. After false it uses a new connection.
func repeat(ctx context.Context, b *testcluster.Broker, mean time.Duration, step func(*testcluster.Conn) bool) {
	for pause(ctx, mean) {
		if conn, err := b.Dial(); err == nil {
			for step(conn) && pause(ctx, mean) {
			}
			conn.Close()
		}
	}
}

// produceRaw sends up to three requests at once, with SEND and PRODUCE. It never retries a value.
func (w *workload) produceRaw(ctx context.Context, b *testcluster.Broker, partition int) {
	name, address := fmt.Sprint("raw-", b.ID), fmt.Sprintf("%s/%d", topic, partition)
	repeat(ctx, b, 75*time.Millisecond, func(conn *testcluster.Conn) (connected bool) {
		sends := make([]send, 1+rand.IntN(3))
		for i := range sends {
			if sends[i] = w.history.beginSend(name, partition); rand.IntN(2) == 0 {
				conn.Send("SEND " + address + " " + sends[i].value)
			} else {
				conn.Send(testcluster.Produce(address+" acks=all", testcluster.Batch(sends[i].value)))
			}
		}
		for _, s := range sends {
			answer := conn.ReadAnswer()
			w.history.endSend(s, answer)
			connected = answer.Line != ""
		}
		return connected
	})
}

// consumeRaw reads a partition and its high watermark at one broker.
func (w *workload) consumeRaw(ctx context.Context, b *testcluster.Broker, partition int) {
	h, name, next := w.history, fmt.Sprint("reader-", b.ID), int64(0)
	repeat(ctx, b, 200*time.Millisecond, func(conn *testcluster.Conn) bool {
		records, err := conn.Get(topic, partition, next)
		h.addPoll(poll{consumer: name, partition: partition, records: records})
		if n := len(records); n > 0 {
			next = records[n-1].Offset + 1
		}
		if err != nil {
			if isLoss(err) {
				w.t.Errorf("%s %s at offset %d: %v", clock(time.Now()), name, next, err)
			}
			return false
		}
		var answer struct {
			Partitions []struct {
				HighWatermark int64 `json:"high_watermark"`
				Error         string
			}
		}
		begin := time.Now()
		err = conn.Query(fmt.Sprintf("OFFSETS %s/%d", topic, partition), &answer)
		for _, p := range answer.Partitions {
			if p.Error == "" {
				h.addReading(&h.watermarks, begin, reading{by: name, partition: partition, offset: p.HighWatermark})
			}
		}
		return err == nil
	})
}

// watchPositions reads the group's positions at one broker. A missing group or position counts as offset 0.
func (w *workload) watchPositions(ctx context.Context, b *testcluster.Broker) {
	h, name := w.history, fmt.Sprint("watcher-", b.ID)
	repeat(ctx, b, 300*time.Millisecond, func(conn *testcluster.Conn) bool {
		var answer struct {
			Partitions []struct{ Partition, Offset int64 }
		}
		begin := time.Now()
		if err := conn.Query("COMMITTED "+group, &answer); err != nil && !strings.Contains(err.Error(), "-ERR UNKNOWN_GROUP") {
			return false
		}
		var offsets [partitions]int64
		for _, p := range answer.Partitions {
			offsets[p.Partition] = p.Offset
		}
		for p, offset := range offsets {
			h.addReading(&h.positions, begin, reading{by: name, partition: p, offset: offset})
		}
		return true
	})
}

// produce publishes with the Go client's idempotent Producer, which retries until every record is acknowledged.
func (w *workload) produce(ctx context.Context, client *trunkline.Client) {
	p, err := client.NewProducer()
	if err != nil {
		w.t.Error(err)
		return
	}
	for pause(ctx, 12*time.Millisecond) {
		s := w.history.beginSend(goProducer, rand.IntN(partitions))
		done := func(ack trunkline.Ack, err error) {
			answer := testcluster.Answer{Outcome: testcluster.Acked, Offset: int64(ack.Offset), Line: fmt.Sprint("@", ack.Offset)}
			if errors.Is(err, trunkline.ErrOutcomeUnknown) {
				answer = testcluster.Answer{Outcome: testcluster.Unknown, Line: err.Error()}
			} else if err != nil {
				answer = testcluster.Answer{Outcome: testcluster.Refused, Line: err.Error()}
			}
			if w.history.endSend(s, answer); err != nil && ctx.Err() == nil {
				w.t.Errorf("%s the Producer gave up %q: %v", clock(time.Now()), s.value, err)
			}
		}
		if err := p.Produce(ctx, fmt.Sprintf("%s/%d", topic, s.partition), &trunkline.Message{Value: []byte(s.value)}, done); err != nil {
			done(trunkline.Ack{}, err)
		}
	}
	closing, cancel := context.WithTimeout(w.t.Context(), harness.Patience)
	defer cancel()
	if err := p.Close(closing); err != nil {
		w.t.Errorf("close the Producer: %v", err)
	}
}

// poller is a Consumer or a GroupConsumer.
type poller interface {
	Poll(ctx context.Context, limit int) ([]trunkline.Record, error)
}

// pollAll records the polls of a consumer until ctx ends. It passes the last record of each to processed.
func (w *workload) pollAll(ctx context.Context, c poller, as poll, processed func(*trunkline.Record)) {
	for as.partition = range partitions {
		w.history.addPoll(as)
	}
	for ctx.Err() == nil {
		records, err := c.Poll(ctx, 5000)
		if err != nil {
			if ctx.Err() == nil {
				w.t.Logf("%s %s: %v", clock(time.Now()), as.consumer, err)
				pause(ctx, time.Second)
			}
			continue
		}
		as.partition, as.records = int(records[0].Partition), nil
		for _, r := range records {
			as.records = append(as.records, testcluster.Record{Offset: int64(r.Offset), Value: string(r.Value)})
		}
		w.history.addPoll(as)
		processed(&records[len(records)-1])
	}
}

func (w *workload) consume(ctx context.Context, c *trunkline.Consumer) {
	defer c.Close()
	w.pollAll(ctx, c, poll{consumer: "go-consumer"}, func(*trunkline.Record) {})
}

func (w *workload) consumeInGroup(ctx context.Context, c *trunkline.GroupConsumer) {
	defer func() { _ = c.Close() }() // every commit is already recorded
	h := w.history
	var due time.Time
	w.pollAll(ctx, c, poll{consumer: "go-group", inGroup: true}, func(last *trunkline.Record) {
		if begin := time.Now(); begin.After(due) && c.Commit(ctx, last) == nil {
			h.addReading(&h.commits, begin, reading{by: "a commit", partition: int(last.Partition), offset: int64(last.Offset) + 1})
			due = time.Now().Add(100 * time.Millisecond)
		}
	})
}

// finish ends the workload, and records what the cluster has in the end.
func (w *workload) finish(c *testcluster.Cluster) {
	t, h := w.t, w.history
	failOn(t, w.tasks.awaitWorkers())
	w.stopProducers()
	all := c.WaitInSync(topic)
	hasReread := h.hasSighted()
	for p := range partitions {
		// All records with an unknown outcome are committed or gone once a later one is acknowledged.
		testcluster.Await(t, "a last record is acknowledged", func() error { return h.sendOne(c.Brokers[0], p, "all") })
		if err := testcluster.Retry(func() error { return compareCopies(c, topic, p) }); err != nil {
			t.Errorf("the copies have diverged: %v", err)
		}
		for _, b := range c.Brokers {
			h.addPoll(poll{consumer: fmt.Sprint("final-", b.ID), partition: p, records: b.ReadAll(topic, p)})
		}
		leader := c.Broker(all[p].Leader)
		_, local := leader.Copy(topic, p)
		h.addSighted(p, local)
		if w.isTiered {
			h.setFinal(p, leader.ReadAll(topic, p))
		} else {
			h.setFinal(p, local)
		}
	}
	_ = testcluster.Retry(h.drained) // the checker reports the consumers that are stuck
	failOn(t, w.jobs.check(t))
	failOn(t, w.tasks.check(c))
	failOn(t, w.buckets.check(t))
	failOn(t, w.table.check(t, c))
	w.stop()
	if !hasReread || len(h.commits) == 0 || len(h.positions) == 0 || len(h.watermarks) == 0 || len(h.kafkaCommits) == 0 {
		t.Error("a part of the workload has recorded nothing")
	}
}
