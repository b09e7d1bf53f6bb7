package commitlog

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// inFlightMax is the number of written or forwarded write groups whose outcome may be open. The writer waits when there
// are as many, and then publishers wait for the writer.
const inFlightMax = 8

// duplicatesMax is the number of duplicates that may wait for their originals. Further ones time out at once.
const duplicatesMax = 1 << 16

// groupState is the progress of a write group that the writer has taken from the queue.
type groupState uint8

const (
	groupWaiting        groupState = iota // for room or for a leader; nothing is written
	groupWriting                          // to the log of this broker
	groupAbandoned                        // the same, but the leadership has ended
	groupAwaitingCommit                   // waits for the high watermark
	groupForwarded                        // waits for the leader's answer
	groupReturning                        // the leader has refused it; its requests are being changed
	groupResolved                         // the outcome is known
)

// flight is the part of a write group that inFlight.mu guards.
type flight struct {
	state      groupState
	base, next record.Offset // its records, when they are written
	outcome    Outcome
	epoch      record.Epoch // in which it was forwarded, or the lowest in which it may be sent again
	blocked    time.Time    // since when it waits for a leader
}

// inFlight holds the write groups between the queue and their completion.
type inFlight struct {
	cfg       *config
	route     *router
	watermark *watermark
	queue     *writeQueue // gets completed write groups back

	mu         sync.Mutex
	groups     []*writeGroup  // in the order of the queue
	duplicates []duplicate    // whose originals were above the high watermark
	due        []duplicate    // with a known outcome
	replica    *Replica       // nil: there is no open replica here, or the only one has not been written yet
	answered   record.Offset  // end of the records that were acknowledged with acks=1 in this leadership
	closed     *errcode.Error // why write groups do not wait for a leader any more, or nil
	completing bool           // a goroutine reports outcomes
	changed    *sync.Cond     // signalled when a waiting write group may be able to continue
}

// wait returns when every write group has its outcome, or one is to be sent again.
func (f *inFlight) wait() (empty bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for (len(f.groups) > 0 || f.completing) && f.firstLocked(groupWaiting) == nil {
		f.changed.Wait()
	}
	return len(f.groups) == 0
}

// close makes the write groups that wait for a leader fail.
func (f *inFlight) close(reason *errcode.Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = reason
	f.changed.Broadcast()
}

// firstLocked returns the oldest write group with a state, or nil.
func (f *inFlight) firstLocked(s groupState) *writeGroup {
	for _, g := range f.groups {
		if g.state == s {
			return g
		}
	}
	return nil
}

// resolve sets the outcome of a write group, and completes it.
func (f *inFlight) resolve(g *writeGroup, o Outcome) {
	f.mu.Lock()
	defer f.mu.Unlock()
	g.resolveLocked(o)
	f.completeLocked()
}

// resolveLocked sets the outcome. A failure breaks the write group's chains before the writer takes the next write group.
func (g *writeGroup) resolveLocked(o Outcome) {
	g.outcome = o
	g.state = groupResolved
	if o.Err != nil {
		for i := range g.waiters {
			g.waiters[i].link.Break()
		}
	}
}

// answerLocked resolves the write groups and the duplicates that an answer of the state machine covers.
func (f *inFlight) answerLocked(l Log, a replica.Answer) {
	for _, g := range f.groups {
		if g.state == groupAwaitingCommit && g.next <= a.Next && (g.leaderOnly || a.Acks == replica.AcksAll) {
			g.resolveLocked(Outcome{Base: g.base, Durability: f.durability(l, g.next)})
			if g.leaderOnly {
				f.answered = g.next
			}
		}
	}
	if a.Acks != replica.AcksAll {
		return
	}
	f.duplicates = slices.DeleteFunc(f.duplicates, func(d duplicate) bool {
		if d.next() > a.Next {
			return false
		}
		d.Durability = f.durability(l, d.next())
		f.due = append(f.due, d)
		return true
	})
}

// abandonLocked resolves everything that waits for the high watermark, because the leadership has ended.
func (f *inFlight) abandonLocked() {
	for _, g := range f.groups {
		switch g.state {
		case groupAwaitingCommit:
			g.resolveLocked(Outcome{Err: unconfirmed(f.cfg.address)})
		case groupWriting:
			g.state = groupAbandoned
		}
	}
	for _, d := range f.duplicates {
		d.Err = unconfirmed(f.cfg.address)
		f.due = append(f.due, d)
	}
	f.duplicates = nil
	f.answered = 0
}

// duplicate is a request that is not written, because the log has its records.
type duplicate struct {
	completion Completion
	Outcome    // with the offsets of the original
}

func (d *duplicate) next() record.Offset { return d.Base + record.Offset(d.N) }

// awaitOriginal completes a duplicate that was removed from g when the high watermark has passed its original. The
// original is in the log. Only the writer may call it, while it writes g.
func (f *inFlight) awaitOriginal(g *writeGroup, l Log, d duplicate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case g.state == groupAbandoned:
		d.Err = unconfirmed(f.cfg.address)
	case d.next() <= f.committedLocked():
		d.Durability = f.durability(l, d.next())
	case len(f.duplicates) >= duplicatesMax:
		d.Err = errcode.New(errcode.Timeout, "the replicas of "+f.cfg.address+" have not confirmed the original of the record yet", "send it again later")
	default:
		f.duplicates = append(f.duplicates, d)
		return
	}
	f.due = append(f.due, d)
	f.completeLocked()
}

// committedLocked returns the end of the committed records in this broker's log. The high watermark of the partition
// can already be that of the next leader, which has other records.
func (f *inFlight) committedLocked() record.Offset {
	if r := f.replica; r != nil && r.driver != nil {
		return r.machine.HighWatermark()
	}
	return f.watermark.load()
}

// completeLocked reports the known outcomes. One goroutine does this at a time, without the lock. A refusal, or a write
// group with acks=1, does not wait for earlier write groups, because those can wait as long as replicas are away.
func (f *inFlight) completeLocked() {
	if f.completing {
		return // that goroutine continues with these write groups
	}
	f.completing = true
	for {
		if g := f.firstLocked(groupResolved); g != nil {
			i := slices.Index(f.groups, g)
			f.groups = slices.Delete(f.groups, i, i+1)
			f.mu.Unlock()
			f.complete(g, g.outcome)
		} else if due := f.due; len(due) > 0 {
			f.due = nil
			f.mu.Unlock()
			for _, d := range due {
				d.completion.Resolved(d.Outcome)
			}
		} else {
			break
		}
		f.mu.Lock()
	}
	f.completing = false
	f.changed.Broadcast()
}

// complete reports the outcome of g, which is not used any more.
func (f *inFlight) complete(g *writeGroup, o Outcome) {
	defer f.queue.reuse(g)
	if g.each != nil && o.Err == nil {
		g.completeEach()
		return
	}
	if b := g.firstBatch(); o.Err == nil && b != nil && b.AppendTime() {
		o.AppendTime = b.MaxTimestamp()
	}
	g.complete(o)
	for _, d := range g.duplicates {
		d.Durability = o.Durability
		d.Err = cmp.Or(o.Err, d.Err)
		d.completion.Resolved(d.Outcome)
	}
}

// canCommit returns why the leader could not commit a record now, or nil.
func (f *inFlight) canCommit() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replica == nil || f.replica.driver == nil {
		return nil
	}
	f.replica.wakeLocked()
	switch err := f.replica.machine.CanPublish(time.Now(), replica.AcksAll); {
	case errors.Is(err, replica.ErrNotLeader), errors.Is(err, replica.ErrClosed):
		return ErrNotLeader
	case err != nil:
		return appendError(f.cfg, f.route.Load(), err)
	}
	return nil
}

// durability returns the word for all records below end: the store's word if they are synced, and otherwise "page". It
// asks the log and not the setting, which may have changed.
func (f *inFlight) durability(l Log, end record.Offset) string {
	if word := f.cfg.durability(); l.Durable() >= end || word != durableDisk {
		return word
	}
	return durablePage
}
