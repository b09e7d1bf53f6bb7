package commitlog

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// role is what this broker does with the requests for a partition.
type role uint8

const (
	roleForwarding role = iota // another broker leads, or none
	roleElected                // the metadata name this broker, but its replica does not lead
	roleLeading
)

// route says where requests go. It is immutable, and is replaced with inFlight.mu held.
type route struct {
	role    role
	log     Log           // of this broker while it leads, and otherwise remote
	remote  Remote        // nil: the only replica is here
	leased  func() bool   // see Replicate; nil: there is only one replica
	epoch   record.Epoch  // the newest known one; 0 with a single replica
	changed chan struct{} // closed when the route is replaced

	// Only for a leader.
	driver  Driver        // nil: there is only one replica
	since   record.Epoch  // the first epoch of the leadership
	began   time.Time     // when it served readers first; zero: it has not yet
	opened  record.Offset // the high watermark at that time
	handing bool          // it is handing over, and writes nothing
}

func (r *route) isReplicated() bool { return r.leased != nil }

var (
	errChanging    = errors.New("its leader is changing")
	errUnconfirmed = errors.New("too few replicas have confirmed the log of its new leader")
)

// whyNoLeader returns why no leader can get publishes now, or nil.
func (r *route) whyNoLeader() error {
	switch {
	case r.role != roleLeading:
		return r.remote.Away()
	case r.handing:
		return errChanging
	}
	return nil
}

// whyUnreadable returns why no leader can answer readers now, or nil.
func (r *route) whyUnreadable() error {
	if r.role == roleLeading && r.began.IsZero() {
		return errUnconfirmed
	}
	return r.whyNoLeader()
}

// router has the present route of a partition, and lets requests wait for the next one. It is safe for concurrent use.
type router struct {
	cfg      *config
	closedBy func() *errcode.Error

	current atomic.Pointer[route]
	outage  atomic.Pointer[time.Time] // since when there is no usable leader; nil: there is one
}

// Load returns the present route.
func (rt *router) Load() *route { return rt.current.Load() }

func (rt *router) isRemote() bool { return rt.Load().role != roleLeading }

// opened returns the end of the log when its leader began to serve it.
func (rt *router) opened() record.Offset {
	r := rt.Load()
	if r.role != roleLeading {
		end, _ := r.remote.Opened()
		return end
	}
	return r.opened
}

// leaderDeadline returns until when a request waits for a leader. A failover then only delays it. The wait ends before
// the publish timeout, so that the outcome is certain. After an outage of that length, requests fail at once.
func (rt *router) leaderDeadline(begin time.Time) time.Time {
	if since := rt.outage.Load(); since != nil && since.Before(begin) {
		begin = *since
	}
	return begin.Add(rt.cfg.PublishTimeout * 9 / 10)
}

// leaderPause is the pause before a request is repeated on the same route.
const leaderPause = 50 * time.Millisecond

// awaitRetry pauses before the next attempt of a request that began at a time. It returns false if there is to be none.
func (rt *router) awaitRetry(ctx context.Context, r *route, begin time.Time) bool {
	if time.Now().After(rt.leaderDeadline(begin)) || rt.closedBy() != nil {
		return false
	}
	select {
	case <-r.changed:
	case <-time.After(leaderPause):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// confirmTime limits how long the writer waits until it may refuse a request.
const confirmTime = 2 * time.Second

// isCertainLeader reports whether no other leader has committed records before the call. A refusal that depends on the
// end of the log needs that, because it does not wait for followers as a record does.
func (rt *router) isCertainLeader() bool {
	ctx, cancel := context.WithTimeout(context.Background(), confirmTime)
	defer cancel()
	for begin := time.Now(); ; {
		switch r := rt.Load(); {
		case r.role != roleLeading:
			return false
		case r.driver == nil || r.driver.Confirm(ctx) == nil:
			return true
		case !rt.awaitRetry(ctx, r, begin):
			return false
		}
	}
}

func isLeaderGone(err error) bool {
	return errors.Is(err, ErrAway) || errors.Is(err, ErrCut) || errors.Is(err, ErrNotLeader)
}

// resignWait is how long a reader waits for a leader with a damaged log to resign.
const resignWait = 5 * time.Second

// readFailed returns the error for a failed read. Readers skip damage, so they get it only if no other replica takes
// over.
func (rt *router) readFailed(ctx context.Context, r *route, err error) error {
	damage, ok := errors.AsType[*logio.CorruptError](err)
	if !ok || r.role != roleLeading || r.driver == nil || !r.driver.Damaged(damage) {
		return err
	}
	for late := time.After(resignWait); r.role == roleLeading; r = rt.Load() {
		select {
		case <-r.changed:
		case <-late:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return logio.ErrMoved
}
