package text

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// queueMember is a queue subscription as its group sees it. It joins the group when a topic matches the subscription.
type queueMember struct {
	sub      *subscription
	existing []string // ids of the topics that existed at the time of SUB: the group does not begin at their first record

	member  atomic.Pointer[service.Consumer]   // nil: no member yet
	remote  atomic.Pointer[relay.Subscription] // the same where another broker runs the group
	joins   sync.Once                          // starts joinLater
	joining iolock.Mutex                       // held during join

	accepted atomic.Int64 // records that the socket has accepted
	earlier  atomic.Int64 // records that were queued in earlier memberships

	// Guarded by the group's lock.
	queued       int64 // records queued so far
	ping         int64 // number of the newest PING that Silent has sent
	queuedAtPing int64
	confirmed    int64 // records that the client has received for sure
	pinged       time.Time
	lastInput    int64 // of the connection, at the last check
}

// join makes the subscription a member of its group. It gets records after start. With patient, join waits through a
// failover.
func (q *queueMember) join(patient bool) *errcode.Error {
	q.joining.Lock()
	defer q.joining.Unlock()
	s := q.sub
	name := group.QueueName(string(s.From.Topic), s.Queue)
	coordPartition, err := s.conn.client.Locate(s.conn.ctx, name, !s.f.Opt.Relay && group.CheckName(name) == nil)
	if err != nil {
		return err
	}
	if patient {
		coordPartition.AwaitLeader(s.conn.ctx)
	}
	at, elsewhere, err := coordPartition.Elsewhere(s.conn.ctx)
	if err != nil {
		return err
	}
	if elsewhere && s.f.Opt.Relay {
		s.conn.dropRelay()
		return service.ErrMoved
	}
	if elsewhere {
		return q.joinElsewhere(s.conn.groups.elsewhere.At(coordPartition.ID()), relay.Target(at))
	}
	m, err := s.conn.client.JoinQueue(s.conn.ctx,
		service.QueueRequest{Pattern: string(s.From.Topic), Queue: s.Queue, Existing: q.existing, Client: s.conn.program()}, q)
	if err != nil {
		return err
	}
	q.member.Store(m)
	l := &s.conn.subs
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queues = append(slices.DeleteFunc(l.queues, (*service.Consumer).Finished), m)
	return nil
}

// joinElsewhere joins the group at another broker.
func (q *queueMember) joinElsewhere(session *relay.Session, at relay.Target) *errcode.Error {
	s := q.sub
	m, err := session.Subscribe(s.conn.ctx, at, relay.SubscribeRequest{
		Pattern: string(s.From.Topic), Queue: s.Queue, SID: string(s.SID), Existing: q.existing, Out: &s.out,
		Lost: func(last bool) {
			if last {
				s.conn.detach(s.unregister)
				return
			}
			q.sub.conn.detach(q.rejoin)
		},
	})
	if err == nil {
		q.remote.Store(m)
	}
	return err
}

// start begins the delivery, unless the subscription has ended.
func (q *queueMember) start() {
	if isClosed(q.sub.core.Done()) {
		q.leave()
		return
	}
	if m := q.member.Load(); m != nil {
		m.Start()
	}
	if m := q.remote.Load(); m != nil {
		m.Start()
	}
}

// joinRetry is the pause before a subscription tries again to join its group.
const joinRetry = time.Second

// joinLater joins the group in the background. Repeated calls have no effect.
func (q *queueMember) joinLater() {
	if q.member.Load() == nil && q.remote.Load() == nil {
		q.joins.Do(func() { q.sub.core.Go(func(context.Context) { q.keepJoining(0) }) })
	}
}

const (
	// failoverTime is how long a subscription looks for the next coordinator before it reports errors to the client.
	failoverTime = 10 * time.Second
	// failoverRetry is the pause between its attempts during that time.
	failoverRetry = 200 * time.Millisecond
)

// rejoin joins the group in the background, after the membership has ended with its coordinator. The fields member and
// remote keep the ended membership, whose methods have no effect.
func (q *queueMember) rejoin() {
	q.sub.core.Go(func(context.Context) { q.keepJoining(failoverTime) })
}

// keepJoining retries until the subscription is a member. It reports temporary errors only after the time quiet.
func (q *queueMember) keepJoining(quiet time.Duration) {
	s := q.sub
	join := func() *errcode.Error {
		err := q.join(false)
		if err == nil {
			q.start()
		}
		return err
	}
	if err := s.conn.retryJoin(join, quiet, s.Report, s.core.Done()); err != nil {
		s.Refuse(err)
	}
}

// retryJoin calls join until it succeeds, or ended is closed. It returns an error that a retry cannot cure, and reports
// others only after the time quiet.
func (c *conn) retryJoin(join func() *errcode.Error, quiet time.Duration, report func(*errcode.Error), ended <-chan struct{}) *errcode.Error {
	for begin := time.Now(); ; {
		err := join()
		if err == nil || !err.Code.Retriable() {
			return err
		}
		pause := failoverRetry
		if time.Since(begin) >= quiet {
			pause = joinRetry
			report(err)
		}
		select {
		case <-time.After(pause):
		case <-ended:
			return nil
		case <-c.stop:
			return nil
		}
	}
}

// leave ends the membership. Records in the outbox are still sent. If the connection has ended, leaveQueues does it.
func (q *queueMember) leave() {
	if isClosed(q.sub.conn.stop) {
		return
	}
	if m := q.member.Load(); m != nil {
		m.Leave()
	}
	if m := q.remote.Load(); m != nil {
		m.Leave()
	}
}

// stop ends the membership for UNSUB <sid> seen=<reply subject>|none.
func (q *queueMember) stop(seen []byte) *errcode.Error {
	var last *jetstream.Delivery
	if d, ok := jetstream.ParseDelivery(seen); ok {
		last = &d
	} else if string(seen) != "none" {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not the reply subject of a record", errcode.Clip(seen)),
			"send it as it was received, or seen=none")
	}
	if m := q.member.Load(); m != nil {
		m.Stop(last)
	}
	if m := q.remote.Load(); m != nil {
		m.Stop(string(seen))
	}
	return nil
}

// leaveQueues ends all memberships after the writer has ended. Records that were not sent go to other members.
func (c *conn) leaveQueues() {
	innocent := c.down.Load() || c.opt.Relay && !c.groups.gone
	l := &c.subs
	l.mu.Lock()
	all := l.queues
	l.queues = nil
	l.mu.Unlock()
	for _, m := range all {
		m.Disconnect(innocent)
	}
}

// progress is called by the writer, see outbox.Stream.Track.
func (q *queueMember) progress(records int) {
	accepted := q.accepted.Add(int64(records))
	if m := q.member.Load(); m != nil {
		m.Progress(min(records, int(max(accepted-q.earlier.Load(), 0))))
	}
}

// Send implements service.Receiver.
func (q *queueMember) Send(d *service.Delivery) service.SendResult {
	s := q.sub
	switch s.out.TrySend(func(dst []byte) []byte {
		q.queued++
		s.f.Reply = d.Reply
		return s.f.Append(dst, placeOf(handle.OfPartition(d.Log), d.Offset), d.Record)
	}) {
	case outbox.Queued:
		return service.Sent
	case outbox.QueuedLast:
		s.conn.detach(s.unregister)
		return service.SentLast
	case outbox.Full:
		return service.Full
	}
	return service.Ended
}

// End implements service.Receiver.
func (q *queueMember) End(reason *errcode.Error) {
	q.sub.conn.detach(func() {
		q.sub.Refuse(reason)
		q.sub.end()
	})
}

// Report implements coordinator.Reporter.
func (q *queueMember) Report(err *errcode.Error) { q.sub.Report(err) }

// Moved implements service.Receiver.
func (q *queueMember) Moved() {
	if q.sub.f.Opt.Relay {
		q.sub.conn.dropRelay()
		return
	}
	q.earlier.Store(q.queued)
	q.sub.conn.detach(q.rejoin)
}

// silentMax is how long a member may take to answer a PING before it gets no more records.
const silentMax = 5 * time.Second

// Silent implements service.Receiver. A client that answers a PING has received all records before it. A person gets no
// PING, and any input is a sign of life.
func (q *queueMember) Silent(now time.Time) bool {
	c := q.sub.conn
	input := c.keepalive.lastInput.Load()
	fresh := input != q.lastInput
	q.lastInput = input
	if c.keepalive.kind.Load() == kindUnknown {
		if fresh {
			q.confirmed = q.accepted.Load()
		}
		return false
	}
	if !q.answered() {
		return now.Sub(c.keepalive.silentSince(q.pinged)) > silentMax
	}
	if q.accepted.Load() > q.confirmed {
		q.pinged = now
		c.sendPing(func(number int64) { q.ping, q.queuedAtPing = number, q.queued })
	}
	return false
}

// answered reports whether the last PING was answered, and what that confirms.
func (q *queueMember) answered() bool {
	if q.sub.conn.keepalive.pongs.Load() < q.ping {
		return false
	}
	q.confirmed = max(q.confirmed, q.queuedAtPing)
	return true
}

// Unconfirmed implements service.Receiver.
func (q *queueMember) Unconfirmed() int64 {
	if q.sub.conn.quit {
		return 0
	}
	q.answered()
	return max(q.accepted.Load()-q.confirmed, 0)
}
