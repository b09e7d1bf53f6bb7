package streams

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// courier is the member of a consumer's group through which its messages leave: in answer to requests (pull.go), or to
// the subject in its configuration (push.go). It sends them as live messages, so any connection can receive them.
//
// The group calls Send, Begin, Idle, Wants, End and Moved with its own lock held. The courier's lock is taken after it, so
// methods of the member that lock the group are called without the courier's lock.
type courier struct {
	service *Service
	id      consumerID
	batch   live.Batch

	mu     sync.Mutex
	cfg    ConsumerConfig
	member *coordinator.Consumer
	over   bool // it has left the group
	alarm  alarm
	now    time.Time     // when the group last looked for records
	calmAt time.Time     // since when no client wants messages; zero: one does
	slow   live.Receiver // the last message has reached a client with much unread data; nil: it has not
	pulls  []*pull       // waiting requests; the next message is for the first one
	push   push
	paused map[live.Receiver]bool // connections with much unread data

	selection selection

	cache   live.Cache
	message live.Message // its Subject is a buffer that all messages use
	header  []byte
	waking  []live.Receiver            // receivers that got messages since the last flush
	newest  coordinator.StreamPosition // of the newest message
}

var _ coordinator.Waiter = (*courier)(nil)

// courier returns the courier of a consumer, or nil if no client wants messages.
func (s *Service) courier(id consumerID) *courier {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.couriers[id]
}

// courierOf returns the courier of a consumer and creates it if necessary.
func (s *Service) courierOf(ctx context.Context, t *broker.Topic, id consumerID) (*courier, *Fault) {
	if c := s.courier(id); c != nil {
		return c, nil
	}
	g, fault := s.consumer(ctx, id)
	if fault != nil {
		return nil, fault
	}
	return s.join(ctx, id, t.Meta.ID, storedOf(&g))
}

// join makes a courier a member of its group.
func (s *Service) join(ctx context.Context, id consumerID, topicID string, stored storedConsumer) (*courier, *Fault) {
	cfg := stored.Config
	s.joining.Lock()
	defer s.joining.Unlock()
	if c := s.courier(id); c != nil {
		return c, nil
	}
	c := &courier{
		service: s, id: id, cfg: cfg, batch: live.Batch{Publisher: s.role.lastCourier.Add(1)<<2 | 3, Number: 1},
		paused: make(map[live.Receiver]bool),
	}
	member, err := s.groups.Subscribe(ctx, coordinator.QueueRequest{Pattern: id.topic, Queue: id.name, Existing: []string{topicID}, MustExist: true}, c)
	if err != nil {
		return nil, faultOf(err)
	}
	c.member, c.push.owner = member, stored.Owner
	c.newest = member.Newest()
	s.mu.Lock()
	s.couriers[id] = c
	s.mu.Unlock()
	member.Start()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.over { // the consumer was deleted in the meantime
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.couriers, id)
		return nil, ErrNoConsumer
	}
	now := time.Now()
	c.watchLocked()
	if c.reviewLocked(); cfg.DeliverSubject != "" {
		c.tickPushLocked(now)
	}
	c.wakeLocked(now)
	return c, nil
}

// configure changes the configuration.
func (c *courier) configure(stored storedConsumer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if stored.Config.PriorityPolicy != c.cfg.PriorityPolicy {
		c.selection.unpin()
		c.member.Progress(0)
	}
	c.cfg, c.push.owner = stored.Config, stored.Owner
	c.watchLocked()
	c.reviewLocked()
	c.wakeLocked(time.Now())
}

// waiting ends the abandoned requests, and returns the number of the others.
func (c *courier) waiting(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endAbandonedLocked(now)
	return len(c.pulls)
}

// stop leaves the group. Messages in flight stay so until their acknowledgement is due.
func (c *courier) stop() {
	if c.finish("") {
		c.member.Leave()
	}
}

// finish ends the use of the courier, with a status for the requests that wait. It returns false if it was over.
func (c *courier) finish(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.finishLocked(text)
}

func (c *courier) finishLocked(text string) bool {
	s := c.service
	s.mu.Lock()
	if s.couriers[c.id] == c {
		delete(s.couriers, c.id)
	}
	s.mu.Unlock()
	if c.over {
		return false
	}
	c.over = true
	if c.alarm.timer != nil {
		c.alarm.timer.Stop()
	}
	c.watchLocked()
	if c.cfg.DeliverSubject != "" { // a subscription may have begun since the last tick
		s.pushChecks.add(c.id)
	}
	for _, p := range c.pulls {
		if text != "" {
			s.reply(p.reply, Status(text), nil)
		}
	}
	c.pulls = nil
	return true
}

// A courier runs only for a deadline (wakeLocked), a request, a call of its group, a change of its configuration or of the
// permissions, or a change of the subscriptions of its deliver subject (watchLocked).

const (
	// lookTime is how often a courier checks the reply subjects of the requests that never expire or have missed a message.
	lookTime = time.Second
	// calmTime is how long a courier stays a member although no client wants messages.
	calmTime = 2 * time.Second
)

// alarm runs a courier's tick.
type alarm struct {
	timer *time.Timer
	at    time.Time // when timer fires; zero: it does not
}

// scheduleLocked makes tick run at a time, unless it runs earlier.
func (c *courier) scheduleLocked(at time.Time) {
	a := &c.alarm
	if c.over || !a.at.IsZero() && !at.Before(a.at) {
		return
	}
	a.at = at
	wait := max(time.Until(at), time.Millisecond)
	if a.timer == nil {
		a.timer = time.AfterFunc(wait, c.tick)
	} else {
		a.timer.Reset(wait)
	}
}

// wakeLocked makes tick run at the next deadline. Call it after each change that may add a deadline or make one earlier.
func (c *courier) wakeLocked(now time.Time) {
	var next time.Time
	add := func(at time.Time) {
		if next.IsZero() || !at.IsZero() && at.Before(next) {
			next = at
		}
	}
	if len(c.pulls) > 0 || c.selection.isPinned() || c.push.hasSubscribers { // the pin would end with the courier
		c.calmAt = time.Time{}
	} else {
		c.calmAt = cmp.Or(c.calmAt, now)
		add(c.calmAt.Add(calmTime))
	}
	add(c.pushDeadlineLocked(now))
	for _, p := range c.pulls {
		add(p.end())
		add(p.beatAt)
		if p.expires.IsZero() || p.skipped {
			add(now.Add(lookTime))
		}
	}
	if c.selection.isDeclined {
		add(now.Add(backlogTime))
	}
	if c.selection.isPinned() {
		add(c.selection.pinEnd)
	}
	if !next.IsZero() {
		c.scheduleLocked(next)
	}
}

// tick sends heartbeats, ends requests whose time is over, and leaves the group if no client wants messages.
func (c *courier) tick() {
	c.mu.Lock()
	if c.over {
		c.mu.Unlock()
		return
	}
	now := time.Now()
	c.alarm.at = time.Time{}
	c.expireLocked(now)
	c.beatLocked(now)
	c.tickSelectionLocked(now)
	if slices.ContainsFunc(c.pulls, func(p *pull) bool { return p.skipped }) {
		c.member.Progress(0)
	}
	if c.cfg.DeliverSubject != "" {
		c.tickPushLocked(now)
	}
	c.wakeLocked(now)
	leave := !c.calmAt.IsZero() && now.Sub(c.calmAt) >= calmTime
	if leave {
		c.finishLocked("") // with the same lock, so that no new request is dropped
	}
	c.mu.Unlock()
	if leave {
		c.member.Leave()
	}
}

// Send implements coordinator.Receiver.
func (c *courier) Send(d *coordinator.Delivery) coordinator.SendResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.over {
		return coordinator.Ended
	}
	c.encodeLocked(d)
	if c.cfg.PriorityPolicy != "" {
		c.prepareSelectionLocked(d)
	}
	size := len(c.message.Header) + len(c.message.Payload) + len(c.message.Name) + len(c.message.Reply)
	sent := false
	if c.cfg.DeliverSubject != "" {
		sent = c.pushLocked(size, d.IsProbe)
	} else {
		sent = c.pullLocked(size, d.IsProbe)
	}
	c.message.Payload = nil // it would keep a whole batch in memory
	if !sent {
		return c.declineLocked()
	}
	if d.IsProbe {
		return coordinator.Sent
	}
	c.newest = coordinator.StreamPosition{Consumer: jetstream.ConsumerSequence(d.Generation, d.Number), Stream: jetstream.Sequence(d.Log.Name.ID, d.Offset)}
	if !d.Explicit {
		return coordinator.SentComplete
	}
	return coordinator.Sent
}

// encodeLocked sets the message for a record. It has the subject to which the record was published, as in JetStream.
func (c *courier) encodeLocked(d *coordinator.Delivery) {
	subject, header := d.Log.AppendPublished(c.header, d.Record)
	c.header = header
	c.message = live.Message{Subject: c.message.Subject, Name: subject, Reply: d.Reply, Header: header, Payload: d.Record.Value, From: c, Batch: c.batch}
	if c.cfg.HeadersOnly {
		header = append(OpenHeaders(header, "Nats-Msg-Size"), "Nats-Msg-Size: "...)
		header = strconv.AppendInt(header, int64(len(d.Record.Value)), 10)
		c.header = append(header, "\r\n\r\n"...)
		c.message.Header, c.message.Payload = c.header, nil
	}
}

// sendLocked sends the message to a subject and returns the number of receivers. It sets slow.
func (c *courier) sendLocked(to string) int {
	c.slow, c.message.Subject = nil, append(c.message.Subject[:0], to...)
	return c.service.router.Publish(&c.cache, &c.message)
}

// probed counts the messages that a client has been chosen for in probes, see coordinator.Delivery.
type probed struct{ messages, bytes int }

func (p *probed) add(size int) {
	p.messages++
	p.bytes += size
}

// reachesLocked sends the message to a subject, unless it is a probe, and reports whether the subject has receivers.
func (c *courier) reachesLocked(to string, isProbe bool) bool {
	if isProbe {
		return c.service.router.HasReceiver([]byte(to))
	}
	return c.sendLocked(to) > 0
}

// FlushLater implements live.Publisher.
func (c *courier) FlushLater(r live.Receiver) { c.waking = append(c.waking, r) }

// SlowDown implements live.Publisher.
func (c *courier) SlowDown(r live.Receiver) { c.slow = r }

// pauseLocked pauses the requests from a connection until the client that has got the last message has read enough. If
// it has little unread data, there is no pause. Without requests, from is nil.
func (c *courier) pauseLocked(from live.Receiver) {
	if c.slow == nil || c.paused[from] {
		return
	}
	r := c.slow
	c.paused[from] = true
	c.service.tasks.Go(func() {
		r.WaitCaughtUp(c.service.ctx.Done(), nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.paused, from)
		c.member.Progress(0)
	})
}

// flushLocked makes the receivers send what they have got since the last call.
func (c *courier) flushLocked() {
	for i, r := range c.waking {
		r.Flush()
		c.waking[i] = nil
	}
	c.waking = c.waking[:0]
	c.batch.Number++
}

// Begin implements coordinator.Waiter.
func (c *courier) Begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.flushLocked()
	c.now = time.Now()
	for _, p := range c.pulls {
		p.seen, p.served = true, false
		p.probed = probed{}
	}
	c.push.probed = probed{}
}

// Idle implements coordinator.Waiter.
func (c *courier) Idle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.idleLocked()
}

// Wants implements coordinator.Waiter.
func (c *courier) Wants() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	hasRoom := func(p *pull) bool { return !p.isUsedUpByProbes(0) }
	return slices.ContainsFunc(c.pulls, hasRoom) || c.push.bound || c.over
}

// Silent implements coordinator.Receiver. Requests have times, and live messages are sent only to subscriptions that exist.
func (c *courier) Silent(time.Time) bool { return false }

// Unconfirmed implements coordinator.Receiver.
func (c *courier) Unconfirmed() int64 { return 0 }

// End implements coordinator.Receiver.
func (c *courier) End(*errcode.Error) {
	c.service.tasks.Go(func() { c.finish("409 Consumer Deleted") }) // without the group's lock
}

// Moved implements coordinator.Receiver.
func (c *courier) Moved() { c.finish(StatusMoved) }

// heartbeatLocked returns the header block of a heartbeat.
func (c *courier) heartbeatLocked() []byte {
	return fmt.Appendf(nil, "NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: %d\r\nNats-Last-Stream: %d\r\n\r\n", c.newest.Consumer, c.newest.Stream)
}
