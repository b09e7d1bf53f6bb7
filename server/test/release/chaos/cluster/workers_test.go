package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// worker is a member of the shared queue. It works in rounds: a pull, a subscription, or the life of a Kafka client.
type worker struct {
	*tasks
	name       string
	began      time.Time // the start of the round
	isDraining bool      // the round began after the last fault

	// Guarded by tasks.mu.
	confirmed   int
	confirmedAt time.Time
}

// receive notes a delivery, and reports whether the worker acknowledges the task. Otherwise it must release the task.
//
// During the faults, a task may arrive after its confirmation, because it was delayed or comes from a replaced coordinator.
// A second acknowledgement would hide the loss of the first. Without it, such a task returns during the draining.
func (w *worker) receive(value string) (id int, accepts bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, task := time.Now(), parseTask(value)
	w.work.Jobs = append(w.work.Jobs, model.Job{
		Span: model.Span{Began: w.began, Ended: now}, Record: task, Group: taskGroup, Worker: w.name, IsOrdered: true, IsCurrent: w.isDraining,
	})
	accepts = w.isDraining || !w.work.Finished(taskGroup, task.ID, now) && rand.IntN(10) > 0
	if accepts {
		w.work.Reply(taskGroup, task.ID, now)
	}
	return task.ID, accepts
}

func (w *worker) confirm(id int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.confirmed++
	w.confirmedAt = time.Now()
	w.work.Finish(taskGroup, id, w.confirmedAt)
}

// ackResults collects the outcomes of a share consumer's acknowledgements, which franz-go reports by partition.
type ackResults struct {
	mu       sync.Mutex
	isStored map[int32]bool // all acknowledgements since the last call of take have succeeded
}

func (a *ackResults) add(_ *kgo.Client, results kgo.ShareAckResults) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range results {
		wereStored, hasEarlier := a.isStored[r.Partition]
		a.isStored[r.Partition] = r.Err == nil && (wereStored || !hasEarlier)
	}
}

func (a *ackResults) take() map[int32]bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	taken := a.isStored
	a.isStored = map[int32]bool{}
	return taken
}

// consumeShares runs one share consumer during all faults, and another one for the draining.
func (w *worker) consumeShares(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !w.isDraining {
		defer context.AfterFunc(w.faulty, cancel)()
	}
	results := &ackResults{isStored: map[int32]bool{}}
	c := connectKafka(w.brokers, kgo.ShareGroup(taskGroup), kgo.ConsumeTopics(taskTopic), kgo.ShareAckCallback(results.add),
		kgo.FetchMaxWait(500*time.Millisecond))
	defer c.Close()
	for pause(ctx, 20*time.Millisecond) {
		accepted := map[int]int32{} // partitions by id
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if id, accepts := w.receive(string(r.Value)); accepts {
				accepted[id] = r.Partition
				r.Ack(kgo.AckAccept)
			} else {
				r.Ack(kgo.AckRelease)
			}
		})
		if c.FlushAcks(ctx) != nil {
			return
		}
		isStored := results.take()
		for id, partition := range accepted {
			if isStored[partition] {
				w.confirm(id)
			}
		}
	}
}

func taskConsumer(t *testing.T, c *testcluster.Cluster) (consumer jetstream.Consumer) {
	js := connectJetStream(t, c)
	testcluster.Await(t, "the shared queue is a consumer", func() (err error) {
		consumer, err = js.Consumer(t.Context(), taskTopic, taskQueue)
		return err
	})
	return consumer
}

func (w *worker) pull(ctx context.Context, consumer jetstream.Consumer) {
	batch, err := consumer.Fetch(5, jetstream.FetchMaxWait(time.Second))
	if err != nil {
		return
	}
	for m := range batch.Messages() {
		id, accepts := w.receive(string(m.Data()))
		if !accepts {
			_ = m.Nak() // otherwise it returns after ack_wait
			continue
		}
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		if m.DoubleAck(call) == nil {
			w.confirm(id)
		}
		cancel()
	}
}

// subscribe works at any broker for up to ten seconds. It then closes the connection, even if it holds tasks.
func (w *worker) subscribe(ctx context.Context) {
	conn, err := w.brokers[rand.IntN(len(w.brokers))].Dial()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, rand.N(10*time.Second))
	defer cancel()
	context.AfterFunc(ctx, conn.Close)
	inbox := fmt.Sprintf("_INBOX.%d.", rand.Uint64())
	conn.Send(fmt.Sprintf("SUB %s* 1\r\nSUB %s %s 2", inbox, taskTopic, taskQueue))
	for {
		words, value, err := readMessage(conn)
		if err != nil {
			return
		}
		if rest, isResponse := strings.CutPrefix(words[1], inbox); isResponse {
			if id, _ := strconv.Atoi(rest); words[0] == "MSG" && value == "" {
				w.confirm(id)
			}
		} else if id, accepts := w.receive(value); accepts {
			conn.Send(fmt.Sprintf("PUB %s %s%d 4\r\n+ACK", words[3], inbox, id))
		} else {
			conn.Send(fmt.Sprintf("PUB %s 4\r\n-NAK", words[3]))
		}
	}
}

// readMessage returns the words of the next MSG or HMSG, and its value, which must have no line end.
func readMessage(conn *testcluster.Conn) (words []string, value string, _ error) {
	for {
		line, err := conn.ReadLine()
		words = strings.Fields(line)
		switch {
		case err != nil:
			return nil, "", err
		case strings.HasPrefix(line, "-ERR"):
			return nil, "", errors.New(line)
		case line == "PING":
			conn.Send("PONG")
		case len(words) >= 4 && (words[0] == "MSG" || words[0] == "HMSG"):
			for words[0] == "HMSG" && line != "" && err == nil {
				line, err = conn.ReadLine()
			}
			if err == nil {
				value, err = conn.ReadLine()
			}
			return words, value, err
		}
	}
}
