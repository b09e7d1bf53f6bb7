package commitlog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// Removals has the offsets of the records that have left the middle of a partition's log. It is safe for concurrent use.
//
// At the leader, streamRules decides. Readers get its removals when the records that have caused them are committed. Those that
// follow from the log are stored every few seconds, because a later leader would find them again. All others are
// stored before the next record, and followers store them before they get or acknowledge more records.
type Removals struct {
	cfg  *config
	disk *diskWatch

	// shown has the removals for readers. At other brokers it is a copy of the leader's. It is changed with
	// watermark.mu held.
	shown  removal.Feed
	inUse  atomic.Bool   // shown applies
	stored removal.Store // of this broker's replica
}

// Removals returns the part that stores the removals of this broker's replica.
func (p *Partition) Removals() *Removals { return &p.removals }

// Removed returns the records that readers must leave out, or nil if the partition has neither had limits of a stream nor
// transactions. With transactions, these are markers, aborted records, and offsets below the start of the log.
//
// It is always the same set. It has all removals that follow from the records below the high watermark, and after Refresh all
// that were answered before.
func (p *Partition) Removed() *removal.Set { return p.txns.removed() }

// HasRemovals reports whether the partition is that of an exact stream. Its markers and aborted records are removals too.
func (p *Partition) HasRemovals() bool { return p.removals.inUse.Load() }

func (rm *Removals) visible() *removal.Set {
	if !rm.inUse.Load() {
		return nil
	}
	return &rm.shown.Set
}

// RangesSince works like removal.Feed.RangesSince for the set that Partition.Removed returns.
func (rm *Removals) RangesSince(p removal.Position) (ranges []removal.Range, now removal.Position, ok bool) {
	return rm.shown.RangesSince(p)
}

// ForGood returns the removals that this broker's replica has stored, or nil without Partition.HasRemovals.
func (rm *Removals) ForGood() *removal.Set {
	if !rm.inUse.Load() {
		return nil
	}
	_, _ = rm.stored.Load() // then the set is empty; Check reports the error
	return &rm.stored.Set
}

// Erasures returns the list of erased messages that this broker's replica has stored. ForGood loads it.
func (rm *Removals) Erasures() backup.Erasures {
	var note limits.Note
	if text := rm.stored.Note(); bytes.Contains(text, []byte(`"erasures"`)) { // most notes need no parsing
		_ = json.Unmarshal(text, &note) // the leader reports a damaged note
	}
	return note.Erasures
}

// Stored returns the store of this broker's replica. Followers copy that of the leader.
func (rm *Removals) Stored() *removal.Store { return &rm.stored }

// Save saves a change in Stored.
func (rm *Removals) Save(change []byte) error {
	return rm.disk.write(func() error { return rm.stored.Save(change) })
}

// Check loads the stored removals that belong to a log of this broker. After an error, removed records of that log
// would return.
func (rm *Removals) Check(l Log) error {
	s := &rm.stored
	exists, err := s.Load()
	if err == nil && !exists && s.Path != "" && rm.cfg.settings().HasStoredRemovals && l.End() > 0 {
		err = fmt.Errorf("%w: %s is missing", removal.ErrDamaged, s.Path)
	}
	if err != nil {
		return fmt.Errorf("%w; restore the file, or replace it by an empty one and accept that deleted messages return", err)
	}
	return nil
}

// RemovedPosition returns how far this broker has the leader's removals.
func (p *Partition) RemovedPosition() removal.Position {
	if p.Removed() == nil {
		return removal.Position{}
	}
	return p.removals.shown.Position()
}

// RemovedSince returns the leader's update for the readers at another broker, or nil. It covers the high watermark
// before the call.
func (p *Partition) RemovedSince(at removal.Position) []byte {
	if inv := p.rules.currentInventory(); inv == nil || !inv.exact {
		return nil
	}
	return p.removals.shown.Since(nil, at)
}

// RemovedAtLeader applies a result of RemovedSince.
func (p *Partition) RemovedAtLeader(update []byte) (err error) {
	p.watermark.mu.Lock()
	if p.IsRemote() {
		err = p.removals.shown.Apply(update)
		p.removals.inUse.Store(true)
	}
	p.watermark.mu.Unlock()
	p.watchers.wake()
	return err
}
