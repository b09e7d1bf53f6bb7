package conn

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/echo"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
	"github.com/trunkline-mq/trunkline/server/internal/service/waitlist"
)

// feed delivers one topic to a subscription. When it has delivered all records, it waits in the server's waitlist and
// uses no goroutine.
type feed struct {
	of    *subscription
	topic *broker.Topic
	done  chan struct{} // closed when the feed has ended

	own *echo.Reader // skips the records that this connection publishes; nil: no record is skipped

	cursor *topiccursor.Cursor // used by the feed's goroutine; nil until run has resolved the start position
}

// newFeed returns a feed of t. After CONNECT {"echo":false}, the feed skips the records that this connection publishes
// from now on.
func (s *subscription) newFeed(t *broker.Topic) *feed {
	f := &feed{of: s, topic: t, done: make(chan struct{})}
	if !s.f.opt.echo {
		f.own = s.conn.subs.echo.NewReader(t.Meta.ID)
	}
	return f
}

// start runs f in a goroutine of the connection. If previous is not nil, f waits until previous has ended. That is the
// feed of a deleted topic with the same name.
func (s *subscription) start(f, previous *feed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over {
		s.endFeed(f)
		return
	}
	s.conn.task(func() {
		waits := false
		defer func() {
			if !waits {
				s.endFeed(f)
			}
		}()
		if previous != nil {
			select {
			case <-previous.done:
			case <-s.stop:
				return
			}
		}
		waits = s.run(f)
	})
}

// readSubjects starts feeds of a new topic for the subscriptions that read some of its subjects from a position.
func (s *Server) readSubjects(t *broker.Topic) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		c.subs.mu.Lock()
		all := slices.Collect(maps.Values(c.subs.all))
		c.subs.mu.Unlock()
		for _, sub := range all {
			if sub.readsSubjects(t) {
				sub.addTopic(t)
			}
		}
	}
}

// Resume continues a feed that was waiting.
func (f *feed) Resume() { f.of.start(f, nil) }

// resume resumes a feed if it is on the waitlist.
func (s *subscription) resume(f *feed) {
	if s.conn.srv.waitlist.Remove(f.topic.Meta.ID, f) {
		f.Resume()
	}
}

// endFeed marks a feed as ended.
func (s *subscription) endFeed(f *feed) {
	f.own.Close()
	close(f.done)
}

// run delivers a topic until the topic or the subscription ends. It returns true if the feed is on the waitlist now. A
// feed without a start position begins at the address's position, or else at the first record.
func (s *subscription) run(f *feed) (waits bool) {
	topic := f.topic
	if f.cursor == nil {
		var err *errcode.Error
		if f.cursor, err = topiccursor.Find(s.conn.ctx, topic, s.begin(topic, address.Earliest, time.Now().UnixMilli())); err != nil {
			s.refuse(err)
			return false
		}
	}
	if fault := f.cursor.TakeFault(); fault != nil {
		s.reportAsync(fault)
	}
	end := s.follow(f)
	if end == feedGone && !s.f.opt.nats {
		s.reportAsync(errcode.New(errcode.TopicDeleted, fmt.Sprintf("topic %s was deleted", topic.Meta.Name), "the subscription waits for it to come back"))
	}
	return end == feedWaits
}

// begin describes what the subscription reads of a topic.
func (s *subscription) begin(t *broker.Topic, none address.PositionKind, nowMS int64) topiccursor.Start {
	start := topiccursor.Start{Address: &s.addr, Default: none, NowMS: nowMS}
	if s.readsSubjects(t) {
		start.Filter = s.conn.srv.admin.Recorded(t, s.name).Filter
	}
	return start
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
func (s *subscription) enqueue(f *feed) (waits, missed bool) {
	r := f.cursor
	if r.HasOffline() || !r.All() || r.Behind() {
		return false, false
	}
	r.Unwatch()
	t := r.Topic()
	at := waitlist.Topic{ID: t.Meta.ID, Partitions: r.Partitions(), Altered: t.Altered(), Gone: t.Gone()}
	waits = s.conn.srv.waitlist.Add(at, f, func() bool {
		return r.Behind() || isClosed(at.Altered) || isClosed(at.Gone) || isClosed(s.stop) || isClosed(s.draining) || isClosed(s.conn.stop)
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
func (s *subscription) follow(f *feed) feedEnd {
	r := f.cursor
	r.Watch()
	end := s.followWatched(f)
	if end != feedWaits {
		r.Unwatch()
	}
	return end
}

func (s *subscription) followWatched(f *feed) feedEnd {
	r := f.cursor
	idle := time.NewTimer(0) // a feed without new records is added to the waitlist at once
	defer idle.Stop()
	again := (<-chan time.Time)(nil) // fires when unreadable partitions are to be retried; nil: no retry is due
	for {
		last := isClosed(s.draining) // read before the high watermarks, so that all records published before the UNSUB are delivered
		if again == nil && r.HasOffline() {
			if r.RetryOffline(s.conn.ctx, s.reportAsync); r.HasOffline() {
				again = time.After(offlinePause)
			}
		}
		for i := range r.Cursors {
			if !s.deliverPartition(f, &r.Cursors[i]) {
				return feedOver
			}
		}
		if last {
			return feedOver
		}
		for looked := false; !looked; {
			looked = true
			select {
			case <-r.Wake():
				idle.Reset(idleTime)
			case <-idle.C:
				var waits bool
				if waits, looked = s.enqueue(f); waits {
					return feedWaits
				}
			case <-s.draining:
			case <-again:
				again = nil
			case <-r.Topic().Altered():
				r.Grow(s.reportAsync)
				again = nil
			case <-r.Topic().Gone():
				return feedGone
			case <-s.stop:
				return feedOver
			case <-s.conn.stop:
				return feedOver
			}
		}
	}
}

// offlinePause is the pause before an unreadable partition is retried, unless the topic changes. An attempt may have to
// scan the log.
const offlinePause = time.Second

// deliverPartition delivers the committed records of one partition. It reports damaged data and skips it. It returns
// false if the subscription has ended.
func (s *subscription) deliverPartition(f *feed, cur *cursor.Cursor) bool {
	end := cur.Partition().HighWatermark()
	var r record.Record
	for {
		if !s.conn.waitFeedRoom(s.stop, cur, &r) {
			return false
		}
		off, ok, err := cur.Record(s.conn.ctx, end, &r)
		f.own.Truncate(cur.Partition())
		switch {
		case s.conn.ctx.Err() != nil:
			return false
		case err != nil && !s.skipUnreadable(cur, err):
			return true // the cursor stays, and the next wake-up of the feed retries
		case err != nil:
			end = cur.Partition().HighWatermark() // the log may have been truncated
		case !ok:
			return true
		case !s.deliver(f, cur, off, &r):
			return false
		}
	}
}

// skipUnreadable reports a read error and moves the cursor past the unreadable data. It returns false if it cannot move
// it.
func (s *subscription) skipUnreadable(cur *cursor.Cursor, err error) bool {
	s.reportAsync(cursor.ReadFailed(cur.Partition(), err))
	var damage *logdir.CorruptError
	var truncated *commitlog.TruncatedError
	switch start := cur.Partition().Log().Stats().LogStart; {
	case errors.As(err, &truncated): // the cursor has already moved back to the new end of the log
	case errors.As(err, &damage):
		cur.Skip(s.conn.ctx)
	case errors.Is(err, storage.ErrOffsetOutOfRange) && start > cur.Offset(): // records were deleted in the meantime
		cur.Advance(start)
	default:
		return false
	}
	return true
}

// deliver sends one record, or skips it if the feed hides it. It returns false if the subscription has ended.
func (s *subscription) deliver(f *feed, cur *cursor.Cursor, off record.Offset, r *record.Record) bool {
	if f.own.Hides(cur.Partition().Name.ID, off) {
		return !isClosed(s.stop)
	}
	sent := s.out.Send(func(dst []byte) []byte { return s.f.append(dst, cur.Partition(), off, r) })
	if sent == outbox.QueuedLast {
		s.unregister()
	}
	return sent == outbox.Queued
}
