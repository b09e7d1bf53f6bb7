package broker

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// queuedTopic returns a topic whose partitions q opens.
func queuedTopic(q *openQueue, store string, partitions int, publishTimeout time.Duration) *Topic {
	t := &Topic{Meta: catalog.Topic{Name: "t", Storage: store}, state: newTopicState(), partitions: make([]*commitlog.Partition, partitions)}
	t.state.timeout = publishTimeout
	t.state.newest.Store(t)
	q.add(t)
	return t
}

// hang is an attempt that never finishes by itself.
func hang(ctx context.Context, _ *lazyPartition) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestRequestsForOpeningPartitionsShareOneTimeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newOpenQueue(hang, nil)
		defer q.close()
		topic := queuedTopic(q, "", 20, 500*time.Millisecond)
		start := time.Now()
		for id := range partition.ID(20) {
			if p, fault := topic.Partition(id); p != nil || fault == nil || fault.Code != errcode.StorageUnavailable {
				t.Fatalf("partition %d: %v, %v", id, p, fault)
			}
		}
		if took := time.Since(start); took != 500*time.Millisecond {
			t.Errorf("20 partitions took %v", took)
		}
	})
}

func TestShutdownEndsTheWaitForAnOpeningPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopping := make(chan struct{})
		q := newOpenQueue(hang, stopping)
		defer q.close()
		time.AfterFunc(time.Second, func() { close(stopping) })
		if _, fault := queuedTopic(q, "", 1, time.Hour).Partition(0); fault != errShuttingDown {
			t.Error(fault)
		}
	})
}

func TestWantedPartitionOvertakesOthersAndIsOpenedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newOpenQueue(func(ctx context.Context, p *lazyPartition) error {
			if p.topic.newest.Load().Meta.Storage == "hanging" {
				return hang(ctx, p)
			}
			<-time.After(time.Second)
			p.resolve(&commitlog.Partition{}, nil) // a second call would panic
			return nil
		}, nil)
		defer q.close()
		queuedTopic(q, "hanging", 2*openParallel, 0)
		topic := queuedTopic(q, "", 10*openParallel, 2500*time.Millisecond)
		if _, fault := topic.Partition(9 * openParallel); fault != nil {
			t.Error(fault)
		}
		for _, p := range topic.lazyPartitions {
			<-p.done
		}
	})
}

func TestFailedOpenIsRetriedUntilItsTopicIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		q := newOpenQueue(func(context.Context, *lazyPartition) error {
			attempts.Add(1)
			return io.EOF
		}, nil)
		defer q.close()
		expect := func(want int32, after time.Duration) {
			t.Helper()
			<-time.After(after)
			if got := attempts.Load(); got != want {
				t.Fatalf("%d attempts, want %d", got, want)
			}
		}
		topic := queuedTopic(q, "a", 1, 0)
		expect(1, time.Millisecond)
		q.retryNow("b")
		expect(2, 1500*time.Millisecond)
		q.retryNow("a")
		expect(3, time.Millisecond)
		q.removeTopic(topic, errShuttingDown)
		expect(3, time.Hour)
	})
}

func TestDeletionEndsRunningAndQueuedOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newOpenQueue(hang, nil)
		topic := queuedTopic(q, "", openParallel+1, time.Hour)
		deleted := errcode.New(errcode.TopicDeleted, "", "")
		q.removeTopic(topic, deleted)
		if _, fault := topic.Partition(openParallel); fault != deleted {
			t.Error(fault)
		}
	})
}
