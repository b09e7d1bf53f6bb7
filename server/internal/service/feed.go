package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
	"github.com/trunkline-mq/trunkline/server/internal/service/waitlist"
)

// Feed is a front end's receiver for the records of one topic.
type Feed interface {
	// Deliver sends the committed records of one partition, and returns false if the subscription has ended. It passes an
	// error of the cursor to Subscription.Skip.
	Deliver(cur *handle.Cursor) bool
	// Stop makes Deliver return false before it reads another record. Another goroutine calls it.
	Stop()
	// Close is called once, when no more records follow.
	Close()
}

// feed delivers one topic to a subscription. When it has delivered all records, it waits in the service's waitlist and
// uses no goroutine.
type feed struct {
	of    *Subscription
	to    Feed
	topic *broker.Topic
	done  chan struct{} // closed when the feed has ended

	revoked chan struct{} // closed when the client may not consume the topic
	granted bool          // the client has got the permission while it was subscribed

	cursor *topiccursor.Cursor // used by the feed's goroutine; nil until the start position is resolved
	fault  *errcode.Error      // why Open has not resolved it
	bytes  int                 // memory counted against the budget until the feed ends
}

func (s *Subscription) newFeed(t *broker.Topic) *feed {
	return &feed{of: s, to: s.to.NewFeed(t.Meta.ID), topic: t, done: make(chan struct{}), revoked: make(chan struct{})}
}

// find resolves the start position in a topic. fallback stands for a missing position.
func (s *Subscription) find(ctx context.Context, t *broker.Topic, fallback address.PositionKind, nowMS int64) (*topiccursor.Cursor, *errcode.Error) {
	start := topiccursor.Start{Address: &s.ask.From, Default: fallback, NowMS: nowMS}
	if s.readsSubjects(t) {
		start.Filter = source{t, s.name, s.client.svc.opt.Subjects}.filter
	}
	if s.assigned != nil {
		start.Offsets = s.assigned.Starts
	}
	return topiccursor.Find(ctx, t, start)
}

// start runs f in the background. If previous is not nil, f waits until previous has ended. That is the feed of a
// deleted topic with the same name, or one that was revoked, whose cursor f continues.
func (s *Subscription) start(f, previous *feed) {
	started := s.Go(func(ctx context.Context) {
		waits := false
		defer func() {
			if !waits {
				f.end()
			}
		}()
		if previous != nil {
			select {
			case <-previous.done:
			case <-s.stop:
			}
			if isClosed(s.stop) { // previous may have ended without a cursor, and f would then repeat records
				return
			}
			if f.granted {
				f.cursor = previous.cursor
			}
		}
		waits = s.run(ctx, f)
	})
	if !started {
		f.end()
	}
}

// Resume implements waitlist.Reader.
func (f *feed) Resume() { f.of.start(f, nil) }

// wake resumes the feed if it is on the waitlist.
func (f *feed) wake() {
	if f.of.client.svc.waitlist.Remove(f.topic.Meta.ID, f) {
		f.Resume()
	}
}

func (f *feed) end() {
	f.of.count(-f.bytes)
	f.to.Close()
	close(f.done)
}

// run delivers a topic until the topic or the subscription ends. It returns true if the feed is on the waitlist now. A
// feed without a start position begins at the address's position, or else at the first record. After a new
// permission it begins at the end instead.
func (s *Subscription) run(ctx context.Context, f *feed) (waits bool) {
	if f.cursor == nil {
		var err *errcode.Error
		fallback := address.Earliest
		if f.granted {
			fallback = address.Latest
		}
		f.cursor, err = s.find(ctx, f.topic, fallback, time.Now().UnixMilli())
		if err != nil {
			s.to.Refuse(err)
			return false
		}
	}
	if fault := f.cursor.TakeFault(); fault != nil {
		s.to.Report(fault)
	}
	end := s.follow(ctx, f)
	if end == feedGone && !s.dialect.Library {
		s.to.Report(errcode.New(errcode.TopicDeleted, fmt.Sprintf("topic %s was deleted", f.topic.Meta.Name), "the subscription waits for it to come back"))
	}
	return end == feedWaits
}

// feedEnd is the reason for which follow has returned.
type feedEnd uint8

const (
	feedOver  feedEnd = iota // the subscription has ended
	feedGone                 // the topic was deleted
	feedWaits                // all records are delivered, and the feed is on the waitlist
)

// enqueue adds a feed without new records to the waitlist. If waits is true, the caller must not use the feed again,
// because it may already be running. If missed is true, records may have arrived, or the topic may have changed, before
// the feed was registered. Then the caller must check again.
func (s *Subscription) enqueue(ctx context.Context, f *feed) (waits, missed bool) {
	r := f.cursor
	if r.HasOffline() || !r.All() || r.Behind() {
		return false, false
	}
	r.Unwatch()
	t := r.Topic()
	at := waitlist.Topic{ID: t.Meta.ID, Partitions: r.Partitions(), Altered: t.Altered(), Gone: t.Gone()}
	waits = s.client.svc.waitlist.Add(at, f, func() bool {
		return r.Behind() || isClosed(at.Altered) || isClosed(at.Gone) || isClosed(s.stop) || isClosed(s.draining) || isClosed(f.revoked) || ctx.Err() != nil
	})
	if !waits {
		r.Watch()
	}
	return waits, !waits
}

// idleTime is how long a feed keeps its goroutine after the last new records.
const idleTime = time.Second

// follow delivers records until the topic or the subscription ends or all records are delivered. Partitions that cannot
// be read are retried. Partitions that are added to the topic are read from their first record.
func (s *Subscription) follow(ctx context.Context, f *feed) feedEnd {
	r := f.cursor
	r.Watch()
	end := s.followWatched(ctx, f)
	if end != feedWaits {
		r.Unwatch()
	}
	return end
}

func (s *Subscription) followWatched(ctx context.Context, f *feed) feedEnd {
	r := f.cursor
	idle := time.NewTimer(0) // a feed without new records is added to the waitlist at once
	defer idle.Stop()
	if len(r.Cursors) > 1 && r.Behind() { // the waitlist would watch all partitions again for each record
		idle.Reset(idleTime)
	}
	again := (<-chan time.Time)(nil) // fires when unreadable partitions are to be retried; nil: no retry is due
	var coldAgain <-chan time.Time   // the same for records in the bucket
	for {
		last := isClosed(s.draining) // read before the high watermarks, so that all records published before the UNSUB are delivered
		if again == nil && r.HasOffline() {
			r.RetryOffline(ctx, s.to.Report)
			if r.HasOffline() {
				again = time.After(offlinePause)
			}
		}
		for i := range r.Cursors {
			if cur := &r.Cursors[i]; cur.IsBehind() && !f.to.Deliver(handle.OfCursor(cur)) {
				return feedOver
			}
		}
		if last {
			return feedOver
		}
		if coldAgain == nil && r.IsTiered() && r.Behind() {
			coldAgain = time.After(tier.TurnTime)
		}
		for looked := false; !looked; {
			looked = true
			select {
			case <-r.Wake():
				idle.Reset(idleTime)
			case <-idle.C:
				var waits bool
				waits, looked = s.enqueue(ctx, f)
				if waits {
					return feedWaits
				}
			case <-s.draining:
			case <-coldAgain:
				coldAgain = nil
				idle.Reset(idleTime)
			case <-again:
				again = nil
			case <-r.Topic().Altered():
				if !f.fit() {
					return feedOver
				}
				r.Grow(s.to.Report)
				again = nil
			case <-r.Topic().Gone():
				return feedGone
			case <-f.revoked:
				return feedOver
			case <-s.stop:
				return feedOver
			case <-ctx.Done():
				return feedOver
			}
		}
	}
}

// offlinePause is the pause before an unreadable partition is retried, unless the topic changes. An attempt may have to
// scan the log.
const offlinePause = time.Second

// Skip reports a read error and moves the cursor past the unreadable data. It returns false if it cannot move it;
// the next call of Deliver then retries.
func (s *Subscription) Skip(ctx context.Context, failed *handle.Cursor, err error) bool {
	cur := (*cursor.Cursor)(failed)
	s.cold.turns.Note(err)
	if fault := cursor.ReadFailed(cur.Partition(), err); fault.Code != errcode.StorageUnavailable || s.cold.stalls.note(cur, err) {
		s.to.Report(fault)
	}
	var damage *logio.CorruptError
	var truncated *commitlog.TruncatedError
	switch start := cur.Partition().Log().Stats().LogStart; {
	case errors.As(err, &truncated): // the cursor has already moved back to the new end of the log
	case errors.As(err, &damage):
		cur.Skip(ctx)
	case errors.Is(err, storage.ErrOffsetOutOfRange) && start > cur.Offset(): // records were deleted in the meantime
		cur.Advance(start)
	default:
		return false
	}
	return true
}
