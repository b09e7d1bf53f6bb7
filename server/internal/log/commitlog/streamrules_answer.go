package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/recordindex"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

var errOldSettings = errors.New("its leader does not have the new settings yet")

// answer answers a question about the messages of the stream.
func (sr *streamRules) answer(ctx context.Context, q Question) (Reply, error) {
	if sr.cfg.settings().Limits == nil {
		return Reply{}, unavailable(sr.cfg.address, errOldSettings, "try again")
	}
	switch {
	case q.Action == AskRemove:
		return Reply{}, sr.remove(ctx, &q)
	case q.Action == AskCancel:
		err := sr.remove(ctx, &q)
		return Reply{Cancelled: len(q.Offsets) > 0}, err
	case q.Action == AskSchedules && len(q.Offsets) == 1:
		list, err := sr.listSchedules(ctx, q.Offsets[0])
		return Reply{Schedules: &list}, err
	case q.Action == AskUsage:
		var reply Reply
		var end record.Offset
		inv, err := sr.freshInventory(ctx, func(inv *inventory) {
			reply.Usage = inv.Usage()
			end = inv.End()
		})
		if err != nil {
			return Reply{}, err
		}
		return reply, sr.awaitCertain(ctx, inv, end)
	case q.Action == AskLast, q.Action == AskRecord && len(q.Offsets) == 1:
		return sr.get(ctx, &q)
	}
	return Reply{}, errcode.New(errcode.NotSupported, "this broker does not know a request of another one", "upgrade both brokers to the same version")
}

// awaitCertain waits until no crash or failover can take back the removals so far, or the records below end.
func (sr *streamRules) awaitCertain(ctx context.Context, inv *inventory, end record.Offset) error {
	if err := sr.awaitCommitted(ctx, inv, end); err != nil {
		return err
	}
	if n := inv.requested.Load(); n > inv.confirmed.Load() {
		stored, err := sr.awaitStored(ctx, inv)
		if err != nil {
			return err
		}
		if d := sr.route.Load().driver; d != nil {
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
func (sr *streamRules) awaitStored(ctx context.Context, inv *inventory) (bool, error) {
	mayReturn := sr.route.Load().isReplicated() && inv.requested.Load() > 1
	if !mayReturn && !sr.writeMu.awaitUnlock(ctx) {
		return false, nil
	}
	err := sr.writeMu.lockAsLeader(ctx)
	if err != nil {
		return false, err
	}
	defer sr.writeMu.Unlock()
	return !inv.mustStore, nil
}

// get reads one message. It waits for the writer only if that message may have expired, or if the inventory is out of
// date.
func (sr *streamRules) get(ctx context.Context, q *Question) (reply Reply, _ error) {
	inv, err := sr.awaitInventory(ctx)
	if err == nil && q.Action == AskLast && !inv.bySubject { // the broker that asks has other settings
		sr.bySubject.Store(true)
	}
	missed := record.Offset(-1) // the last offset at which the log had no record
	for fresh := false; err == nil; fresh = true {
		now := inv.clock.now()
		inv.mu.RLock()
		end := inv.End()
		damage := inv.damage
		expiring := inv.due <= now
		outdated := *inv.Rules() != sr.rulesFor(inv.Rules()) || q.Action == AskLast && !inv.bySubject
		reply = Reply{Offset: sr.offsetForLocked(inv, q)}
		inv.mu.RUnlock()
		if reply.Offset >= 0 || q.Action == AskRecord {
			end = reply.Offset + 1
		}
		err = sr.awaitCertain(ctx, inv, end)
		if err == nil && reply.Offset >= 0 {
			reply.Record, err = sr.readRecord(ctx, inv, reply.Offset)
		}
		switch {
		case err != nil:
			return reply, err
		case reply.Record != nil && expiring:
			inv.mu.RLock()
			expired := inv.ExpiresAt(reply.Offset, reply.Record) <= now
			inv.mu.RUnlock()
			if expired && fresh {
				return Reply{Offset: -1}, nil
			}
			outdated = outdated || expired
		case reply.Offset < 0 && q.Action == AskLast && damage != nil && sr.removals.visible().Next(0) <= damage.Offset:
			return reply, errcode.Wrap(errcode.Corrupt, damage, fmt.Sprintf("the subject may have its message in a damaged part of the log: %v", damage),
				"publish the message again, or run trunkline log repair")
		case reply.Record == nil && reply.Offset > missed: // it was replaced and cleaned, or trimmed
			missed = reply.Offset
			outdated = true
			fresh = false
		}
		if !outdated || fresh {
			return reply, nil
		}
		inv, err = sr.freshInventory(ctx, func(*inventory) {})
	}
	return reply, err
}

// offsetForLocked returns the offset of the message that q asks for, or -1. The caller holds inv.mu.
func (sr *streamRules) offsetForLocked(inv *inventory, q *Question) record.Offset {
	switch {
	case q.Action == AskLast && inv.bySubject:
		return inv.Last(q.Subject)
	case q.Action == AskRecord && q.Offsets[0] < sr.watermark.readBound() && !sr.removals.visible().Has(q.Offsets[0]):
		return q.Offsets[0]
	}
	return -1
}

// readRecord returns a copy of the record at an offset of the leader's log, or nil.
func (sr *streamRules) readRecord(ctx context.Context, inv *inventory, off record.Offset) (*record.Record, error) {
	r, err := sr.points.of(inv.logVersion).Read(ctx, indexedLog{inv.log}, off)
	if damage, ok := errors.AsType[*logio.CorruptError](err); ok {
		if errors.Is(sr.route.readFailed(ctx, sr.route.Load(), err), logio.ErrMoved) {
			return nil, errOutdated
		}
		return nil, errcode.Wrap(errcode.Corrupt, err, damage.Error(), "publish the message again, or run trunkline log repair")
	}
	if !sr.isCurrent(inv) {
		return nil, errOutdated
	}
	return r, err
}

// remove carries out AskRemove and AskCancel. For the latter, it sets q.Offsets if the subject has a schedule.
func (sr *streamRules) remove(ctx context.Context, q *Question) error {
	ctx, cancel := context.WithTimeout(ctx, sr.cfg.PublishTimeout)
	defer cancel()
	inv, err := sr.lockInventory(ctx, true)
	if err != nil {
		return err
	}
	err = sr.canCommit()
	if err == nil {
		err = sr.awaitCommitted(ctx, inv, sr.causesEnd(inv))
	}
	if off, ok := inv.ScheduleOf(q.Subject); ok && q.Action == AskCancel {
		q.Offsets = []record.Offset{off}
	}
	if fault := sr.cfg.checkFence(); fault != nil && len(q.Offsets) > 0 {
		err = fault
	}
	if err != nil || len(q.Offsets) > 0 && inv.Rules().Sealed {
		sr.writeMu.Unlock()
		return cmp.Or[error](err, jetstream.Sealed())
	}
	inv.requested.Add(1)
	inv.mustStore = true
	var unread offsetList
	inv.mu.Lock()
	inv.RestoreArrivals(q.Arrivals)
	inv.RestoreSchedules(q.Schedules)
	if q.Erasures != nil {
		*inv.Erasures() = *q.Erasures
	}
	if q.Erased != nil {
		*inv.Erasures() = inv.Erasures().With(*q.Erased)
	}
	if q.Finished {
		inv.CountDrops(q.Offsets)
	}
	for _, off := range q.Offsets {
		if !inv.Remove(off, nil) {
			unread = append(unread, off)
		}
	}
	inv.mu.Unlock()
	err = sr.scan(ctx, inv, unread, removal.Range{To: inv.End()}, inv.Remove)
	sr.show(inv) // first, because the inventory reads no removed record again
	err = cmp.Or(err, sr.enforce(ctx, inv, inv.clock.now()))
	if err == nil {
		err = sr.store(ctx, inv)
	}
	sr.writeMu.Unlock()
	sr.wake()
	if err == nil {
		err = sr.awaitCertain(ctx, inv, 0)
	}
	if err != nil && !isLeaderGone(err) {
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("the removal in %s is not stored by all replicas yet: %v", sr.cfg.address, err),
			"the messages may return after a restart; try again")
	}
	return err
}

// indexedLog makes a Log a recordindex.Log.
type indexedLog struct{ Log }

func (l indexedLog) Files() *logdir.Log {
	files, _ := l.Log.(lent)
	return files.Log
}

func (l indexedLog) Batches(ctx context.Context, from record.Offset) (recordindex.Reader, error) {
	return l.Reader(ctx, from)
}
