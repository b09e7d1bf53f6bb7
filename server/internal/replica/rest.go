package replica

import (
	"errors"
	"time"
)

// Rest asks whether the replica can do without Tick and Lease until its next other event. Step returns ErrBusy if not.
//
// A leader's caller must hold a request of each in-sync follower, and end the rest when one of their connections ends.
// Until then these followers do not lag. The first event after a rest must be a Lease.
type Rest struct{}

// ErrBusy is the answer to Rest while the replica has work.
var ErrBusy = errors.New("the replica needs ticks")

func (Rest) apply(r *Replica, now time.Time) error {
	switch {
	case r.change.inSync != nil || r.change.refused:
		return ErrBusy
	case r.role == follower && r.following.fetching:
	case r.role != leader || r.log.highWatermark < r.log.next || len(r.Lagging(now)) > 0:
		return ErrBusy
	}
	r.resting = true
	for _, one := range r.assignment.InSync {
		if p := r.leading.followers[one.Broker]; p != nil {
			p.resting = true
		}
	}
	return nil
}

// Rests reports whether the last event was a successful Rest.
func (r *Replica) Rests() bool { return r.resting }

// endRest lets time count again.
func (r *Replica) endRest(now time.Time) {
	r.resting = false
	for _, p := range r.leading.followers {
		if p.resting {
			p.resting, p.caughtUp = false, now
		}
	}
}
