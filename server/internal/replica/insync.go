package replica

import (
	"iter"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// change is a requested change of the in-sync set. The zero value is none.
type change struct {
	inSync  []Incarnation // the requested set; nil: there is no request under way
	refused bool          // the last request was refused; the next one waits for a Tick or a new assignment
}

// keeps reports whether a replica stays in the set.
func (c change) keeps(one Incarnation) bool {
	return c.inSync == nil || slices.Contains(c.inSync, one)
}

// ChangeRefused reports that the last ChangeInSync was certainly not done, and will not be done later.
type ChangeRefused struct{ Version int64 }

func (e ChangeRefused) apply(r *Replica, now time.Time) error {
	if e.Version == r.assignment.Version && r.change.inSync != nil {
		r.change = change{refused: true}
		r.advance(now)
	}
	return nil
}

// reviewInSync requests a change of the in-sync set if one is due. There is at most one request at a time.
func (r *Replica) reviewInSync(now time.Time) {
	if r.change.inSync != nil || r.change.refused {
		return
	}
	if r.role == leader {
		r.reviewFollowers(now)
		return
	}
	// This broker has registered again. Its log still has all that it had as a member of the set.
	i := slices.IndexFunc(r.assignment.InSync, func(one Incarnation) bool { return one.Broker == r.me.Broker })
	if i < 0 || r.assignment.InSync[i].Number >= r.me.Number {
		return
	}
	if !r.assignment.InSync[i].IsWithdrawn() || !r.follows(ruleWithdrawn) {
		renewed := slices.Clone(r.assignment.InSync)
		renewed[i] = r.me
		r.requestInSync(renewed)
	}
}

func (r *Replica) requestInSync(inSync []Incarnation) {
	r.change.inSync = inSync
	live := []Incarnation{r.me}
	for _, one := range inSync {
		if one != r.me && !slices.Contains(r.assignment.InSync, one) {
			live = append(live, one)
		}
	}
	r.emit(ChangeInSync{Version: r.assignment.Version, InSync: inSync, Live: live})
}

// reviewFollowers adds followers that have caught up, and removes those that lag or are set aside. The set does not shrink
// below the minimum: the high watermark would not move then anyway, and the replicas that lag have all committed records.
func (r *Replica) reviewFollowers(now time.Time) {
	current := r.assignment.InSync
	wanted := slices.Clone(current)
	for _, broker := range r.assignment.Replicas {
		p := r.leading.followers[broker]
		if broker == r.me.Broker || p == nil || slices.Contains(current, p.incarnation) || !r.canJoin(p, now) || r.isSetAside(broker, now) {
			continue
		}
		wanted = slices.DeleteFunc(wanted, func(one Incarnation) bool { return one.Broker == broker })
		wanted = append(wanted, p.incarnation)
	}
	wanted = slices.DeleteFunc(wanted, func(one Incarnation) bool { return r.isSetAside(one.Broker, now) })
	for len(wanted) > r.minInSync() || !r.follows(ruleKeepMinimum) {
		i := r.slowest(wanted, now)
		if i < 0 {
			break
		}
		wanted = slices.Delete(wanted, i, i+1)
	}
	if !slices.Equal(wanted, current) {
		r.requestInSync(wanted)
	}
}

// canJoin reports whether a follower has all committed records. The high watermark of a new leader is a lower bound, so there
// can be committed ones up to the start of its epoch.
func (r *Replica) canJoin(p *progress, now time.Time) bool {
	return p.incarnation != Incarnation{} && !r.lags(p, now) && p.synced >= r.log.highWatermark &&
		(p.synced >= r.leading.start || !r.follows(ruleCaughtUp))
}

// isJoining reports whether the high watermark waits for a follower that is not in sync. Such a follower has all committed
// records with its next fetch. If the high watermark did not wait, it could always be ahead by the newest records.
func (r *Replica) isJoining(p *progress, now time.Time) bool {
	return p.incarnation != Incarnation{} && !r.change.refused && !r.lags(p, now) && now.Sub(p.fetched) <= r.settings.LagMax/4 &&
		!slices.Contains(r.assignment.InSync, p.incarnation) && !r.isSetAside(p.incarnation.Broker, now) && r.follows(ruleWait)
}

// Joining returns the followers for which the high watermark waits, although they are not in sync yet.
func (r *Replica) Joining(now time.Time) (brokers []int32) {
	for broker, p := range r.leading.followers {
		if r.isJoining(p, now) {
			brokers = append(brokers, broker)
		}
	}
	return brokers
}

func (r *Replica) lags(p *progress, now time.Time) bool {
	return !p.resting && now.Sub(p.caughtUp) > r.settings.LagMax
}

// slowest returns the index of the replica that lags most, or -1 if none lags.
func (r *Replica) slowest(set []Incarnation, now time.Time) int {
	found, since := -1, now
	for i, one := range set {
		p := r.leading.followers[one.Broker]
		if one != r.me && p != nil && r.lags(p, now) && p.caughtUp.Before(since) {
			found, since = i, p.caughtUp
		}
	}
	return found
}

// countCurrent returns the number of in-sync replicas that do not lag.
func (r *Replica) countCurrent(now time.Time) int {
	n := 0
	for _, one := range r.assignment.InSync {
		if r.isCurrent(one, now) {
			n++
		}
	}
	return n
}

func (r *Replica) isCurrent(one Incarnation, now time.Time) bool {
	return one == r.me || r.IsCaughtUp(one.Broker, now)
}

// Lagging returns the in-sync followers of a leader that do not count for min.insync, because they lag.
func (r *Replica) Lagging(now time.Time) (brokers []int32) {
	for _, one := range r.assignment.InSync {
		if p := r.leading.followers[one.Broker]; r.role == leader && one != r.me && (p == nil || r.lags(p, now)) {
			brokers = append(brokers, one.Broker)
		}
	}
	return brokers
}

// Behind yields the followers of a leader that lack some of its synced records, with their number. A follower that has not
// fetched in this epoch has the committed records if it is in sync, and otherwise is only known to lack those of this
// epoch. start is that of the log.
func (r *Replica) Behind(start record.Offset) iter.Seq2[int32, int64] {
	return func(yield func(int32, int64) bool) {
		for _, broker := range r.assignment.Replicas {
			if r.role != leader || broker == r.me.Broker {
				continue
			}
			has := max(start, r.leading.start)
			if p := r.leading.followers[broker]; p != nil && p.incarnation != (Incarnation{}) {
				has = max(start, p.synced)
			} else if _, inSync := r.assignment.Entry(broker); inSync {
				has = r.log.highWatermark
			}
			if has < r.log.synced && !yield(broker, int64(r.log.synced-has)) {
				return
			}
		}
	}
}

// IsCaughtUp reports whether a follower has recently had all records of this leader. Only then can the high watermark wait
// for a follower that is not in sync.
func (r *Replica) IsCaughtUp(broker int32, now time.Time) bool {
	p := r.leading.followers[broker]
	return p != nil && !r.lags(p, now)
}

func (r *Replica) minInSync() int { return r.assignment.MinInSync(r.settings.MinInSync) }
