package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Workers of three protocols share the records of taskTopic, in the order of each key.
const (
	taskTopic = "tasks"
	taskQueue = "workers"
	taskGroup = taskTopic + ":" + taskQueue
	taskKeys  = 30
)

const (
	lostTask      anomaly = "lost-task"
	returnedTask  anomaly = "returned-task"
	reorderedTask anomaly = "reordered-task"
	stuckWorker   anomaly = "stuck-worker"
)

// tasks is what the publisher and the workers of the shared queue have observed.
type tasks struct {
	t       *testing.T
	brokers []*testcluster.Broker // those at the start
	workers []*worker
	// faulty ends after the last fault, when the workers must begin to drain the queue.
	faulty    context.Context
	endFaulty context.CancelFunc

	mu        sync.Mutex
	work      model.Work
	published []int // ids of the acknowledged publishes
}

func startTasks(t *testing.T, c *testcluster.Cluster, client *trunkline.Client, start func(reader bool, run func(context.Context))) *tasks {
	c.CreateTopic(taskTopic, fmt.Sprintf("partitions=%d replicas=3 min.insync=2 segment.bytes=64KiB", partitions))
	testcluster.Await(t, "the shared queue is created", func() error {
		answer := c.Brokers[0].Ask("GROUP CREATE " + taskGroup + " share=records ack=explicit order=key ack_wait=3s start=earliest")
		if err := c.Brokers[0].Query("GROUP INFO "+taskGroup, new(any)); err != nil {
			return fmt.Errorf("%s: %w", answer.Line, err)
		}
		return nil
	})
	q := &tasks{t: t, brokers: slices.Clone(c.Brokers)}
	q.faulty, q.endFaulty = context.WithCancel(t.Context())
	start(false, func(ctx context.Context) { q.publish(ctx, client) })
	consumer := taskConsumer(t, c)
	for name, run := range map[string]func(*worker, context.Context){
		"franz-go":  (*worker).consumeShares,
		"JetStream": func(w *worker, ctx context.Context) { w.pull(ctx, consumer) },
		"SUB":       (*worker).subscribe,
	} {
		w := &worker{tasks: q, name: name}
		q.workers = append(q.workers, w)
		start(true, func(ctx context.Context) {
			for pause(ctx, 50*time.Millisecond) {
				w.began = time.Now()
				w.isDraining = q.faulty.Err() != nil
				run(w, ctx)
			}
		})
	}
	return q
}

func (q *tasks) publish(ctx context.Context, client *trunkline.Client) {
	p, err := client.NewProducer()
	if err != nil {
		q.t.Error(err)
		return
	}
	for id := 1; pause(ctx, 40*time.Millisecond); id++ {
		key := fmt.Append(nil, "key.", rand.IntN(taskKeys))
		m := &trunkline.Message{Key: key, Value: fmt.Appendf(nil, "%d %s", id, key)}
		err := p.Produce(context.WithoutCancel(ctx), taskTopic, m, func(_ trunkline.Ack, err error) {
			if err != nil {
				q.t.Errorf("%s the Producer gave up task %d: %v", clock(time.Now()), id, err)
				return
			}
			q.mu.Lock()
			defer q.mu.Unlock()
			q.published = append(q.published, id)
		})
		if err != nil {
			q.t.Error(err)
		}
	}
	closing, cancel := context.WithTimeout(q.t.Context(), harness.Patience)
	defer cancel()
	if err := p.Close(closing); err != nil {
		q.t.Errorf("close the Producer of the tasks: %v", err)
	}
}

// parseTask returns the id 0, which no publish has, for a damaged value.
func parseTask(value string) (r model.Record) {
	_, _ = fmt.Sscan(value, &r.ID, &r.Key)
	return r
}

// awaitWorkers waits until each worker finishes another task. Call it after the last fault, while the publisher runs.
func (q *tasks) awaitWorkers() findings {
	found, healed := findings{}, time.Now()
	for _, w := range q.workers {
		err := testcluster.Retry(func() error {
			q.mu.Lock()
			defer q.mu.Unlock()
			if w.confirmedAt.Before(healed) {
				return fmt.Errorf("%s has finished %d tasks, and none since %s", w.name, w.confirmed, clock(w.confirmedAt))
			}
			return nil
		})
		if err != nil {
			found.add(stuckWorker, "%v", err)
		}
	}
	return found
}

// drained returns an error unless the group has no lag, and the workers have acknowledged every published task.
func (q *tasks) drained(b *testcluster.Broker) error {
	var group struct{ Lag int }
	if err := b.Query("GROUP LAG "+taskGroup, &group); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	missing := slices.DeleteFunc(slices.Clone(q.published), func(id int) bool { return q.work.Replied(taskGroup, id, now) })
	if len(missing) > 0 || group.Lag > 0 {
		return fmt.Errorf("the lag is %d, and no worker has finished %d tasks, such as %v", group.Lag, len(missing), missing[:min(len(missing), 10)])
	}
	return nil
}

// check drains the queue, and returns its anomalies. The publisher must have stopped.
func (q *tasks) check(c *testcluster.Cluster) findings {
	found := findings{}
	q.endFaulty()
	if err := testcluster.Retry(func() error { return q.drained(c.Brokers[0]) }); err != nil {
		found.add(lostTask, "%v", err)
	}
	log := make(model.Log, partitions)
	for p := range log {
		for _, r := range c.Brokers[0].ReadAll(taskTopic, p) {
			log[p] = append(log[p], parseTask(r.Value))
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	kinds := map[model.Symptom]anomaly{model.Uncommitted: lostTask, model.Redelivered: returnedTask, model.Reordered: reorderedTask}
	for _, v := range q.work.Check(log) {
		found.add(kinds[v.Symptom], "%s", v.Detail)
	}
	q.t.Logf("%d tasks in the shared queue, with %d deliveries", len(q.published), len(q.work.Jobs))
	for _, w := range q.workers {
		q.t.Logf("%5d  acknowledgements of %s were confirmed", w.confirmed, w.name)
	}
	return found
}
