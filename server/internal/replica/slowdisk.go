package replica

import (
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// copiesMin is the number of disks that a record reaches before its acknowledgement, even if a slow disk is left out.
const copiesMin = 2

// Survey describes the brokers while some of them have a slow disk. It is immutable.
type Survey struct {
	Slow []int32
	// Dependable are the other brokers, as far as they run, can be reached, have room, and are not stopping or draining.
	Dependable []Incarnation
	Racks      map[int32]string // a broker without a rack is in a rack of its own
}

// IsSlow reports whether a broker has a slow disk. The survey may be nil.
func (s *Survey) IsSlow(broker int32) bool { return s != nil && slices.Contains(s.Slow, broker) }

// sharesRack reports whether two different brokers are in the same rack.
func (s *Survey) sharesRack(a, b int32) bool { return s.Racks[a] != "" && s.Racks[a] == s.Racks[b] }

// Surveyed reports a new survey. With nil, no follower is left out of the in-sync set because of its disk.
type Surveyed struct{ *Survey }

func (e Surveyed) apply(r *Replica, _ time.Time) error {
	r.survey = e.Survey
	return nil
}

// InSyncWithoutSlow returns how many replicas must be in sync, so that a replica with a slow disk can be left out.
func (a Assignment) InSyncWithoutSlow(minInSync int) int {
	return max(copiesMin, a.MinInSync(minInSync))
}

// isSetAside reports whether a leader keeps a follower out of the in-sync set because of its disk. The follower still
// fetches, and returns by the ordinary rule as soon as the other replicas do not suffice. A move needs all replicas of
// its target in sync.
func (r *Replica) isSetAside(broker int32, now time.Time) bool {
	a, s := &r.assignment, r.survey
	if !s.IsSlow(broker) || broker == r.me.Broker || slices.Contains(a.Target, broker) || slices.Contains(a.Adding, broker) {
		return false
	}
	remaining := 0
	var first int32
	spansRacks := false
	for _, one := range a.InSync {
		if !slices.Contains(s.Dependable, one) || !r.isCurrent(one, now) {
			continue
		}
		if remaining == 0 {
			first = one.Broker
		} else if !s.sharesRack(first, one.Broker) {
			spansRacks = true
		}
		remaining++
	}
	return remaining >= a.InSyncWithoutSlow(r.settings.MinInSync) && (spansRacks || s.sharesRack(first, broker))
}

// lack describes committed records that a follower has not copied, and that the leader still has. The zero value is none.
type lack struct {
	below     record.Offset // the high watermark at the time since
	since     time.Time
	isLasting bool // the previous lack had become old, and the follower has not had all records since then
}

func (l *lack) isOlder(age time.Duration, now time.Time) bool {
	return !l.since.IsZero() && now.Sub(l.since) > age
}

// reviewLack follows each change of the high watermark, or of the position of a follower.
func (r *Replica) reviewLack(p *progress, now time.Time) {
	switch {
	case p.needs >= r.log.highWatermark:
		p.lack = lack{}
	case p.needs >= p.lack.below:
		p.lack = lack{r.log.highWatermark, now, p.lack.isOlder(r.settings.LagMax, now)}
	}
}

func (r *Replica) isBehind(p *progress, now time.Time) bool {
	return p.lack.isLasting || p.lack.isOlder(r.settings.LagMax, now)
}

// restart describes a follower that empties its log, because the leader has deleted the records that it asked for.
type restart struct {
	from  record.Offset // the offset that it asked for
	since time.Time
}

// beginRestart ignores a repeated request, so that a follower that cannot empty its log counts as behind, and delays
// deletions only once.
func (r *Replica) beginRestart(p *progress, from record.Offset, now time.Time) {
	if p.restart.since.IsZero() || from != p.restart.from {
		p.restart = restart{from, now}
		p.needs = r.log.start
		r.reviewLack(p, now)
	}
}

// hasAsked reports whether a follower has sent a request in this epoch. p may be nil.
func (p *progress) hasAsked() bool {
	return p != nil && (!p.fetched.IsZero() || !p.restart.since.IsZero())
}

// keepMax limits how long a leader keeps records only for a slow follower.
const keepMax = 30 * time.Second

// NoSlowFollower is the result of CopiedBySlow if no records have to be kept.
const NoSlowFollower record.Offset = math.MaxInt64

// CopiedBySlow returns the offset from which a leader should keep its records for the followers with a slow disk. The start of
// a busy log moves faster than such a follower can empty its own, so it would otherwise return only by chance. isUrgent means
// that one of them is needed in the in-sync set, or is behind.
func (r *Replica) CopiedBySlow(now time.Time) (below record.Offset, isUrgent bool) {
	below = NoSlowFollower
	for broker, p := range r.leading.followers {
		isStuck := p.lack.isOlder(keepMax, now) && now.Sub(p.restart.since) > keepMax
		if !r.hasSlowFollower(broker) || !p.hasAsked() || isStuck {
			continue
		}
		below = min(below, p.needs)
		if r.isLeftOut(broker) && (!r.isSetAside(broker, now) || r.isBehind(p, now)) {
			isUrgent = true
		}
	}
	return below, isUrgent
}

func (r *Replica) hasSlowFollower(broker int32) bool {
	return r.role == leader && broker != r.me.Broker && r.survey.IsSlow(broker) && slices.Contains(r.assignment.Replicas, broker)
}

// isLeftOut reports whether a broker is a slow follower outside the in-sync set.
func (r *Replica) isLeftOut(broker int32) bool {
	_, inSync := r.assignment.Entry(broker)
	return !inSync && r.hasSlowFollower(broker)
}

// SlowAndBehind returns the followers of a leader that have a slow disk, are not in sync, and do not keep up either.
func (r *Replica) SlowAndBehind(now time.Time) (brokers []int32) {
	for _, broker := range r.assignment.Replicas {
		if p := r.leading.followers[broker]; r.isLeftOut(broker) && (!p.hasAsked() || r.isBehind(p, now)) {
			brokers = append(brokers, broker)
		}
	}
	return brokers
}

// Unfetched returns the number of committed records that the leader's last answer has left out. It is 0 for a follower
// that keeps up.
func (r *Replica) Unfetched() int64 { return int64(max(0, r.following.highWatermark-r.log.next)) }
