package trunkline

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// shortly is the record timeout of the tests that wait for it under the fake clock.
const shortly = 2 * time.Second

func TestRecordIsRetriedUntilTimeout(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, nil)
		ctx := longContext(t)
		p := newTestProducer(t, c, WithRecordTimeout(shortly))
		if _, err := p.ProduceSync(ctx, "t", &Message{}); err != nil {
			t.Fatal(err)
		}
		s.Fail(errcode.StorageUnavailable, 1_000_000)
		_, err := p.ProduceSync(ctx, "t", &Message{})
		// Refused before, it is certainly not there; unless the time was up between a request and its answer.
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrUnavailable) == errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("%v; want the deadline, and what failed last", err)
		}
	})
}

// The callback of the previous record blocks the partition until the second record has timed out.
func TestRecordThatTimesOutInTheQueueHasAKnownOutcome(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, nil)
		ctx := longContext(t)
		if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
			t.Fatal(err)
		}
		const patience = 50 * time.Millisecond
		p := newTestProducer(t, c, WithRecordTimeout(patience))
		s.Fail(errcode.StorageUnavailable, 1_000_000)
		failing, over := make(chan struct{}), make(chan struct{})
		if err := p.Produce(ctx, "t/0", &Message{}, func(Ack, error) { close(failing); <-over }); err != nil {
			t.Fatal(err)
		}
		<-failing
		var last results
		if err := p.Produce(ctx, "t/0", &Message{}, last.take); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*patience, func() { close(over) })
		if err := p.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		if len(last.errs) != 1 || !errors.Is(last.errs[0], context.DeadlineExceeded) || errors.Is(last.errs[0], ErrOutcomeUnknown) {
			t.Errorf("%v; want a deadline, and certainly not written", last.errs)
		}
	})
}

// The producer's plan is stale, and every METADATA request for the new plan fails.
func TestRecordWithoutPlanIsRetriedUntilTimeout(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, nil)
		ctx := longContext(t)
		if err := c.CreateTopic(ctx, "t", TopicConfig{}); err != nil {
			t.Fatal(err)
		}
		p := newTestProducer(t, c, WithRecordTimeout(shortly))
		if _, err := p.ProduceSync(ctx, "t#k", &Message{}); err != nil {
			t.Fatal(err)
		}
		s.Fail(errcode.MetadataUnavailable, 1_000_000, line.Metadata)
		s.Fail(errcode.PlanStale, 1)
		for range 2 {
			if _, err := p.ProduceSync(ctx, "t#k", &Message{}); !errors.Is(err, context.DeadlineExceeded) ||
				errors.Is(err, ErrOutcomeUnknown) || ctx.Err() != nil {
				t.Fatal(err)
			}
			s.Mend()
			if _, err := p.ProduceSync(ctx, "t#k", &Message{}); err != nil {
				t.Fatal(err)
			}
			s.Fail(errcode.MetadataUnavailable, 1_000_000, line.Metadata)
			s.Fail(errcode.PlanStale, 1)
		}
	})
}

// keyOf is a key whose partition is id among n.
func keyOf(t *testing.T, id PartitionID, n int32) string {
	t.Helper()
	e, err := partition.NewEvaluator(partition.Plan{Kind: partition.KindMurmur2, Partitions: n})
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; ; i++ {
		if key := strconv.Itoa(i); e.ForKey([]byte(key)) == id {
			return key
		}
	}
}

// A record is pending for a partition that no longer exists, so the producer must partition it again.
func TestTopicRecreatedWithFewerPartitionsLosesNoRecord(t *testing.T) {
	tried := make(chan struct{}, 1_000_000)
	s, c := fake(t, nil, WithHooks(Hooks{Retried: func(Retried) { tried <- struct{}{} }}))
	ctx := longContext(t)
	remake := func(partitions int) {
		_ = c.DeleteTopic(ctx, "t")
		if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: partitions}); err != nil {
			t.Fatal(err)
		}
	}
	remake(4)
	p := newTestProducer(t, c)
	s.Fail(errcode.StorageUnavailable, 1_000_000)
	var got results
	if err := p.Produce(ctx, "t#"+keyOf(t, 3, 4), &Message{}, got.take); err != nil {
		t.Fatal(err)
	}
	<-tried
	remake(2)
	s.Mend()
	if err := p.Produce(ctx, "t/0", &Message{}, got.take); err != nil {
		t.Fatal(err)
	}
	if err := p.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != 2 || errs != 0 || p.Buffered() != 0 {
		t.Fatalf("%d acknowledged, %v, %d bytes buffered", acks, got.errs, p.Buffered())
	}
}

// The new topic's plan has a higher version than the old topic's plan, so the server rejects the first batch with
// PLAN_STALE.
func TestTopicRecreatedWithMorePartitionsIsDetected(t *testing.T) {
	stale := make(chan struct{}, 10)
	_, c := fake(t, nil, WithHooks(Hooks{Retried: func(r Retried) {
		if !fault.HasCode(r.Err, errcode.PlanStale) {
			t.Errorf("sent again after %v; want PLAN_STALE", r.Err)
		}
		stale <- struct{}{}
	}}))
	ctx := longContext(t)
	key := keyOf(t, 5, 8)
	p := newTestProducer(t, c)
	for _, partitions := range []int{2, 8} {
		_ = c.DeleteTopic(ctx, "t")
		if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: partitions}); err != nil {
			t.Fatal(err)
		}
		ack, err := p.ProduceSync(ctx, "t#"+key, &Message{})
		if err != nil || partitions == 8 && ack.Partition != 5 {
			t.Fatalf("%+v, %v; want partition 5 of 8", ack, err)
		}
	}
	if len(stale) != 1 {
		t.Errorf("%d batches were sent again; want the one that was refused", len(stale))
	}
}

// The test lowers message.bytes after the producer has cached the old limit.
func TestBatchesShrinkToTopicLimit(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	p := newTestProducer(t, c, WithLinger(time.Hour))
	var got results
	for i := range 100 {
		if i == 1 {
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
			if err := c.AlterTopic(ctx, "t", map[string]string{"message.bytes": "2KiB"}); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.Produce(ctx, "t/0", &Message{Value: fmt.Appendf(nil, "%0100d", i)}, got.take); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != 100 || errs != 0 {
		t.Fatalf("%d acknowledged, %d failed: %v", acks, errs, got.errs[0])
	}
	for i, r := range readAll(t, c, "t@earliest") {
		if n, _ := strconv.Atoi(string(r.Value)); n != i {
			t.Fatalf("record %d is %d", i, n)
		}
	}
}

// TestProducerKeepsOrderAcrossTopicDeletion covers pending records and records produced after the deletion was reported.
func TestProducerKeepsOrderAcrossTopicDeletion(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		g, s, c := behindGate(t)
		ctx := longContext(t)
		_, opts := oneABatch(0)
		p := newTestProducer(t, c, opts...)
		var got results
		heard := make(chan struct{})
		produce := func(i int) {
			value, _ := oneABatch(i)
			if err := p.Produce(ctx, "t#k", &Message{Value: value}, func(ack Ack, err error) {
				if got.take(ack, err); i == 1 {
					close(heard)
					<-time.After(50 * time.Millisecond) // for the record that is produced meanwhile
				}
			}); err != nil {
				t.Error(err)
			}
		}
		produce(0)
		if err := p.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		g.hold()
		s.Fail(errcode.TopicDeleted, 1)
		const last = 20
		for i := 1; i < last; i++ {
			produce(i)
		}
		free, err := Dial(ctx, s.Address(), WithDialer(dialFake))
		if err != nil {
			t.Fatal(err)
		}
		defer free.Close()
		if err := free.DeleteTopic(ctx, "t"); err != nil {
			t.Fatal(err)
		}
		g.release()
		<-heard
		produce(last)
		if err := p.Close(ctx); err != nil {
			t.Fatal(err)
		}
		all := readAll(t, c, "t@earliest")
		if len(all) != last-1 {
			t.Errorf("%d records, %v", len(all), got.errs)
		}
		for n, r := range all {
			if i := number(t, r.Value); i != n+2 {
				t.Fatalf("record %d is at %d", i, n)
			}
		}
	})
}
