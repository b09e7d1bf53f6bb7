package client

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestGroupRequestsManageGroups(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := start(t)
	c := s.dial(ctx, t)
	if err := c.CreateTopic(ctx, "orders", trunkline.TopicConfig{Partitions: 2}); err != nil {
		t.Fatal(err)
	}
	for _, value := range []string{"a", "b", "c"} {
		if _, err := c.PublishSync(ctx, "orders/0", &trunkline.Message{Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.CreateGroup(ctx, "billing", map[string]string{"start": "latest"}); err != nil {
		t.Fatal(err)
	}
	if err := c.CreateGroup(ctx, "billing", nil); !errors.Is(err, trunkline.ErrExists) {
		t.Errorf("a second group of that name: %v", err)
	}
	if err := c.AlterGroup(ctx, "billing", map[string]string{"inactive_threshold": "1h"}); err != nil {
		t.Error(err)
	}
	info, err := c.GroupInfo(ctx, "billing")
	if err != nil || info.Name != "billing" || info.ID == "" || info.Settings["inactive_threshold"] != "1h" || info.Settings["start"] != "latest" {
		t.Errorf("info %+v, %v", info, err)
	}
	moves, err := c.SeekGroup(ctx, "billing", trunkline.GroupSeek{To: []string{"orders/0@1", "orders/1@earliest"}})
	if err != nil || len(moves.Moves) != 2 || moves.Moves[0] != (trunkline.GroupMove{Topic: "orders", From: -1, To: 1}) {
		t.Errorf("moves %+v, %v", moves, err)
	}
	lag, err := c.GroupLag(ctx, "billing")
	if err != nil || lag.Lag != 2 || len(lag.Partitions) != 2 || lag.Partitions[0].Offset != 1 || lag.Partitions[0].HighWatermark != 3 || lag.LagSeconds <= 0 {
		t.Errorf("lag %+v, %v", lag, err)
	}
	if all, err := c.Groups(ctx); err != nil || len(all) != 1 || all[0].Lag != 2 || all[0].Partitions != 2 {
		t.Errorf("groups %+v, %v", all, err)
	}
	if err := c.CreateGroup(ctx, "orders:mails", map[string]string{"share": "records", "ack": "explicit", "dead_letter": "failed"}); err != nil {
		t.Error(err)
	}
	if done, err := c.RedriveGroup(ctx, "orders:mails", true); err != nil || done.Group != "orders:mails" || !done.DryRun || done.Records != 0 {
		t.Errorf("redriven %+v, %v", done, err)
	}
	if _, err := c.RestoreGroups(ctx); err == nil {
		t.Error("groups in service were restored")
	}
	if err := c.DeleteGroup(ctx, "billing", false); err != nil {
		t.Error(err)
	}
	if _, err := c.GroupLag(ctx, "billing"); !errors.Is(err, trunkline.ErrNotFound) {
		t.Errorf("lag of a deleted group: %v", err)
	}
}

// coverage knows which records of a topic were processed.
type coverage struct {
	mu    sync.Mutex
	next  map[trunkline.PartitionID]trunkline.Offset // all records below were processed
	twice int
	total int
}

// add notes a record. It returns false for one that follows an unprocessed record.
func (c *coverage) add(r *trunkline.Record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch next := c.next[r.Partition]; {
	case r.Offset > next:
		return false
	case r.Offset < next:
		c.twice++
	default:
		c.next[r.Partition]++
		c.total++
	}
	return true
}

func (c *coverage) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total
}

func TestGroupConsumersProcessEverythingWhileTheServerIsKilled(t *testing.T) {
	const total, kills = 20_000, 3
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	s := start(t)
	c := s.dial(ctx, t)
	if err := c.CreateTopic(ctx, "t", trunkline.TopicConfig{Partitions: partitions}); err != nil {
		t.Fatal(err)
	}
	processed := &coverage{next: make(map[trunkline.PartitionID]trunkline.Offset)}
	reading, stop := context.WithCancel(ctx)
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	for range 2 {
		member, err := s.dial(ctx, t).NewGroupConsumer(ctx, "workers", []string{"t"}, trunkline.WithCommitInterval(50*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		working.Go(func() {
			for r, err := range member.Records(reading) {
				if reading.Err() != nil {
					break
				}
				if err != nil {
					t.Errorf("consume: %v", err)
					break
				}
				if !processed.add(r) {
					t.Errorf("%s/%d@%d comes before an earlier record", r.Topic, r.Partition, r.Offset)
				}
			}
			if err := member.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		})
	}
	p, err := c.NewProducer(trunkline.WithBatchBytes(1 << 10))
	if err != nil {
		t.Fatal(err)
	}
	for i := range total {
		if err := p.Produce(ctx, "t", &trunkline.Message{Key: []byte(strconv.Itoa(i)), Value: []byte("x")}, nil); err != nil {
			t.Fatal(err)
		}
		if i%(total/kills) == total/kills/2 {
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
			s.bounce()
		}
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	stored := 0 // more than total if a batch with an unknown outcome was sent again
	ends, err := c.Offsets(ctx, "t@latest")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range ends {
		stored += int(p.Offset)
	}
	for processed.count() < stored && ctx.Err() == nil {
		wait(ctx, 10*time.Millisecond)
	}
	for ctx.Err() == nil { // until both are members again, so that they can commit
		if info, err := c.GroupInfo(ctx, "workers"); err == nil && info.Members == 2 && info.Settled {
			break
		}
		wait(ctx, 10*time.Millisecond)
	}
	stop()
	working.Wait()
	lag, err := c.GroupLag(ctx, "workers")
	if err != nil || processed.count() != stored || lag.Lag != 0 {
		t.Errorf("%d of %d records were processed; lag %+v, %v", processed.count(), stored, lag, err)
	}
	t.Logf("%d records, %d of them twice, with %d kills", stored, processed.twice, kills)
}

func TestQueueConsumersAcknowledgeEverythingWhileTheServerIsKilled(t *testing.T) {
	const total, kills = 6_000, 3
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	s := start(t)
	c := s.dial(ctx, t)
	if err := c.CreateTopic(ctx, "t", trunkline.TopicConfig{Partitions: 1}); err != nil {
		t.Fatal(err)
	}
	if err := c.CreateGroup(ctx, "t:workers", map[string]string{"share": "records", "ack": "explicit", "ack_wait": "1h"}); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	times, deliveries := make(map[trunkline.Offset]int), 0
	reading, stop := context.WithCancel(ctx)
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	for range 3 {
		member, err := s.dial(ctx, t).NewQueueConsumer(ctx, "t:workers")
		if err != nil {
			t.Fatal(err)
		}
		working.Go(func() {
			for r, err := range member.Records(reading) {
				if reading.Err() != nil {
					break
				}
				if err != nil {
					t.Errorf("consume: %v", err)
					continue
				}
				mu.Lock()
				times[r.Offset]++
				deliveries++
				mu.Unlock()
				if r.Offset%100 == 0 {
					err = r.AckSync(ctx)
				} else {
					err = r.Ack()
				}
				if err != nil {
					t.Errorf("acknowledge: %v", err)
				}
			}
			if err := member.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		})
	}
	for i := range total {
		if _, err := c.Publish(ctx, "t", &trunkline.Message{Value: []byte("x")}); err != nil {
			t.Fatal(err)
		}
		if i%(total/kills) == total/kills/2 {
			if err := c.Flush(ctx); err != nil {
				t.Fatal(err)
			}
			s.bounce()
		}
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	for ctx.Err() == nil {
		if lag, err := c.GroupLag(ctx, "t:workers"); err == nil && len(lag.Partitions) == 1 && lag.Partitions[0].HighWatermark == total && lag.Lag == 0 {
			break
		}
		wait(ctx, 10*time.Millisecond)
	}
	stop()
	working.Wait()
	if len(times) != total {
		t.Errorf("%d of %d records were processed", len(times), total)
	}
	t.Logf("%d records, %d deliveries, with %d kills", total, deliveries, kills)
}
