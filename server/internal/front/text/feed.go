package text

import (
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/echo"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// feed sends the records of one topic to a subscription.
type feed struct {
	conn *conn
	core *service.Subscription
	to   recordSender
	own  *echo.Reader // skips the records that this connection publishes; nil: no record is skipped

	stopped atomic.Bool
}

// recordSender is a subscription, or the reader of a consumer.
type recordSender interface {
	// sendRecord queues a record. It returns false if no more records are wanted.
	sendRecord(from *handle.Partition, off record.Offset, r *record.Record) bool
}

// NewFeed implements service.Subscriber. After CONNECT {"echo":false}, the feed skips the records that this connection
// publishes from now on.
func (s *subscription) NewFeed(topicID string) service.Feed {
	f := &feed{conn: s.conn, core: s.core, to: s}
	if !s.f.Opt.Echo {
		f.own = s.conn.subs.echo.NewReader(topicID)
	}
	return f
}

// Stop implements service.Feed.
func (f *feed) Stop() { f.stopped.Store(true) }

// Close implements service.Feed.
func (f *feed) Close() { f.own.Close() }

// Deliver implements service.Feed.
func (f *feed) Deliver(cur *handle.Cursor) bool {
	end := cur.Partition().ReadBound()
	ctx := f.core.ReadContext(f.conn.ctx, cur)
	cur.Meter()
	defer cur.Yield()
	var r record.Record
	for {
		if !f.conn.waitFeedRoom(f.core.Done(), cur, &r) || f.stopped.Load() {
			return false
		}
		off, ok, err := cur.Record(ctx, end, &r)
		f.own.Truncate(cur.Partition())
		switch {
		case f.conn.ctx.Err() != nil:
			return false
		case err != nil && !f.core.Skip(f.conn.ctx, cur, err):
			return true
		case err != nil:
			end = cur.Partition().ReadBound() // the log may have been truncated
		case !ok:
			return true
		case !f.send(cur, off, &r):
			return false
		}
	}
}

func placeOf(p *handle.Partition, off record.Offset) command.Place {
	return command.Place{Topic: p.Name.Topic, Partition: p.Name.ID, Offset: off}
}

// send sends one record, or skips it if the feed hides it. It returns false if the subscription has ended.
func (f *feed) send(cur *handle.Cursor, off record.Offset, r *record.Record) bool {
	if f.own.Hides(cur.Partition().Name.ID, off) {
		return !isClosed(f.core.Done())
	}
	return f.to.sendRecord(cur.Partition(), off, r)
}

// sendRecord implements recordSender.
func (s *subscription) sendRecord(from *handle.Partition, off record.Offset, r *record.Record) bool {
	sent := s.out.Send(func(dst []byte) []byte { return s.f.Append(dst, placeOf(from, off), r) })
	if sent == outbox.QueuedLast {
		s.unregister()
	}
	return sent == outbox.Queued
}
