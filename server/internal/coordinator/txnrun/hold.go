package txnrun

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// HoldTime limits how long a backup can delay the commits of transactions.
const HoldTime = 10 * time.Second

// hold is a period in which no transaction is committed, so that a backup can find a cut that splits none. The deletion
// of finished jobs waits for it too.
type hold struct {
	id       uint64
	until    time.Time
	released chan struct{}
}

var (
	errHeld     = errcode.New(errcode.TransactionBusy, "a backup is delaying the commits of transactions", "try again")
	errHoldLost = errcode.New(errcode.TransactionBusy, "transactions may have been committed while the backup read the ends of the logs", "try again")
)

// Hold delays new commits until Release, or for HoldTime. It returns when the earlier commits have reached all their
// participants. Transactions can still begin, write and abort.
func (r *Runner) Hold(ctx context.Context, id uint64) *errcode.Error {
	ending, ok := r.beginHold(id)
	if !ok {
		return errHeld
	}
	for _, ended := range ending {
		if !r.awaitMarkers(ctx, ended, HoldTime) {
			return txn.ErrBusy
		}
	}
	return nil
}

func (r *Runner) beginHold(id uint64) (ending []<-chan struct{}, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.holdLocked() != nil {
		return nil, false
	}
	r.hold = &hold{id: id, until: time.Now().Add(HoldTime), released: make(chan struct{})}
	for t := range r.active {
		r.activateLocked(t)
		if t.ended != nil && t.state.Last.Marker.Commit {
			ending = append(ending, t.ended)
		}
	}
	return ending, true
}

// Release ends a hold. It returns nil only if no transaction was committed since Hold.
func (r *Runner) Release(ctx context.Context, id uint64) *errcode.Error {
	if !r.endHold(id) {
		return errHoldLost
	}
	return r.confirm(ctx, nil)
}

func (r *Runner) endHold(id uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.holdLocked()
	if h == nil || h.id != id {
		return false
	}
	close(h.released)
	r.hold = nil
	return true
}

// holdLocked returns the present hold, or nil.
func (r *Runner) holdLocked() *hold {
	if r.hold != nil && !time.Now().Before(r.hold.until) {
		r.hold = nil
	}
	return r.hold
}

// AwaitUnheld waits for the end of the present hold, if there is one. It reports whether the request and the term still last.
func (r *Runner) AwaitUnheld(ctx context.Context) bool {
	r.mu.Lock()
	h := r.holdLocked()
	r.mu.Unlock()
	return h == nil || r.awaitRelease(ctx, h)
}

// awaitRelease reports whether a hold has ended before the request and the term.
func (r *Runner) awaitRelease(ctx context.Context, h *hold) bool {
	r.awaitMarkers(ctx, h.released, time.Until(h.until))
	return ctx.Err() == nil && r.log.Context().Err() == nil
}
