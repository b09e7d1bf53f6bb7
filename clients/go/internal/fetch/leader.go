package fetch

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
)

// leaderState is the state of the connection to a leader.
type leaderState uint8

const (
	connecting  leaderState = iota // the first attempt is in progress; the leader's partitions wait for it
	connected                      // partitions are fetched from their leader
	unreachable                    // the home requester fetches the leader's partitions, and other brokers forward its requests
)

// errIdle ends a connection that has no partitions to fetch.
var errIdle = errors.New("there is nothing to fetch")

// placeLocked applies the leaders and followers of a topic's partitions. It reports whether a partition has another
// requester now.
func (f *Fetcher) placeLocked(t *Topic) (moved bool) {
	for i, id := range t.Partitions {
		p := f.byKey[key{t.Name, id}]
		if p == nil {
			continue
		}
		isCurrent := p.leadership.Update(link.LeadershipAt(t.Leaders, t.Terms, i))
		if isCurrent && i < len(t.Followers) {
			p.choice.update(t.Followers[i], id, time.Now())
		}
		moved = f.routeLocked(p) || moved
		if p.leadership.IsReplicated() && f.suspect == nil {
			f.suspect = make(chan struct{}, 1)
			f.wg.Go(func() { link.Watch(f.stop, f.checkOverdue) })
			f.wg.Go(f.runVerifications)
		}
	}
	return moved
}

// routeLocked sets the requesters of a partition, and reports whether they have changed. The leader is not connected
// while a follower is read. Only goroutines of wg may call it.
func (f *Fetcher) routeLocked(p *partitionState) (moved bool) {
	leader, follower := p.leader, p.follower
	p.follower = f.leaderLocked(p.choice.broker)
	p.leader = nil
	if !p.readsFollowerLocked() {
		p.leader = f.leaderLocked(p.leadership.Leader)
	}
	if p.leader == leader && p.follower == follower {
		return false
	}
	p.retryAt = time.Time{}
	return true
}

// leaderLocked returns the requester for a broker, and starts it if there is none. It returns nil for the zero Broker.
// Only goroutines of wg may call it, because Close does not wait for goroutines that are started by others.
func (f *Fetcher) leaderLocked(b link.Broker) *requester {
	if b == (link.Broker{}) {
		return nil
	}
	for _, r := range f.leaders {
		if r.broker == b {
			return r
		}
	}
	r := newRequester(f)
	r.broker = b
	f.leaders = append(f.leaders, r)
	f.wg.Go(r.follow)
	return r
}

// servesLocked reports whether this requester fetches a partition.
func (r *requester) servesLocked(p *partitionState) bool { return r == r.requesterLocked(p) }

// requesterLocked returns the requester that fetches a partition.
func (f *Fetcher) requesterLocked(p *partitionState) *requester {
	if p.readsFollowerLocked() {
		return p.follower
	}
	if p.leader == nil || p.leader.state == unreachable {
		return f.home
	}
	return p.leader
}

// isNeeded reports whether there are partitions for this requester. The home requester is always needed if there is
// only one broker.
func (r *requester) isNeeded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r == r.home && !r.host.Clustered() || slices.ContainsFunc(r.partitions, r.servesLocked)
}

// awaitPartitions returns when the home requester is needed. Meanwhile it requests METADATA.
func (r *requester) awaitPartitions(ctx context.Context) error {
	for failures := 0; ; {
		err := r.refreshIfDue(ctx)
		switch {
		case ctx.Err() != nil:
			return fault.ErrClosed
		case err != nil && r.isFinal(err):
			return err
		case err != nil:
			failures++
			_ = r.link.Backoff.Wait(ctx, failures)
			continue
		case r.isNeeded():
			return nil
		}
		failures = 0
		t := time.NewTimer(r.opt.MetadataAge)
		select {
		case <-r.wake:
		case <-t.C:
		case <-ctx.Done():
		}
		t.Stop()
	}
}

// follow fetches from a leader or follower until no partition is read from it.
func (r *requester) follow() {
	ctx, cancel := link.Until(context.Background(), r.stop)
	defer cancel()
	defer time.AfterFunc(r.link.LeaderWait(), r.endWaiting).Stop()
	for failures := 1; !r.removeIfUnused(); failures++ {
		opened, err := r.link.DialBroker(ctx, purpose, r.broker, failures-1)
		if err == nil {
			start := time.Now()
			r.setState(connected)
			_, err = r.use(ctx, opened.Conn, opened.Parser)
			if errors.Is(err, errIdle) {
				failures = 0
				continue
			}
			if ctx.Err() != nil {
				return
			}
			r.link.ReportEnd(purpose, opened.Address, err)
			if r.link.Once {
				r.End(err)
				return
			}
			if time.Since(start) > r.link.Backoff.Max {
				failures = 1
			}
		}
		if ctx.Err() != nil {
			return
		}
		r.setState(unreachable)
		r.expireMetadata() // the broker may have another address now
		_ = r.link.Backoff.Wait(ctx, failures)
	}
}

// endWaiting lets the home requester fetch the leader's partitions, if the first attempt is still in progress.
func (r *requester) endWaiting() {
	r.mu.Lock()
	isWaiting := r.state == connecting
	if isWaiting {
		r.state = unreachable
	}
	r.mu.Unlock()
	if isWaiting {
		r.interrupt()
	}
}

// setState changes the state. While a broker is unreachable, the home requester fetches the partitions that it leads,
// and the leaders serve the partitions that it follows.
func (r *requester) setState(s leaderState) {
	r.mu.Lock()
	changed := r.state != s
	r.state = s
	for _, p := range r.partitions {
		if p.follower == r {
			changed = r.routeLocked(p) || changed
		}
	}
	r.mu.Unlock()
	if changed {
		r.interrupt()
	}
}

// removeIfUnused removes the requester if no partition is read from its broker.
func (r *requester) removeIfUnused() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.ContainsFunc(r.partitions, func(p *partitionState) bool { return p.leader == r || p.follower == r }) {
		return false
	}
	r.leaders = slices.DeleteFunc(r.leaders, func(other *requester) bool { return other == r })
	return true
}
