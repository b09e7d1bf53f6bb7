package replica

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Acks is the condition for the answer to a publisher.
type Acks int8

const (
	AcksNone   Acks = 0  // there is no answer
	AcksLeader Acks = 1  // the leader has synced the record
	AcksAll    Acks = -1 // the record is committed
)

// leading is the state of a leader.
type leading struct {
	start     record.Offset // end of the log when the epoch began
	followers map[int32]*progress
}

// progress is the state of a follower in the leader's epoch.
type progress struct {
	incarnation Incarnation   // of the last fetch; the zero value: there was none
	synced      record.Offset // the follower has synced all records below it
	caughtUp    time.Time     // the last time at which the follower had all records
	fetched     time.Time     // when it fetched last
	endThen     record.Offset // the end of the leader's log at that time
	resting     bool          // see Rest
	restart     restart       // its last fetch below the start of the log
	needs       record.Offset // the offset that it will copy next
	lack        lack
}

// updateInSync gives replicas that are new in the in-sync set the time to fetch, before they count as lagging. Removed
// ones must fetch again before the high watermark waits for them.
func (l *leading) updateInSync(before, inSync []Incarnation, now time.Time) {
	for _, one := range before {
		if p := l.followers[one.Broker]; p != nil && p.incarnation == one && !slices.Contains(inSync, one) {
			p.caughtUp = time.Time{}
		}
	}
	for _, one := range inSync {
		if !slices.Contains(before, one) {
			l.progress(one.Broker).caughtUp = now
		}
	}
}

func (l *leading) progress(broker int32) *progress {
	p := l.followers[broker]
	if p == nil {
		p = &progress{}
		l.followers[broker] = p
	}
	return p
}

// Publish appends new records. The Append that it causes has their offsets.
type Publish struct {
	Records int
	// Acks is the strictest that a publisher of the records asks for. The caller can ask CanPublish for each publisher first.
	Acks Acks
}

func (e Publish) apply(r *Replica, now time.Time) error {
	if err := r.CanPublish(now, e.Acks); err != nil {
		return err
	}
	r.append(r.epoch, r.log.next+record.Offset(e.Records))
	return nil
}

// CanPublish returns nil if the replica can append records now. After an error, they were certainly not written.
func (r *Replica) CanPublish(now time.Time, acks Acks) error {
	if r.needsLease(acks) && !now.Before(r.lease) {
		acks = AcksAll // see answerSynced
	}
	switch {
	case r.role == closed:
		return ErrClosed
	case r.role != leader:
		return ErrNotLeader
	case !r.epochStored:
		return ErrNotReady
	case r.needsLease(acks) && !now.Before(r.lease):
		return ErrNoLease
	case acks == AcksAll && r.countCurrent(now) < r.minInSync():
		return ErrTooFewInSync
	}
	return nil
}

// Requested reports that a follower has sent a Fetch to this broker.
type Requested struct {
	By Incarnation
	Fetch
}

func (e Requested) apply(r *Replica, now time.Time) error {
	switch {
	case r.role != leader:
		return ErrNotLeader
	case e.Epoch != r.epoch:
		return ErrOtherEpoch
	case !r.epochStored:
		return ErrNotReady
	case !slices.Contains(r.assignment.Replicas, e.By.Broker):
		return ErrNotReplica
	}
	p := r.leading.progress(e.By.Broker)
	if e.By.Number < p.incarnation.Number {
		return ErrOutdated
	}
	if e.Offset < r.log.start {
		r.beginRestart(p, e.Offset, now)
		r.emit(SendStart{To: e.By, Start: r.log.start})
		return nil
	}
	epoch, end, diverged := r.compare(e.Fetch)
	if !diverged || !r.follows(ruleSkipDiverged) {
		r.update(p, e, now)
	}
	if diverged {
		r.emit(SendDivergence{To: e.By, Epoch: epoch, End: end})
		return nil
	}
	r.reviewInSync(now)
	r.advance(now)
	r.emit(SendRecords{To: e.By, First: e.Offset, Next: max(r.log.written, e.Offset), HighWatermark: r.log.highWatermark})
	return nil
}

// compare reports whether the follower's last records are missing here. epoch is the largest one in this log that is not above
// the follower's last epoch, and end is where it ends.
func (r *Replica) compare(f Fetch) (epoch record.Epoch, end record.Offset, diverged bool) {
	epoch, end = -1, r.log.written
	if f.LastEpoch >= 0 {
		epoch, end = r.log.epochs.end(f.LastEpoch, r.log.written)
	}
	return epoch, end, (epoch < f.LastEpoch || end < f.Offset) && r.follows(ruleCheckEpoch) && r.follows(ruleTruncateByEpoch)
}

// update notes a fetch. A follower that fetches all the time is caught up, even if publishers are always ahead of it: then it
// has reached the end that the log had at the previous fetch.
func (r *Replica) update(p *progress, e Requested, now time.Time) {
	end := r.log.written
	if !r.follows(ruleCaughtUp) {
		end = r.log.highWatermark
	}
	if e.By != p.incarnation && !slices.Contains(r.assignment.InSync, e.By) {
		p.caughtUp = time.Time{} // it may be far behind, or have lost records
	}
	switch {
	case e.Offset >= end:
		p.caughtUp = now
	case e.By == p.incarnation && e.Offset >= p.endThen && p.fetched.After(p.caughtUp):
		p.caughtUp = p.fetched
	}
	p.incarnation, p.synced, p.fetched, p.endThen = e.By, e.Offset, now, end
	p.needs = e.Offset
	r.reviewLack(p, now)
}

// advance moves the high watermark as far as possible.
func (r *Replica) advance(now time.Time) {
	to := r.log.highWatermark
	switch r.role {
	case leader:
		to = r.committed(now)
		if r.assignment.Unclean == r.epoch && r.epoch > 0 { // the election has declared these records valid
			to = max(to, min(r.leading.start, r.log.synced))
		}
	case follower:
		to = min(r.following.highWatermark, r.log.synced)
	}
	if to <= r.log.highWatermark {
		return
	}
	r.log.highWatermark = to
	r.emit(MoveHighWatermark{to})
	if r.role == leader {
		r.emit(Answer{Acks: AcksAll, Next: to})
		for _, p := range r.leading.followers {
			r.reviewLack(p, now)
		}
	}
}

// committed returns the offset below which every in-sync replica has synced all records. While a change of the in-sync set is
// under way, both sets count.
func (r *Replica) committed(now time.Time) record.Offset {
	if len(r.assignment.InSync) < r.minInSync() && r.follows(ruleMinInSync) || r.needsLease(AcksAll) && !now.Before(r.lease) {
		return r.log.highWatermark
	}
	to := r.log.synced
	if !r.follows(ruleSyncedLeader) {
		to = r.log.written
	}
	for _, one := range r.assignment.InSync {
		if r.follows(ruleLeaving) || r.change.keeps(one) {
			to = min(to, r.syncedBy(one))
		}
	}
	if r.follows(ruleJoining) {
		for _, one := range r.change.inSync {
			to = min(to, r.syncedBy(one))
		}
	}
	for _, p := range r.leading.followers {
		if r.isJoining(p, now) {
			to = min(to, p.synced)
		}
	}
	return to
}

// syncedBy returns the offset below which an incarnation of a follower has synced all records.
func (r *Replica) syncedBy(one Incarnation) record.Offset {
	if one == r.me {
		return r.log.next // the caller of syncedBy has included the leader
	}
	if p := r.leading.followers[one.Broker]; p != nil && p.incarnation == one {
		return p.synced
	}
	return 0
}
