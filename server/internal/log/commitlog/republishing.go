package commitlog

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Republishing tracks which records of a stream remain to be republished. The service reads and publishes them.
//
// A leader republishes only records that it has appended itself. So no position has to be stored, and no record is republished
// twice, or after a restore, a promotion or a restart. It is safe for concurrent use.
type Republishing struct {
	*core
	txns *Transactions

	backlog atomic.Pointer[Backlog] // nil: this broker has nothing to republish

	mu     sync.Mutex // a leaf lock
	status RepublishStatus
}

// RepublishStatus describes the failures of republishing since this broker opened the partition.
type RepublishStatus struct {
	Paused   error // why the stream republishes nothing now, or nil
	Dropped  int64 // messages that were not republished, or not stored at their destination
	LastDrop time.Time
	Reason   error // of the last drop

	logged time.Time
}

// dropLogPause is the least time between two log entries about the dropped messages of a stream.
const dropLogPause = time.Minute

// Republishing returns the part that tracks the republishing of a stream.
func (p *Partition) Republishing() *Republishing { return &p.rules.republishing }

// Status returns the present status.
func (rp *Republishing) Status() RepublishStatus {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return rp.status
}

// SetPaused reports why the stream republishes nothing, or with nil that this has ended.
func (rp *Republishing) SetPaused(reason error) {
	rp.mu.Lock()
	before := rp.status.Paused
	rp.status.Paused = reason
	rp.mu.Unlock()
	if before == nil && reason != nil {
		rp.cfg.Logger.Warn("a stream has paused its republishing, and skips new messages", "stream", rp.cfg.name.Topic, "err", reason)
	}
}

// Drop counts and logs messages that are given up.
func (rp *Republishing) Drop(messages int64, reason error) {
	now := time.Now()
	rp.mu.Lock()
	s := &rp.status
	s.Dropped += messages
	s.LastDrop = now
	s.Reason = reason
	total := s.Dropped
	logs := now.Sub(s.logged) >= dropLogPause
	if logs {
		s.logged = now
	}
	rp.mu.Unlock()
	if logs {
		rp.cfg.Logger.Warn("a stream has dropped messages from its republishing", "stream", rp.cfg.name.Topic, "total", total, "err", reason)
	}
}

// Backlog returns the records that this broker has to republish, or nil.
func (rp *Republishing) Backlog() *Backlog {
	b := rp.backlog.Load()
	if b == nil {
		return nil
	}
	r := rp.route.Load()
	if r.role != roleLeading || r.since != b.since || rp.watermark.truncations.Load() != b.truncations || !rp.cfg.settings().republishes() {
		rp.backlog.CompareAndSwap(b, nil)
		return nil
	}
	return b
}

// IsAborted reports whether a record below the read bound belongs to an aborted transaction. Partition.Removed cannot tell such
// a record from one that a later message has replaced.
func (rp *Republishing) IsAborted(off record.Offset) (bool, error) {
	if !rp.txns.inUse() {
		return false, nil
	}
	aborted, err := rp.txns.tracker.NextAborted(off)
	return aborted.From <= off, err
}

func (s *Settings) republishes() bool { return s.HasRepublish && s.isWritable() }

func (s *Settings) isWritable() bool { return !s.IsRestoring && s.Mirror == "" }

// alter follows a change of the settings. If an update turns republishing on, the records that await their commit are included.
func (rp *Republishing) alter(before, now *Settings) {
	switch {
	case !now.republishes():
		rp.backlog.Store(nil)
	case !before.HasRepublish && before.isWritable() && !rp.route.Load().began.IsZero():
		rp.begin(rp.watermark.load())
	}
}

// beforeAppend notes a write group that has got its offsets.
func (rp *Republishing) beforeAppend(g *writeGroup) {
	if rp.cfg.settings().republishes() && !g.restored {
		rp.begin(g.base).end.Store(int64(g.next))
	}
}

// begin returns the backlog, which starts at an offset if it is new.
func (rp *Republishing) begin(from record.Offset) *Backlog {
	if b := rp.Backlog(); b != nil {
		return b
	}
	b := &Backlog{since: rp.route.Load().since, truncations: rp.watermark.truncations.Load(), next: from}
	if !rp.backlog.CompareAndSwap(nil, b) { // the writer and an update have raced
		return rp.begin(from)
	}
	return b
}

// beforeAdd notes the last message of a record's subject, because adding the record to the inventory may remove that message.
func (rp *Republishing) beforeAdd(inv *inventory, off record.Offset, r *record.Record) {
	b := rp.backlog.Load()
	if b == nil || !inv.BySubject() {
		return
	}
	last := inv.Last(jetstream.Subject(r, rp.cfg.name.Topic))
	if last >= 0 || !rp.cfg.isTiered() { // an inventory lacks evicted messages
		b.note(predecessor{off, last})
	}
}

// limitTrim lowers the offset below which a stream's limits delete records, so that the backlog remains.
func (rp *Republishing) limitTrim(to record.Offset) record.Offset {
	if b := rp.Backlog(); b != nil {
		return min(to, b.Next())
	}
	return to
}

// republishWait limits how long a requested trim waits for the backlog.
const republishWait = 2 * time.Second

// awaitBelow waits briefly until the records below an offset are republished.
func (rp *Republishing) awaitBelow(ctx context.Context, to record.Offset) {
	b := rp.Backlog()
	if b == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, republishWait)
	defer cancel()
	for advanced := b.signalBelow(to); advanced != nil && ctx.Err() == nil; advanced = b.signalBelow(to) {
		select {
		case <-advanced:
		case <-ctx.Done():
		}
	}
}

// Backlog is the part of the log that remains to be republished. It ends with the leadership, a truncation, or a change of the
// settings that stops the republishing.
type Backlog struct {
	since       record.Epoch
	truncations uint64
	end         atomic.Int64 // of the appended records

	mu           sync.Mutex // a leaf lock
	next         record.Offset
	advanced     chan struct{} // closed when next rises; nil: no trim waits
	predecessors []predecessor // ascending; at most predecessorsMax
	used         int           // number of predecessors that are no longer needed
}

// predecessor is the last message with the subject of a record at the time when the record was stored.
type predecessor struct{ record, last record.Offset }

// predecessorsMax limits the memory of a backlog to 16 MiB. The predecessors of further records are not noted.
const predecessorsMax = 1 << 20

// Next returns the first record that is not republished yet.
func (b *Backlog) Next() record.Offset {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.next
}

// Len returns the number of remaining offsets, including those that are not committed.
func (b *Backlog) Len() int64 { return max(b.end.Load()-int64(b.Next()), 0) }

// Advance removes the records below an offset from the backlog.
func (b *Backlog) Advance(next record.Offset) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.next = next
	b.skipLocked(next)
	if 2*b.used >= len(b.predecessors) {
		b.predecessors = append(b.predecessors[:0], b.predecessors[b.used:]...)
		b.used = 0
	}
	if b.advanced != nil {
		close(b.advanced)
		b.advanced = nil
	}
}

// Predecessor returns the last message that had the subject of a record when that record was stored, or -1. It is known in
// streams whose messages can replace each other. Call it with ascending offsets.
func (b *Backlog) Predecessor(off record.Offset) (last record.Offset, isKnown bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.skipLocked(off)
	if b.used == len(b.predecessors) || b.predecessors[b.used].record != off {
		return -1, false
	}
	return b.predecessors[b.used].last, true
}

func (b *Backlog) skipLocked(to record.Offset) {
	for b.used < len(b.predecessors) && b.predecessors[b.used].record < to {
		b.used++
	}
}

// note ignores the records that a rebuilt inventory adds again.
func (b *Backlog) note(p predecessor) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := len(b.predecessors)
	if p.record >= b.next && n < predecessorsMax && (n == 0 || p.record > b.predecessors[n-1].record) {
		b.predecessors = append(b.predecessors, p)
	}
}

// signalBelow returns a channel that is closed at the next Advance, or nil if the backlog has no record below an offset.
func (b *Backlog) signalBelow(to record.Offset) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next >= to {
		return nil
	}
	if b.advanced == nil {
		b.advanced = make(chan struct{})
	}
	return b.advanced
}
