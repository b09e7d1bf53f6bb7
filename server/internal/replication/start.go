package replication

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// A follower stores the leader's log start when an answer brings it, and confirms that with its next request.

// followerStart is the log start in the last request of a follower.
type followerStart struct {
	epoch record.Epoch
	start record.Offset
}

func (d *driver) noteStart(f *fetch) {
	broker, now := f.by().Broker, followerStart{f.Epoch, f.start}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.removals.starts[broker] != now {
		d.removals.starts[broker] = now
		d.removals.wake()
	}
}

func (d *driver) hasStart(broker int32, epoch record.Epoch, want record.Offset) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	got := d.removals.starts[broker]
	return want == 0 || got.epoch == epoch && got.start >= want
}

// requireStart keeps followers with a lower start out of the in-sync set. The present start is not used for that, because
// retention may move it faster than they confirm it.
func (d *driver) requireStart(start record.Offset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.removals.startMin = max(d.removals.startMin, start)
}

func (d *driver) requiredStart() record.Offset {
	trimmed := d.trimmedTo()
	d.mu.Lock()
	defer d.mu.Unlock()
	return min(d.removals.startMin, trimmed)
}

// AwaitStart implements commitlog.Driver.
func (d *driver) AwaitStart(ctx context.Context, start record.Offset) error {
	start = min(start, d.trimmedTo())
	d.requireStart(start)
	return d.awaitRivals(ctx, func(rival replica.Incarnation, epoch record.Epoch) bool {
		has := d.hasStart(rival.Broker, epoch, start)
		if !has {
			d.answerParked(true)
		}
		return has
	})
}

// followStart deletes the records of a follower below the leader's start.
func (d *driver) followStart(start record.Offset) error {
	d.following.untrimmed = 0
	if start <= d.log.LogStart() {
		return nil
	}
	ctx, cancel := context.WithTimeout(d.part.work, pluginTime)
	defer cancel()
	err := d.part.served.Tiering().Evict(ctx, d.log, start, func() error {
		_, err := d.log.Trim(ctx, start)
		return err
	})
	if err != nil {
		d.following.untrimmed = start
	}
	return err
}
