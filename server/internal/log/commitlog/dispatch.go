package commitlog

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Fenced is a Completion whose records are never forwarded. They are written only if this broker has led the partition
// without interruption since the epoch. Otherwise the error wraps ErrNotLeader, as it does for all later records with
// this epoch. So the sender can repeat them at the next leader in their order.
type Fenced interface {
	Completion
	LeaderEpoch() record.Epoch
}

// fence is the epoch of a Fenced completion. The zero value is that of other completions.
type fence struct {
	epoch record.Epoch
	isSet bool
}

func fenceOf(c Completion) fence {
	if f, ok := c.(Fenced); ok {
		return fence{f.LeaderEpoch(), true}
	}
	return fence{}
}

func (f fence) holds(r *route) bool { return !f.isSet || r.role == roleLeading && r.since <= f.epoch }

// dispatch writes or forwards g, which may be nil. Write groups that a former leader has returned go first.
func (p *Partition) dispatch(g *writeGroup) {
	f := &p.inFlight
	f.mu.Lock()
	defer f.mu.Unlock()
	if g != nil {
		f.groups = append(f.groups, g)
	}
	for g = f.firstLocked(groupWaiting); g != nil; g = f.firstLocked(groupWaiting) {
		r := p.route.Load()
		ready, err := f.admitLocked(g, r)
		if refused := g.removeRefused(p.Address(), r, ready); len(refused) > 0 {
			f.mu.Unlock()
			refused.complete()
			f.mu.Lock()
			continue
		}
		switch {
		case err != nil || len(g.waiters) == 0:
			g.resolveLocked(Outcome{Err: err})
			f.completeLocked()
		case !ready:
			f.changed.Wait()
		case r.role == roleLeading:
			g.state = groupWriting
			f.mu.Unlock()
			p.write(g, r.log)
			f.mu.Lock()
		default:
			g.state = groupForwarded
			g.epoch = r.epoch
			f.mu.Unlock()
			p.forwarder.forward(g, r)
			f.mu.Lock()
		}
	}
}

// admitLocked reports whether the oldest waiting write group can be written or forwarded now, or returns why it is
// refused.
func (f *inFlight) admitLocked(g *writeGroup, r *route) (ready bool, _ *errcode.Error) {
	if !r.isReplicated() {
		return f.mayContinueLocked(g, r), nil
	}
	now := time.Now()
	why := r.whyNoLeader()
	if why == nil && r.epoch < g.epoch {
		why = errChanging
	}
	if why != nil {
		if g.blocked.IsZero() {
			g.blocked = now
		}
		if f.closed == nil && now.After(f.route.leaderDeadline(g.blocked)) {
			return false, errcode.Wrap(errcode.StorageUnavailable, why, fmt.Sprintf("%s is offline: %v", f.cfg.address, why), "nothing was written; try again")
		}
		return false, f.closed
	}
	if r.role == roleLeading {
		f.replica.wakeLocked()
		if err := f.replica.machine.CanPublish(now, g.acks()); err != nil {
			return false, appendError(f.cfg, f.route.Load(), err)
		}
	}
	return f.mayContinueLocked(g, r), nil
}

// mayContinueLocked reports whether the other write groups let g continue. Write groups for an earlier leader must have
// their outcome first, because it may return them. A chained request is forwarded only after the earlier ones have
// succeeded.
func (f *inFlight) mayContinueLocked(g *writeGroup, r *route) bool {
	open := 0
	later := false
	for _, other := range f.groups {
		later = later || other == g
		switch other.state {
		case groupAwaitingCommit:
			open++
			if r.role != roleLeading {
				return false
			}
		case groupReturning:
			return false
		case groupForwarded:
			open++
			if later || other.epoch != r.epoch || r.role == roleLeading || g.sharesChain(other) {
				return false
			}
		}
	}
	return open < inFlightMax || g.leaderOnly && open < 2*inFlightMax // acks=1 goes on while replicas are away
}

// refusal is a request that was removed from its write group, and the reason.
type refusal struct {
	waiter
	err *errcode.Error
}

type refusals []refusal

func (all refusals) complete() {
	for _, r := range all {
		r.completion.Resolved(Outcome{N: int(r.n), Err: r.err})
	}
}

// removeRefused removes the requests from g whose chain is broken or whose fence does not hold. If begin is true, the
// others may be written from now on.
func (g *writeGroup) removeRefused(address string, r *route, begin bool) (refused refusals) {
	g.removeRequests(func(w *waiter, _ []byte) bool {
		switch {
		case !w.fence.holds(r):
			refused = append(refused, refusal{*w, notLeader(address)})
		case !w.link.Holds() || begin && !w.link.begin():
			refused = append(refused, refusal{*w, Broken(address)})
		default:
			return false
		}
		return true
	})
	return refused
}
