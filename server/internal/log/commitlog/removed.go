package commitlog

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// removals is the state of a partition whose records can leave the middle of its log. For others it stays empty.
//
// The leader's inventory decides. Readers get its removals when the records that have caused them are committed. Those that
// follow from the log are stored every few seconds, because a later leader would find them again. All others are
// stored before the next record, and followers store them before they get or acknowledge more records.
type removals struct {
	// shown has the removals for readers. At other brokers it is a copy of the leader's. It is changed with
	// truncations.mu held.
	shown  removal.Feed
	inUse  atomic.Bool   // shown applies
	stored removal.Store // of this broker's replica

	inventory atomic.Pointer[inventory] // changed with writeMu held; nil: there is none
	failure   atomic.Pointer[error]     // why the last attempt to build it has failed, or nil
	trouble   atomic.Pointer[error]     // the same for the keeper's last round
	bySubject atomic.Bool               // a publisher has had an expectation about a subject

	keeper sync.Once
	due    chan struct{}   // one element: the keeper has work
	ctx    context.Context // ends when the partition is closed
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// Removed returns the records that readers must leave out, or nil if the partition has never had limits of a stream. It
// is always the same set. It has all removals that follow from the records below the high watermark, and after Refresh all
// that were answered before.
func (p *Partition) Removed() *removal.Set {
	if !p.removals.inUse.Load() {
		return nil
	}
	return &p.removals.shown.Set
}

// RemovedForGood returns the removals that this broker's replica has stored, or nil like Removed.
func (p *Partition) RemovedForGood() *removal.Set {
	if !p.removals.inUse.Load() {
		return nil
	}
	_, _ = p.removals.stored.Load() // then the set is empty; CheckRemovals reports the error
	return &p.removals.stored.Set
}

// StoredRemovals returns the store of this broker's replica. Followers copy that of the leader.
func (p *Partition) StoredRemovals() *removal.Store { return &p.removals.stored }

// SaveRemovals saves a change in StoredRemovals.
func (p *Partition) SaveRemovals(change []byte) error {
	return p.watchWrite(func() error { return p.removals.stored.Save(change) })
}

// CheckRemovals loads the stored removals that belong to a log of this broker. After an error, removed records of that log
// would return.
func (p *Partition) CheckRemovals(l Log) error {
	s := &p.removals.stored
	exists, err := s.Load()
	if err == nil && !exists && s.Path != "" && p.set.Load().HasStoredRemovals && l.End() > 0 {
		err = fmt.Errorf("%w: %s is missing", removal.ErrDamaged, s.Path)
	}
	if err != nil {
		return fmt.Errorf("%w; restore the file, or replace it by an empty one and accept that deleted messages return", err)
	}
	return nil
}

// RemovedPosition returns how far this broker has the leader's removals.
func (p *Partition) RemovedPosition() removal.Position {
	if !p.removals.inUse.Load() {
		return removal.Position{}
	}
	return p.removals.shown.Position()
}

// RemovedSince returns the leader's update for the readers at another broker, or nil. It covers the high watermark
// before the call.
func (p *Partition) RemovedSince(at removal.Position) []byte {
	if inv := p.currentInventory(); inv == nil || !inv.exact {
		return nil
	}
	return p.removals.shown.Since(nil, at)
}

// RemovedAtLeader applies a result of RemovedSince.
func (p *Partition) RemovedAtLeader(update []byte) (err error) {
	p.truncations.mu.Lock()
	if p.IsRemote() {
		err = p.removals.shown.Apply(update)
		p.removals.inUse.Store(true)
	}
	p.truncations.mu.Unlock()
	p.watch.wake()
	return err
}
