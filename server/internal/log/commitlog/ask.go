package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/point"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Question is a request about the messages of a stream with limits, which only the leader can answer. It travels as JSON.
type Question struct {
	Action  Action          `json:"action"`
	Subject []byte          `json:"subject,omitempty"`
	Offsets []record.Offset `json:"offsets,omitempty"` // ascending
	// Arrivals are those of a backup, with AskRemove. Earlier versions ignore them.
	Arrivals []limits.Arrival `json:"arrivals,omitempty"`
}

// Action is what a Question asks for.
type Action string

// The actions.
const (
	AskAge    Action = "age" // of the segment with the first offset; in any topic
	AskUsage  Action = "usage"
	AskRecord Action = "record" // the message at the first offset
	AskLast   Action = "last"   // the newest message of the subject
	// AskPositions asks any topic for its committed end, and for the positions of its imports there.
	AskPositions Action = "positions"
	// AskRemove removes the messages at the offsets, if there are any. All removals so far are then stored by the in-sync
	// replicas.
	AskRemove Action = "remove"
)

// Reply is the leader's answer to a Question.
type Reply struct {
	Age    *time.Duration `json:"age,omitempty"` // nil: the store has no segments
	Usage  limits.Usage   `json:"usage,omitzero"`
	Offset record.Offset  `json:"offset,omitempty"`
	Record *record.Record `json:"record,omitempty"` // nil: there is no such message

	Positions map[int64]sequence.Position `json:"positions,omitempty"` // by producer id
}

// Ask passes a question to the leader. The reply includes everything that was acknowledged before the call, at any broker.
func (p *Partition) Ask(ctx context.Context, q Question) (Reply, *errcode.Error) {
	limited := &Deadline{Parent: ctx, Limit: p.opt.PublishTimeout}
	defer limited.Cancel()
	for begin := time.Now(); ; {
		var reply Reply
		var err error
		r := p.route.Load()
		if r.role != roleLeading {
			reply, err = r.remote.Ask(limited, q)
		} else if fault := p.RefreshLeader(limited); fault != nil {
			err = fault
		} else {
			reply, err = p.Answer(limited, q)
		}
		if err == nil {
			return reply, nil
		}
		if !isLeaderGone(err) || !r.isReplicated() && !errors.Is(err, errOutdated) || !p.awaitRoute(limited, r, begin) {
			if fault, ok := errors.AsType[*errcode.Error](err); ok {
				return reply, fault
			}
			return reply, cmp.Or(p.closedBy(), p.unavailable(err, "try again"))
		}
	}
}

// Answer answers a question at the leader, after RefreshLeader.
func (p *Partition) Answer(ctx context.Context, q Question) (Reply, error) {
	if q.Action == AskPositions {
		return p.answerPositions(ctx)
	}
	if q.Action == AskAge && len(q.Offsets) == 1 {
		if files, ok := p.Log().(Source); ok {
			return Reply{Age: new(files.AgeOf(q.Offsets[0]).First)}, nil
		}
		return Reply{}, nil
	}
	if p.set.Load().Limits == nil {
		return Reply{}, p.unavailable(errors.New("its leader does not have the new settings yet"), "try again")
	}
	switch {
	case q.Action == AskRemove:
		return Reply{}, p.remove(ctx, q.Offsets, q.Arrivals)
	case q.Action == AskUsage:
		var reply Reply
		var end record.Offset
		inv, err := p.freshInventory(ctx, func(inv *inventory) { reply.Usage, end = inv.Usage(), inv.End() })
		if err != nil {
			return Reply{}, err
		}
		return reply, p.awaitCertain(ctx, inv, end)
	case q.Action == AskLast, q.Action == AskRecord && len(q.Offsets) == 1:
		return p.get(ctx, &q)
	}
	return Reply{}, errcode.New(errcode.NotSupported, "this broker does not know a request of another one", "update both brokers to the same version")
}

// awaitCertain waits until no crash or failover can take back the removals so far, or the records below end.
func (p *Partition) awaitCertain(ctx context.Context, inv *inventory, end record.Offset) error {
	if err := p.awaitCommitted(ctx, inv, end); err != nil {
		return err
	}
	if n := inv.requested.Load(); n > inv.confirmed.Load() {
		stored, err := p.awaitStored(ctx, inv)
		if err != nil {
			return err
		}
		if d := p.route.Load().driver; d != nil {
			if err := d.AwaitRemovals(ctx); err != nil {
				return err
			}
		}
		if stored {
			inv.confirmed.Store(n) // a late caller may lower it, which only makes the next one check again
		}
	}
	return nil
}

// awaitStored waits for a write of the removals, and reports whether they are stored. If the disk hangs, it waits longer
// only for a deletion that the coming handover takes back.
func (p *Partition) awaitStored(ctx context.Context, inv *inventory) (bool, error) {
	mayReturn := p.IsReplicated() && inv.requested.Load() > 1
	if !mayReturn && !p.awaitWrite(ctx) {
		return false, nil
	}
	err := p.lockAsLeader(ctx)
	if err != nil {
		return false, err
	}
	defer p.writeMu.Unlock()
	return !inv.mustStore, nil
}

// get reads one message. It waits for the writer only if that message may have expired, or if the inventory is out of date.
func (p *Partition) get(ctx context.Context, q *Question) (reply Reply, _ error) {
	inv, err := p.awaitInventory(ctx)
	if err == nil && q.Action == AskLast && !inv.bySubject { // the broker that asks has other settings
		p.removals.bySubject.Store(true)
	}
	for fresh, missed := false, record.Offset(-1); err == nil; fresh = true {
		now := time.Now().UnixMilli()
		inv.mu.RLock()
		end, damage, expiring := inv.End(), inv.damage, inv.due <= now
		outdated := *inv.Rules() != p.rulesFor(inv.Rules()) || q.Action == AskLast && !inv.bySubject
		if reply = (Reply{Offset: -1}); q.Action == AskLast && inv.bySubject {
			reply.Offset = inv.Last(q.Subject)
		} else if q.Action == AskRecord && q.Offsets[0] < p.HighWatermark() && !p.Removed().Has(q.Offsets[0]) {
			reply.Offset = q.Offsets[0]
		}
		inv.mu.RUnlock()
		if reply.Offset >= 0 || q.Action == AskRecord {
			end = reply.Offset + 1
		}
		if err = p.awaitCertain(ctx, inv, end); err == nil && reply.Offset >= 0 {
			reply.Record, err = p.readRecord(ctx, inv, reply.Offset)
		}
		switch {
		case err != nil:
			return reply, err
		case reply.Record != nil && expiring:
			inv.mu.RLock()
			expired := inv.HasExpired(reply.Offset, reply.Record, now)
			inv.mu.RUnlock()
			if expired && fresh {
				return Reply{Offset: -1}, nil
			}
			outdated = outdated || expired
		case reply.Offset < 0 && q.Action == AskLast && damage != nil && p.Removed().Next(0) <= damage.Offset:
			return reply, errcode.Wrap(errcode.Corrupt, damage, fmt.Sprintf("the subject may have its message in a damaged part of the log: %v", damage),
				"publish the message again, or run trunkline log repair")
		case reply.Record == nil && reply.Offset > missed: // it was replaced and cleaned, or trimmed
			missed, outdated, fresh = reply.Offset, true, false
		}
		if !outdated || fresh {
			return reply, nil
		}
		inv, err = p.freshInventory(ctx, func(*inventory) {})
	}
	return reply, err
}

// readRecord returns a copy of the record at an offset of the leader's log, or nil.
func (p *Partition) readRecord(ctx context.Context, inv *inventory, off record.Offset) (*record.Record, error) {
	r, err := inv.points.Read(ctx, pointLog{inv.log}, off)
	if damage, ok := errors.AsType[*logio.CorruptError](err); ok {
		if errors.Is(p.readFailed(ctx, p.route.Load(), err), logio.ErrMoved) {
			return nil, errOutdated
		}
		return nil, errcode.Wrap(errcode.Corrupt, err, damage.Error(), "publish the message again, or run trunkline log repair")
	}
	if !p.holds(inv) {
		return nil, errOutdated
	}
	return r, err
}

// removeMax limits the offsets in one Question, and so the time for which the writer waits.
const removeMax = 1 << 16

// Remove removes the messages at some offsets of a stream with limits. When it returns nil, the in-sync replicas have stored
// that, and all earlier removals. After an error, they may be removed or not.
func (p *Partition) Remove(ctx context.Context, offsets []record.Offset) error {
	for offsets = slices.Compact(slices.Sorted(slices.Values(offsets))); ; {
		n := min(len(offsets), removeMax)
		if _, err := p.Ask(ctx, Question{Action: AskRemove, Offsets: offsets[:n]}); err != nil {
			return err
		}
		if offsets = offsets[n:]; len(offsets) == 0 {
			return nil
		}
	}
}

func (p *Partition) remove(ctx context.Context, offsets []record.Offset, arrivals []limits.Arrival) error {
	ctx, cancel := context.WithTimeout(ctx, p.opt.PublishTimeout)
	defer cancel()
	inv, err := p.lockInventory(ctx, true)
	if err != nil {
		return err
	}
	if err = p.canCommit(); err == nil {
		err = p.awaitCommitted(ctx, inv, inv.End())
	}
	if err != nil || len(offsets) > 0 && inv.Rules().Sealed {
		p.writeMu.Unlock()
		return cmp.Or[error](err, jetstream.Sealed())
	}
	inv.requested.Add(1)
	inv.mustStore = true
	var unread offsetList
	inv.mu.Lock()
	inv.RestoreArrivals(arrivals)
	for _, off := range offsets {
		if !inv.Remove(off, nil) {
			unread = append(unread, off)
		}
	}
	inv.mu.Unlock()
	err = p.scan(ctx, inv, unread, removal.Range{To: inv.End()}, inv.Remove)
	p.show(inv) // first, because the inventory reads no removed record again
	if err = cmp.Or(err, p.settle(ctx, inv, time.Now().UnixMilli())); err == nil {
		err = p.store(ctx, inv)
	}
	p.writeMu.Unlock()
	if p.wakeKeeper(); err == nil {
		err = p.awaitCertain(ctx, inv, 0)
	}
	if err != nil && !isLeaderGone(err) {
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("the removal in %s is not stored by all replicas yet: %v", p.Address(), err),
			"the messages may return after a restart; try again")
	}
	return err
}

// canCommit returns why the leader could not commit a record now, or nil.
func (p *Partition) canCommit() error {
	f := &p.inFlight
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replica == nil || f.replica.driver == nil {
		return nil
	}
	f.replica.wakeLocked()
	switch err := f.replica.machine.CanPublish(time.Now(), replica.AcksAll); {
	case errors.Is(err, replica.ErrNotLeader), errors.Is(err, replica.ErrClosed):
		return ErrNotLeader
	case err != nil:
		return p.failure(err)
	}
	return nil
}

// pointLog makes a Log a point.Log.
type pointLog struct{ Log }

func (l pointLog) Files() *logdir.Log {
	files, _ := l.Log.(lent)
	return files.Log
}

func (l pointLog) Batches(ctx context.Context, from record.Offset) (point.Reader, error) {
	return l.Reader(ctx, from)
}
