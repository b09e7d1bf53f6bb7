package conn

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// queueMember is a queue subscription as its group sees it. It joins the group when a topic matches the subscription.
type queueMember struct {
	sub      *subscription
	existing []string // ids of the topics that existed at the time of SUB: the group does not begin at their first record

	member  atomic.Pointer[groups.Consumer]    // nil: no member yet
	remote  atomic.Pointer[relay.Subscription] // the same where another broker runs the groups
	joins   sync.Once                          // starts joinLater
	joining sync.Mutex                         // held during join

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

func (q *queueMember) noteExisting(topics []*broker.Topic) {
	for _, t := range topics {
		q.existing = append(q.existing, t.Meta.ID)
	}
}

// relayedTopicsMax limits the topics that another broker may name for one subscription.
const relayedTopicsMax = 1 << 17

// noteRelayed handles what another broker reports about its client. "SUB existing=<id>,…" precedes the SUB that it
// belongs to. "SUB gone=true" precedes the end of the connection, if the client has caused it.
func (c *conn) noteRelayed(cmd *line.Command) {
	if string(cmd.Args[0]) == "gone=true" {
		c.groups.gone = true
		c.ok()
		return
	}
	ids, ok := bytes.CutPrefix(cmd.Args[0], []byte("existing="))
	all := append(c.groups.relayed, strings.Split(string(ids), ",")...)
	switch {
	case !ok:
		c.fail(cmd, errcode.New(errcode.BadArgs, "SUB has 1 argument", "use "+line.Sub.Usage()))
	case len(all) > relayedTopicsMax:
		c.fail(cmd, errcode.New(errcode.LimitExceeded, fmt.Sprintf("more than %d topics match the subscription", relayedTopicsMax), "use a narrower pattern"))
	default:
		c.groups.relayed = all
		c.ok()
	}
}

// join makes the subscription a member of its group. It gets records after start.
func (q *queueMember) join() *errcode.Error {
	q.joining.Lock()
	defer q.joining.Unlock()
	s := q.sub
	at, elsewhere, err := s.conn.srv.opt.Groups.Elsewhere(s.conn.ctx)
	if err != nil {
		return err
	}
	if elsewhere && s.f.opt.relay {
		s.conn.dropRelay()
		return groups.ErrMoved
	}
	if elsewhere {
		return q.joinElsewhere(relay.Target(at))
	}
	m, err := s.conn.srv.opt.Groups.Current().Subscribe(s.conn.ctx, groups.QueueRequest{Pattern: s.name, Queue: s.queueGroup, Existing: q.existing, Client: s.conn.client()}, q)
	if err != nil {
		return err
	}
	q.member.Store(m)
	l := &s.conn.subs
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queues = append(slices.DeleteFunc(l.queues, (*groups.Consumer).Finished), m)
	return nil
}

// joinElsewhere joins the group at another broker.
func (q *queueMember) joinElsewhere(at relay.Target) *errcode.Error {
	s := q.sub
	m, err := s.conn.groups.elsewhere.Subscribe(s.conn.ctx, at, relay.SubscribeRequest{
		Pattern: s.name, Queue: s.queueGroup, SID: string(s.sid), Existing: q.existing, Out: &s.out,
		Lost: func(last bool) {
			if last {
				q.detach(s.unregister)
				return
			}
			q.detach(q.rejoin)
		},
	})
	if err == nil {
		q.remote.Store(m)
	}
	return err
}

// start begins the delivery, unless the subscription has ended.
func (q *queueMember) start() {
	s := q.sub
	s.mu.Lock()
	over := s.over
	s.mu.Unlock()
	if over {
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
	s := q.sub
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over || q.member.Load() != nil || q.remote.Load() != nil {
		return
	}
	q.joins.Do(func() { s.conn.task(func() { q.keepJoining(0) }) })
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
	s := q.sub
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.over {
		s.conn.task(func() { q.keepJoining(failoverTime) })
	}
}

// keepJoining retries until the subscription is a member. It reports temporary errors only after the time quiet.
func (q *queueMember) keepJoining(quiet time.Duration) {
	s := q.sub
	for begin := time.Now(); ; {
		err := q.join()
		if err == nil {
			q.start()
			return
		}
		if !err.Code.Retriable() {
			s.refuse(err)
			return
		}
		pause := failoverRetry
		if time.Since(begin) >= quiet {
			pause = joinRetry
			s.reportAsync(err)
		}
		select {
		case <-time.After(pause):
		case <-s.stop:
			return
		case <-s.conn.stop:
			return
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
		return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not the reply subject of a record", clip(seen)), "send it as it was received, or seen=none")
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
	// Earlier versions send no address and no "SUB gone=true".
	innocent := c.down.Load() || c.opt.relay && c.seen.client.Load().Address != "" && !c.groups.gone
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

// Send implements groups.Receiver.
func (q *queueMember) Send(d *groups.Delivery) groups.SendResult {
	s := q.sub
	switch s.out.TrySend(func(dst []byte) []byte {
		q.queued++
		s.f.reply = d.Reply
		return s.f.append(dst, d.Log, d.Offset, d.Record)
	}) {
	case outbox.Queued:
		return groups.Sent
	case outbox.QueuedLast:
		q.detach(s.unregister)
		return groups.SentLast
	case outbox.Full:
		return groups.Full
	}
	return groups.Ended
}

// End implements groups.Receiver.
func (q *queueMember) End(reason *errcode.Error) {
	q.detach(func() {
		q.sub.refuse(reason)
		q.sub.end()
	})
}

// Moved implements groups.Receiver.
func (q *queueMember) Moved() {
	if q.sub.f.opt.relay {
		q.sub.conn.dropRelay()
		return
	}
	q.earlier.Store(q.queued)
	q.detach(q.rejoin)
}

// detach runs f without the group's lock. The server waits for it, and not the connection, which may be ending.
func (q *queueMember) detach(f func()) {
	c := q.sub.conn
	c.srv.serving.Go(func() { c.guard(f) })
}

// silentMax is how long a member may take to answer a PING before it gets no more records.
const silentMax = 5 * time.Second

// Silent implements groups.Receiver. A client that answers a PING has received all records before it. A person gets no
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
		return now.Sub(q.pinged) > silentMax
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

// Unconfirmed implements groups.Receiver.
func (q *queueMember) Unconfirmed() int64 {
	if q.sub.conn.quit {
		return 0
	}
	q.answered()
	return max(q.accepted.Load()-q.confirmed, 0)
}

// acknowledge handles a publish to the reply subject of a record that a group has delivered. It returns false if the
// subject is another one. An acknowledgement with a reply subject is answered there when it is stored.
func (c *conn) acknowledge(cmd *line.Command, subject, reply []byte) (taken bool, _ *errcode.Error) {
	c.pub.run = nil
	k := &c.live.received
	if len(reply) == 0 && string(cmd.Payload) == ackText && k.Add(subject) {
		if !k.unheard.Is(c.srv.live, k.Names()) {
			c.publishToSubscribers(cmd, subject)
		}
		c.ok()
		return true, nil
	}
	k.Flush()
	c.awaitAnswersBeforeNak(cmd)
	m := &jetstream.Message{Subject: subject, Reply: reply, Payload: cmd.Payload}
	a, err := c.srv.readAck(c.ctx, m)
	if a == nil && err == nil { // it is of a real JetStream, behind a client
		return false, nil
	}
	c.publishToSubscribers(cmd, subject)
	all := c.srv.opt.Groups.Current()
	if err == nil {
		if a.Kind == jetstream.Refused { // the answer precedes the next delivery
			a.Accepted = c.ok
		}
		err = all.Acknowledge(c.ctx, a)
	}
	switch {
	case err == nil:
		if k.Start(all, subject, a); a.Accepted != nil {
			return true, nil
		}
		if r := nextRequest(m, a); r != nil {
			r.From = c.box
			c.srv.JetStream().Handle(c.ctx, r)
		}
	case err != groups.ErrMoved: // after a move, the record is delivered again
		return true, err
	}
	c.ok()
	return true, nil
}

// awaitAnswersBeforeNak keeps the answer to a -NAK from waiting for earlier answers, while its record is delivered
// again.
func (c *conn) awaitAnswersBeforeNak(cmd *line.Command) {
	if c.opt.verbose && bytes.HasPrefix(cmd.Payload, []byte("-NAK")) {
		c.pub.run = nil
		c.box.WaitAnswered(c.stop)
	}
}

// readAck reads the acknowledgement of a record. It returns nil if the subject is not the reply subject of a record
// here.
func (s *Server) readAck(ctx context.Context, m *jetstream.Message) (*groups.Ack, *errcode.Error) {
	d, ok := jetstream.ParseDelivery(m.Subject)
	if !ok && jetstream.IsCutOff(m.Subject) {
		return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is not the whole reply subject of a record", clip(m.Subject)), "send the acknowledgement to the reply subject as it was received")
	}
	if ok {
		if name := s.opt.Groups.Current().GroupOf(ctx, &d); name != "" || !strings.Contains(d.Group, ":") {
			d.Group = name
		}
	}
	if !ok || d.Group == "" {
		return nil, nil
	}
	a := &groups.Ack{Of: d}
	if a.Kind, a.Delay, a.Reason, ok = jetstream.ParseAck(m.Payload); !ok {
		return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no acknowledgement", clip(m.Payload)), `send +ACK, -NAK {"delay":<ns>}, +WPI or +TERM`)
	}
	if len(m.Reply) > 0 && nextRequest(m, a) == nil {
		to := slices.Clone(m.Reply)
		a.Stored = func(err *errcode.Error) {
			if err == nil { // otherwise the request times out, and the record may be delivered again
				s.live.PublishOnce(&live.Cache{}, &live.Message{Subject: to})
			}
		}
	}
	return a, nil
}

// ackText is the acknowledgement that libraries send for almost all records.
const ackText = "+ACK"

// receivedAcks holds acknowledgements that were read and not applied.
type receivedAcks struct {
	groups.Acks
	unheard live.Unheard // of the reply subjects
}

// Start prepares for more acknowledgements of the same group.
func (k *receivedAcks) Start(all *groups.Coordinator, subject []byte, a *groups.Ack) {
	k.Acks.Start(all, subject, a)
	k.unheard = live.Unheard{}
}
