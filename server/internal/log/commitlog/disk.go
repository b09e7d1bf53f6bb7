package commitlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// This file keeps a failing disk from blocking the handover and the readers of a partition.

// Writes has the writes of this broker's replica other than appends, whose trouble the state machine shows.
func (p *Partition) Writes() *datadir.Writes { return &p.writes }

// watchWrite runs a write under the watch of Writes.
func (p *Partition) watchWrite(write func() error) error {
	begin := p.writes.Begin()
	err := write()
	p.writes.End(begin, isDiskFailure(err))
	return err
}

// otherCauses are errors of writes that say nothing about the disk.
var otherCauses = []error{
	context.Canceled, logio.ErrClosed, logio.ErrMoved, logio.ErrNoStore, removal.ErrGap,
	storage.ErrNoAnswer, storage.ErrNotOpen, storage.ErrOffsetOutOfRange,
}

func isDiskFailure(err error) bool {
	return err != nil && !slices.ContainsFunc(otherCauses, func(cause error) bool { return errors.Is(err, cause) })
}

// chanMutex is a lock whose waiters can give up. It needs a buffer of one element.
type chanMutex chan struct{}

// Lock waits until it has the lock.
func (t chanMutex) Lock() { t <- struct{}{} }

// Unlock releases the lock.
func (t chanMutex) Unlock() { <-t }

// errDiskBusy means that a write has not ended in time.
var errDiskBusy = errors.New("its leader waits for the disk")

// readerPatience is how long a reader waits for a write, if it can also do without writeMu.
const readerPatience = 500 * time.Millisecond

// lockAsLeader takes writeMu for the leader. It gives up when ctx or the leadership ends.
func (p *Partition) lockAsLeader(ctx context.Context) error {
	select {
	case p.writeMu <- struct{}{}:
		return nil
	default:
	}
	for r := p.route.Load(); r.role == roleLeading; r = p.route.Load() {
		select {
		case p.writeMu <- struct{}{}:
			return nil
		case <-r.changed:
		case <-ctx.Done():
			return errDiskBusy
		}
	}
	return ErrNotLeader
}

// awaitWrite waits for the holder of writeMu, at most for readerPatience. It reports whether that one has finished.
func (p *Partition) awaitWrite(ctx context.Context) bool {
	short := &Deadline{Parent: ctx, Limit: readerPatience}
	defer short.Cancel()
	err := p.lockAsLeader(short)
	if err == nil {
		p.writeMu.Unlock()
	}
	return err == nil
}

func (p *Partition) trimLog(ctx context.Context, l Log, to record.Offset) error {
	return p.watchWrite(func() error {
		_, err := l.Trim(ctx, to)
		return err
	})
}
