package replica

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// following is the state of a follower.
type following struct {
	request       Fetch // the last one
	fetching      bool  // the answer is pending
	truncating    bool
	isAccepted    bool          // the leader has continued the log in this epoch, so the log is a part of its own
	highWatermark record.Offset // of the leader
}

// fetchNext requests the next records when all received ones are synced, because the request acknowledges them.
func (r *Replica) fetchNext() {
	f := &r.following
	if r.role != follower || !r.epochStored || f.fetching || f.truncating || r.log.written < r.log.next {
		return
	}
	if r.log.synced < r.log.next && r.follows(ruleSyncedFollower) {
		return
	}
	if !slices.Contains(r.assignment.Replicas, r.me.Broker) && r.follows(ruleRemoved) {
		return // a late request would count for the empty log with which this broker may be added again
	}
	f.request = Fetch{Leader: r.assignment.Leader, Epoch: r.epoch, Offset: r.log.next, LastEpoch: r.log.epochs.last()}
	f.fetching = true
	r.emit(f.request)
}

// answered reports whether a request is the pending one, and notes that it is not any more.
func (r *Replica) answered(request Fetch) bool {
	if r.role != follower || !r.following.fetching || request != r.following.request {
		return false
	}
	r.following.fetching = false
	return true
}

// Agreed returns the offset below which a follower is known to have the log of the leader of Epoch. It is 0 for other
// roles. It is also 0 outside the in-sync set, where a replica may have missed a trim or an unclean election.
func (r *Replica) Agreed() record.Offset {
	switch {
	case r.role != follower || r.following.truncating || !slices.Contains(r.assignment.InSync, r.me):
		return 0
	case r.following.isAccepted:
		return r.log.written
	}
	return r.log.highWatermark // the leader of an idle partition does not answer
}

// Run is a sequence of records with one leader epoch. It ends at the offset Next.
type Run struct {
	Epoch record.Epoch
	Next  record.Offset
}

// Received reports the leader's records. The caller has checked the checksums and that there are no gaps, and keeps the
// records for the Append that follows.
type Received struct {
	Fetch         // the request
	First         record.Offset
	Runs          []Run
	HighWatermark record.Offset
}

func (e Received) apply(r *Replica, now time.Time) error {
	if !r.answered(e.Fetch) {
		return nil
	}
	last, next := e.LastEpoch, e.Offset
	for _, run := range e.Runs {
		if e.First != e.Offset || run.Epoch < last || run.Epoch > r.epoch || run.Next <= next {
			return ErrBadAnswer // the next Tick repeats the request
		}
		last, next = run.Epoch, run.Next
	}
	for _, run := range e.Runs {
		r.append(run.Epoch, run.Next)
	}
	r.following.isAccepted = true
	r.following.highWatermark = max(r.following.highWatermark, e.HighWatermark)
	r.advance(now)
	r.fetchNext()
	return nil
}

// Diverged reports that the leader's log ends an epoch earlier than the follower's. If the leader lacks committed records, Step
// returns ErrCommittedLost, and the log must be opened again. Only an unclean election permits the loss.
type Diverged struct {
	Fetch // the request
	// Last is the largest epoch in the leader's log that is not above Fetch.LastEpoch, and End is where it ends.
	Last record.Epoch
	End  record.Offset
}

func (e Diverged) apply(r *Replica, _ time.Time) error {
	if !r.answered(e.Fetch) {
		return nil
	}
	_, end := r.log.epochs.end(e.Last, r.log.next)
	to := min(end, e.End)
	if to >= r.log.next {
		return ErrBadAnswer
	}
	if unclean := r.assignment.Unclean; to < r.log.highWatermark && (unclean == 0 || unclean <= e.LastEpoch) {
		r.role = closed
		return ErrCommittedLost
	}
	r.log.highWatermark = min(r.log.highWatermark, to)
	r.log.start = min(r.log.start, to)
	r.truncate(to)
	return nil
}

func (r *Replica) truncate(to record.Offset) {
	if to < r.log.next {
		r.log.truncate(to)
		r.following.truncating = true
		r.emit(Truncate{to})
	}
}

// OutOfRange reports that the leader has deleted the requested records. The follower starts again with an empty log.
type OutOfRange struct {
	Fetch // the request
	Start record.Offset
}

func (e OutOfRange) apply(r *Replica, _ time.Time) error {
	if !r.answered(e.Fetch) {
		return nil
	}
	if e.Start <= r.log.next {
		return ErrBadAnswer
	}
	r.log = emptyLog(e.Start)
	r.following.truncating = true
	r.emit(Restart{e.Start})
	return nil
}

// Truncated reports that a Truncate or Restart is durable.
type Truncated struct{}

func (Truncated) apply(r *Replica, _ time.Time) error {
	r.following.truncating = false
	r.fetchNext()
	return nil
}

// FetchFailed reports that the leader has refused a request or did not answer it. The next Tick repeats it.
type FetchFailed struct{ Fetch }

func (e FetchFailed) apply(r *Replica, _ time.Time) error {
	r.answered(e.Fetch)
	return nil
}
