package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// queue is a JetStream work queue, whose records are trimmed when they are acknowledged.
const queue = "jobs"

const (
	lostJob      anomaly = "lost-job"
	duplicateJob anomaly = "duplicate-job"
)

// jobs is what the publisher and the workers of the queue have observed.
type jobs struct {
	stream jetstream.Stream

	mu       sync.Mutex
	sequence map[string]uint64 // of each job that was acknowledged or delivered
	done     map[string]bool   // a worker has got it
	found    findings
}

func connectJetStream(t *testing.T, c *testcluster.Cluster) jetstream.JetStream {
	nc, err := nats.Connect(c.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, _ := jetstream.New(nc) // only options fail
	return js
}

// startQueue starts a publisher that repeats each job with its id until it is acknowledged, and two workers.
func startQueue(t *testing.T, c *testcluster.Cluster, start func(reader bool, run func(context.Context))) *jobs {
	js := connectJetStream(t, c)
	j := &jobs{sequence: map[string]uint64{}, done: map[string]bool{}, found: findings{}}
	var workers jetstream.Consumer
	testcluster.Await(t, "the work queue is created", func() (err error) {
		j.stream, err = js.CreateStream(t.Context(),
			jetstream.StreamConfig{Name: queue, Retention: jetstream.WorkQueuePolicy, Replicas: 3, Duplicates: time.Hour})
		if err == nil {
			workers, err = j.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "workers", AckWait: 3 * time.Second})
		}
		return err
	})
	start(false, func(ctx context.Context) {
		for n := 0; pause(ctx, 40*time.Millisecond); {
			// Every tenth publish repeats an old job, whose record is trimmed.
			id, next := fmt.Sprint("job.", n), n+1
			if n > 0 && rand.IntN(10) == 0 {
				id, next = fmt.Sprint("job.", max(0, n-1-rand.IntN(1000))), n
			}
			call, cancel := context.WithTimeout(ctx, 2*time.Second)
			if ack, err := js.Publish(call, queue, []byte(id), jetstream.WithMsgID(id)); err == nil {
				j.observe(id, ack.Sequence, false)
				n = next
			}
			cancel()
		}
	})
	for range 2 {
		start(true, func(ctx context.Context) { j.work(ctx, workers) })
	}
	return j
}

func (j *jobs) work(ctx context.Context, workers jetstream.Consumer) {
	for pause(ctx, 50*time.Millisecond) {
		batch, err := workers.Fetch(20, jetstream.FetchMaxWait(time.Second))
		if err != nil {
			continue
		}
		for m := range batch.Messages() {
			if about, err := m.Metadata(); err == nil {
				j.observe(string(m.Data()), about.Sequence.Stream, true)
				_ = m.Ack() // otherwise it is delivered again
			}
		}
	}
}

func (j *jobs) observe(id string, sequence uint64, delivered bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if before, ok := j.sequence[id]; ok && before != sequence {
		j.found.add(duplicateJob, "%s has the sequence %d, and %d at %s", id, before, sequence, clock(time.Now()))
	}
	j.sequence[id], j.done[id] = sequence, j.done[id] || delivered
}

// drained returns an error unless the workers have got every job, and the queue is empty.
func (j *jobs) drained(ctx context.Context) error {
	info, err := j.stream.Info(ctx)
	if err == nil && info.State.Msgs > 0 {
		err = fmt.Errorf("the queue has %d messages from %d on", info.State.Msgs, info.State.FirstSeq)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for id, done := range j.done {
		if !done {
			return fmt.Errorf("no worker has got %s with the sequence %d", id, j.sequence[id])
		}
	}
	return err
}

// check waits until the queue is drained, and returns its anomalies.
func (j *jobs) check(t *testing.T) findings {
	err := testcluster.Retry(func() error { return j.drained(t.Context()) })
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil || len(j.done) == 0 {
		j.found.add(lostJob, "of %d jobs: %v", len(j.done), err)
	}
	t.Logf("%d jobs in the work queue", len(j.done))
	return j.found
}
