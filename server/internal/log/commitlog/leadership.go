package commitlog

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// rerouteLocked replaces the route.
func (p *Partition) rerouteLocked(next route) {
	if next.role != roleLeading {
		p.keepStartLocked()
		next.log = next.remote
		next.began = time.Time{}
		next.handing = false
	}
	next.changed = make(chan struct{})
	close(p.route.current.Swap(&next).changed)
	p.tiering.leaderLog()
	p.watchers.sums.Fire()
	p.inFlight.changed.Broadcast()
}

// keepStartLocked passes the log start of a leader that steps down to its Remote, whose last report is older than this
// leadership. Otherwise the start would move back until the next leader reports. A start that results from lost files is
// not passed on, because the next leader may have these records.
func (p *Partition) keepStartLocked() {
	r := p.route.Load()
	if r.role != roleLeading {
		return
	}
	if files, ok := r.log.(ReplicaLog); ok && !p.IsTiered() && files.LostStart() {
		return
	}
	r.remote.KeepStart(min(p.Log().LogStart(), p.HighWatermark()))
}

// Leadership says whether this broker leads a partition.
type Leadership struct {
	Leads   bool
	Epoch   record.Epoch    // the newest known one; 0 with a single replica
	Since   record.Epoch    // identifies one uninterrupted leadership, see Fenced
	Began   time.Time       // since when this leader serves readers; zero: it does not
	Changed <-chan struct{} // closed when the leader may have changed
}

// Leadership returns the present leadership.
func (p *Partition) Leadership() Leadership {
	r := p.route.Load()
	return Leadership{Leads: r.role == roleLeading, Epoch: r.epoch, Since: r.since, Began: r.began, Changed: r.changed}
}

// IsRemote reports whether requests go to another broker. For a replicated partition, this can change at any time.
func (p *Partition) IsRemote() bool { return p.route.isRemote() }

// IsReplicated reports whether the partition has several replicas.
func (p *Partition) IsReplicated() bool { return p.route.Load().isReplicated() }

// HasLeader reports whether a leader can answer readers now, here or over a connection.
func (p *Partition) HasLeader() bool { return p.route.Load().whyUnreadable() == nil }

// MayBeBehind reports whether this broker may not learn of another leader, because it does not reach the metadata store.
func (p *Partition) MayBeBehind() bool {
	r := p.route.Load()
	return r.isReplicated() && !r.leased()
}

// Replicate makes the partition one with several replicas. leased reports whether this broker is certainly registered.
// If the only replica was here, Replicate calls open and returns the log. The caller owns it, and passes it to Attach.
func (p *Partition) Replicate(open func() Remote, leased func() bool) (own Log) {
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.inFlight.mu.Lock()
	defer p.inFlight.mu.Unlock()
	p.watchers.mu.Lock()
	defer p.watchers.mu.Unlock()
	next := *p.route.Load()
	if next.remote == nil {
		own = next.log
		next.remote = open()
		next.handing = true // until Attach
		next.remote.Bind(p)
		next.remote.Follow(len(p.watchers.list) > 0)
		p.inFlight.replica = p.soleReplica(own)
	}
	next.leased = leased
	p.rerouteLocked(next)
	return own
}

// TakeOver makes l the log of a partition whose only replica was at a broker that is gone. Its readers continue there.
func (p *Partition) TakeOver(l Log) {
	_ = p.route.Load().remote.Close(context.Background()) // it returns no error
	p.derived.reset(l)
	p.inFlight.mu.Lock()
	p.watchers.mu.Lock()
	p.rerouteLocked(route{role: roleLeading, log: l, began: time.Now(), opened: l.End()})
	p.watchers.mu.Unlock()
	p.rules.raiseHighWatermark(l, l.End())
	p.inFlight.mu.Unlock()
	p.watchers.wake()
}

// NoLeader is the Broker of a Leader if there is none.
const NoLeader int32 = -1

// Leader is the leader of a replicated partition according to the metadata.
type Leader struct {
	Broker int32
	Epoch  record.Epoch
	Here   bool // it is this broker
	// Grace is how long the former leader may take to answer the requests that it has.
	Grace time.Duration
}

// SetLeader sends later requests to a leader. This broker itself leads as soon as its Replica does.
func (p *Partition) SetLeader(l Leader) {
	if l.Here {
		l.Broker = NoLeader
	}
	p.route.Load().remote.SetLeader(l)
	p.inFlight.mu.Lock()
	next := *p.route.Load()
	succeeded := next.role == roleLeading && l.Broker != NoLeader
	next.epoch = l.Epoch
	switch {
	case !l.Here:
		next.role = roleForwarding
	case next.role == roleForwarding:
		next.role = roleElected
	}
	p.rerouteLocked(next)
	p.inFlight.mu.Unlock()
	if succeeded { // the new leader may have reported already
		p.Moved(next.remote.End())
	}
	p.queue.refuseFenced()
	p.watchers.wake()
}

// CheckLeader notes and reports whether a replicated partition has a usable leader, and ends the waits for one that are
// too long. Call it when that may have changed, and several times a second while there is none.
func (p *Partition) CheckLeader(now time.Time) (usable bool) {
	usable = p.HasLeader()
	if usable {
		p.route.outage.Store(nil)
	} else if p.route.outage.Load() == nil {
		p.route.outage.Store(new(now))
		p.watchers.wake() // a follower sends its Kafka clients back
	}
	p.inFlight.changed.Broadcast()
	return usable
}

// AwaitLeading returns nil when this broker leads the partition. It waits if the broker is about to, or does not know
// the epoch yet that another broker has seen.
func (p *Partition) AwaitLeading(ctx context.Context, epoch record.Epoch) *errcode.Error {
	for begin := time.Now(); ; {
		switch r := p.route.Load(); {
		case r.role == roleLeading && r.epoch >= epoch:
			return nil
		case r.role == roleForwarding && r.epoch >= epoch:
			return notLeader(p.Address())
		case !p.route.awaitRetry(ctx, r, begin):
			return errcode.New(errcode.StorageUnavailable, "the leader of "+p.Address()+" is not ready", "nothing was written; try again")
		}
	}
}

// LeadsIn reports whether AwaitLeading would return nil at once.
func (p *Partition) LeadsIn(epoch record.Epoch) bool {
	r := p.route.Load()
	return r.role == roleLeading && r.epoch >= epoch
}
