package commitlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// This file keeps a failing disk from blocking the handover and the readers of a partition.

// Writes has the writes of this broker's replica other than appends, whose trouble the state machine shows.
func (p *Partition) Writes() *datadir.Writes { return &p.disk.writes }

// diskWatch notes the writes of a replica that hang or fail.
type diskWatch struct {
	writes datadir.Writes
	route  *router
}

// write runs a write under the watch of Writes.
func (d *diskWatch) write(write func() error) error {
	begin := d.writes.Begin()
	err := write()
	failed := isDiskFailure(err)
	d.writes.End(begin, failed)
	if failed {
		d.wakeLeader()
	}
	return err
}

// wakeLeader gives a resting leader a tick. Among many partitions, its next poll can come after a failure has ceased to
// count.
func (d *diskWatch) wakeLeader() {
	if driver := d.route.Load().driver; driver != nil {
		driver.Wake()
	}
}

func (d *diskWatch) trim(ctx context.Context, l Log, to record.Offset) error {
	defer d.wakeLeader() // the tick sends the new start to the followers
	return d.write(func() error {
		_, err := l.Trim(ctx, to)
		return err
	})
}

// otherCauses are errors of writes that say nothing about the disk.
var otherCauses = []error{
	context.Canceled, logio.ErrClosed, logio.ErrMoved, logio.ErrNoStore, removal.ErrGap,
	derived.ErrReading, derived.ErrStopped,
	storage.ErrNoAnswer, storage.ErrNotOpen, storage.ErrOffsetOutOfRange,
}

func isDiskFailure(err error) bool {
	return err != nil && !slices.ContainsFunc(otherCauses, func(cause error) bool { return errors.Is(err, cause) })
}

// writeLock is held during changes of the log, which the writer makes for a leader and the Driver for a follower. Its
// waiters can give up.
type writeLock struct {
	route *router
	held  chan struct{} // has one element while the lock is held
}

// Lock waits until it has the lock.
func (m *writeLock) Lock() { m.held <- struct{}{} }

// Unlock releases the lock.
func (m *writeLock) Unlock() { <-m.held }

// errDiskBusy means that a write has not ended in time.
var errDiskBusy = errors.New("its leader waits for the disk")

// readerPatience is how long a reader waits for a write, if it can also do without writeMu.
const readerPatience = 500 * time.Millisecond

// lockAsLeader takes writeMu for the leader. It gives up when ctx or the leadership ends.
func (m *writeLock) lockAsLeader(ctx context.Context) error {
	select {
	case m.held <- struct{}{}:
		return nil
	default:
	}
	for r := m.route.Load(); r.role == roleLeading; r = m.route.Load() {
		select {
		case m.held <- struct{}{}:
			return nil
		case <-r.changed:
		case <-ctx.Done():
			return errDiskBusy
		}
	}
	return ErrNotLeader
}

// awaitUnlock waits for the holder of writeMu, at most for readerPatience. It reports whether the holder has finished.
func (m *writeLock) awaitUnlock(ctx context.Context) bool {
	short := &Deadline{Parent: ctx, Limit: readerPatience}
	defer short.Cancel()
	err := m.lockAsLeader(short)
	if err == nil {
		m.Unlock()
	}
	return err == nil
}
