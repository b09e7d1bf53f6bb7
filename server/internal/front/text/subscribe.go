package text

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/echo"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// subscriptions are a connection's, by sid.
type subscriptions struct {
	mu     sync.Mutex
	all    map[string]*subscription
	queues []*service.Consumer // memberships, also of subscriptions that have ended and have records in the outbox
	echo   echo.Filter         // has its own lock
}

// subscription is one SUB: the connection's side of a service.Subscription.
type subscription struct {
	request.Sub
	conn  *conn
	core  *service.Subscription
	queue *queueMember // nil: no queue group
	out   outbox.Stream
	f     command.Framer // its buffers are used with the outbox locked
}

// handleSub starts a subscription. Topics that exist are read from now on, or from the address's position; those that
// appear later, from their first record.
func (c *conn) handleSub(cmd *line.Command) {
	if c.opt.Relay && len(cmd.Args) == 1 {
		c.noteRelayed(cmd)
		return
	}
	sub, err := c.newSubscription(cmd)
	switch {
	case err != nil && c.opt.Library && len(cmd.Args) > 0 && !address.ValidSubject(cmd.Args[0]):
		c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.InvalidSubject) })
		return
	case err != nil:
		c.fail(cmd, err)
		return
	}
	known, _ := c.subs.find(sub.SID)
	if known != nil && !known.out.Ended() { // as in NATS, the first one stays
		c.ok()
		return
	}
	if err := c.checkSubscriptionCount(); err != nil {
		c.refuseSub(cmd, err)
		return
	}
	if err := c.subscribe(sub); err != nil {
		c.fail(cmd, err)
	}
}

// subscriptionCount returns the number of the connection's subscriptions. A CONSUME counts as one.
func (c *conn) subscriptionCount() int {
	_, count := c.subs.find(nil)
	return count + c.groups.consumers.count()
}

// checkSubscriptionCount refuses a further subscription at limits.subscriptions.
func (c *conn) checkSubscriptionCount() *errcode.Error {
	limit := c.srv.tuned.Load().Subscriptions
	if limit <= 0 || c.subscriptionCount() < limit {
		return nil
	}
	return errcode.New(errcode.LimitExceeded, fmt.Sprintf("the connection has %d subscriptions", limit), "end one with UNSUB, or raise limits.subscriptions")
}

func (c *conn) refuseSub(cmd *line.Command, err *errcode.Error) {
	if c.opt.Library {
		c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.MaxSubscriptions) })
		return
	}
	c.fail(cmd, err)
}

func (c *conn) newSubscription(cmd *line.Command) (_ *subscription, err *errcode.Error) {
	s := &subscription{conn: c}
	s.Sub, err = command.ParseSub(cmd, c.opt.Literal)
	if err != nil && errors.Is(err, command.ErrBadSubject) && s.Queue == "" && !c.opt.Library && c.client.HasTopic(s.From.Topic) { // it has an empty token
		err = nil
	}
	if err != nil {
		return nil, err
	}
	s.out, s.f = c.box.NewStream(s), command.Framer{Opt: c.opt, SID: s.SID}
	if s.Queue != "" {
		s.queue = &queueMember{sub: s}
		if c.opt.Relay {
			s.queue.existing, c.groups.relayed = c.groups.relayed, nil
		}
		s.out.Track(s.queue.progress)
	}
	o := service.SubscribeOptions{RecordsOnly: c.opt.Relay} // the client's own broker has the live subscription
	if !c.opt.Echo {
		o.NotFrom = &c.live.livePublisher
	}
	s.core, err = c.client.Subscribe(&s.Sub, o, s)
	return s, err
}

// subscribe registers a subscription and starts its delivery.
func (c *conn) subscribe(sub *subscription) *errcode.Error {
	topicIDs := sub.core.Match()
	// "From now" is after everything this connection published before.
	if len(topicIDs) > 0 && !c.box.WaitAnswered(c.stop) {
		return nil
	}
	joined := sub.queue != nil && len(topicIDs) > 0
	if joined {
		if !c.opt.Relay {
			sub.queue.existing = topicIDs
		}
		if err := sub.queue.join(!c.opt.Library); err != nil {
			if !c.opt.Library || !err.Code.Retriable() {
				return err
			}
			joined = false // a NATS library's subscription waits until the trouble has passed
		}
	}
	if err := sub.core.Open(c.ctx, c.pub.message.NowMS); err != nil {
		return err
	}
	c.subs.put(sub)
	c.seen.changed.Fire()
	sub.core.Start(c.ok)
	if joined {
		sub.queue.start()
	}
	return nil
}

// find returns the subscription with this sid, or nil, and the number of subscriptions.
func (l *subscriptions) find(sid []byte) (*subscription, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all[string(sid)], len(l.all)
}

func (l *subscriptions) put(s *subscription) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = make(map[string]*subscription)
	}
	l.all[string(s.SID)] = s
}

func (l *subscriptions) list() []*subscription {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.all))
}

func (l *subscriptions) endAll() {
	for _, s := range l.list() {
		s.end()
	}
}

// handleUnsub ends a subscription, at once or after max records in all. A subscription that reads from a position ends
// immediately. Others first deliver the records published so far, so the answer to the client's next request comes after
// these records. A NATS library relies on that when it drains a subscription with PING.
func (c *conn) handleUnsub(cmd *line.Command) {
	r, err := command.ParseUnsub(cmd)
	sub, _ := c.subs.find(r.SID)
	if err == nil && r.Seen != nil && sub != nil && sub.queue != nil {
		err = sub.queue.stop(r.Seen)
	}
	if err == nil && sub == nil && c.groups.consumers.find(r.SID) != nil {
		err = errcode.New(errcode.BadArgs, fmt.Sprintf("%s is a group that this connection consumes", r.SID), fmt.Sprintf("send LEAVE %s", r.SID))
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if sub != nil && sub.out.Limit(r.Max) {
		if r.Max == 0 && sub.From.Position.Kind == address.None {
			sub.core.Drain(c.ctx, func() bool { return c.box.WaitAnswered(c.stop) })
		}
		sub.end()
	}
	c.ok()
}

// end stops the subscription and reports whether it was open. On return it starts no more goroutines.
func (s *subscription) end() bool {
	open := s.out.End()
	if s.core.Close(); open {
		s.unregister()
	}
	return open
}

// unregister removes a subscription whose output has ended from all registries. Call it once.
func (s *subscription) unregister() {
	s.core.Close()
	if s.queue != nil {
		s.queue.leave()
	}
	l := &s.conn.subs
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all[string(s.SID)] == s {
		delete(l.all, string(s.SID))
		s.conn.seen.changed.Fire()
	}
}

// Go implements service.Subscriber.
func (s *subscription) Go(f func(context.Context)) { s.conn.task(func() { f(s.conn.ctx) }) }

// JoinQueue implements service.Subscriber.
func (s *subscription) JoinQueue() { s.queue.joinLater() }

// Report implements service.Subscriber. NATS libraries do not get the error, because some of them end a subscription on
// any error that names it.
func (s *subscription) Report(e *errcode.Error) {
	if s.f.Opt.Library {
		s.conn.log.Warn("temporary error in a subscription of a NATS client; it continues", "subject", s.Text, "err", e)
		return
	}
	s.conn.box.Send(func(dst []byte) []byte { return line.AppendAsyncErr(dst, e, "SUB "+s.Text) })
}

// Refuse implements service.Subscriber. For NATS libraries the subscription ends, because the library ends it on its side
// too.
func (s *subscription) Refuse(e *errcode.Error) {
	if !s.f.Opt.Library {
		s.Report(e)
		return
	}
	if s.end() {
		text := natslib.SubscriptionEnded(s.Text, s.Queue, e)
		s.conn.box.Send(func(dst []byte) []byte { return line.AppendNATSErr(dst, text) })
	}
}

// Revoke implements service.Subscriber.
func (s *subscription) Revoke(e *errcode.Error) {
	if !s.out.End() {
		return
	}
	s.core.Close()
	s.conn.detach(s.unregister) // it may write to another broker
	s.conn.box.Send(func(dst []byte) []byte {
		if s.f.Opt.Library {
			return line.AppendNATSErr(dst, natslib.SubscriptionEnded(s.Text, s.Queue, e))
		}
		return line.AppendAsyncErr(dst, e, "SUB "+s.Text)
	})
}
