package streams

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// push is the state of a consumer that sends messages without requests.
type push struct {
	owner   string // whose rights the deliveries need
	refused bool   // the owner lacks them
	bound   bool   // there are subscriptions, and they may get messages
	check   live.Bound
	beatAt  time.Time
	unread  int // bytes since the client has answered a flow control request
	pending int // bytes in unread before the request that is not answered
	number  int // of the newest flow control request; see flowSubject
	asked   bool
	probed  probed

	hasSubscribers bool   // at the last tick
	unwatch        func() // ends the watch of the subscriptions; nil: there is none
}

// flowWindow is how many bytes a consumer with flow control sends before the client must have read half of them.
const flowWindow = 4 << 20

// flowSubject returns the reply subject of a flow control request.
func (c *courier) flowSubject() string {
	return fmt.Sprintf("%s%s.%s.%d", FlowPrefix, strings.ReplaceAll(c.id.topic, ".", "_"), c.id.name, c.push.number)
}

// FlowPrefix begins the reply subject of a flow control request. Stream, consumer and number follow.
const FlowPrefix = "$JS.FC."

// FlowControl takes the answer to a flow control request.
func (s *Service) FlowControl(client *service.Client, stream, name string, number int) {
	_, id, fault := s.openConsumer(client, service.Consume, stream, name)
	c := s.courier(id)
	if fault != nil || c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.push.asked && c.push.number == number {
		c.push.unread, c.push.asked = c.push.unread-c.push.pending, false
		if c.push.unread >= flowWindow/2 {
			c.askLocked()
		}
		c.member.Progress(0)
	}
}

// pushLocked sends the message to the deliver subject. It returns false if there is no subscription, or if the client
// must first read earlier messages.
func (c *courier) pushLocked(size int, isProbe bool) bool {
	p := &c.push
	if !p.bound || c.paused[nil] || c.cfg.FlowControl && p.unread >= flowWindow || isProbe && p.probed.bytes >= flowWindow {
		return false
	}
	if !c.isBoundLocked() || !c.reachesLocked(c.cfg.DeliverSubject, isProbe) {
		p.bound = false
		c.wakeLocked(c.now)
		return false
	}
	if isProbe {
		p.probed.add(size)
		return true
	}
	c.pauseLocked(nil)
	p.beatAt = c.nextBeatLocked(c.now)
	if p.unread += size; c.cfg.FlowControl && p.unread >= flowWindow/2 && !p.asked {
		c.askLocked()
	}
	return true
}

func (c *courier) isBoundLocked() bool {
	return c.service.checkBound(&c.push.check, &c.cfg.pushConfig)
}

// isBound reports whether a push consumer has subscribers. Others than its queue group must not use up its messages.
func (s *Service) isBound(c pushConfig) bool { return s.checkBound(new(live.Bound), &c) }

// checkBound works like isBound with a cache. With users, a wildcard subscription may lack the permission for the subject.
// Only its own broker would notice that, and drop the messages. Those of queues and inboxes have all their subjects.
func (s *Service) checkBound(b *live.Bound, c *pushConfig) bool {
	exact := c.DeliverGroup == "" && !access.IsInbox(c.DeliverSubject) && s.role.opt.Service.Gate().HasUsers()
	return b.Is(s.router, c.DeliverSubject, c.DeliverGroup, exact)
}

// askLocked sends a flow control request. The client answers it when it has read everything before it.
func (c *courier) askLocked() {
	p := &c.push
	p.number++
	p.pending, p.asked = p.unread, true
	c.message = live.Message{Subject: c.message.Subject, Reply: []byte(c.flowSubject()), Header: Status("100 FlowControl Request"), From: c, Batch: c.batch}
	c.sendLocked(c.cfg.DeliverSubject)
}

// watchLocked makes tick run when the subscriptions of the deliver subject change, until the courier is over. The caller
// looks at the present subscriptions afterwards.
func (c *courier) watchLocked() {
	p := &c.push
	if p.unwatch != nil {
		p.unwatch()
		p.unwatch = nil
	}
	if to := c.cfg.DeliverSubject; to != "" && !c.over {
		p.unwatch = c.service.router.Watch(to, func() { time.AfterFunc(0, c.tick) }) // a delivery may end a subscription, with c locked
	}
}

// beatGrid is the spacing of heartbeats whose period is a second or more. Those of many consumers then share a wake-up, and
// a write to their connection.
const beatGrid = 50 * time.Millisecond

// nextBeatLocked returns when a heartbeat is due after a message. It may be early by beatGrid, but is never late.
func (c *courier) nextBeatLocked(sent time.Time) time.Time {
	period := time.Duration(c.cfg.Heartbeat)
	due := sent.Add(period)
	if period < time.Second {
		return due
	}
	return due.Add(due.Truncate(beatGrid).Sub(due)) // the result of Truncate would follow changes of the wall clock
}

// pushDeadlineLocked returns when tickPushLocked has something to do without an event, or the zero time.
func (c *courier) pushDeadlineLocked(now time.Time) time.Time {
	switch p := &c.push; {
	case !p.hasSubscribers || p.refused:
	case !p.bound: // no subscriber has accepted the last message
		return now.Add(pushRetry)
	case c.cfg.Heartbeat > 0:
		return p.beatAt
	}
	return time.Time{}
}

// tickPushLocked follows the subscriptions, and sends a heartbeat if one is due.
func (c *courier) tickPushLocked(now time.Time) {
	p := &c.push
	bound := c.isBoundLocked()
	p.hasSubscribers = bound
	if p.refused {
		return
	}
	if bound && !p.bound {
		p.bound, p.unread, p.asked, p.beatAt = true, 0, false, c.nextBeatLocked(now)
		c.member.Progress(0)
	}
	p.bound = bound
	if bound && c.cfg.Heartbeat > 0 && !now.Before(p.beatAt) {
		header := c.heartbeatLocked()
		if p.asked { // the client's answer may be lost
			header = fmt.Appendf(header[:len(header)-len("\r\n")], "Nats-Consumer-Stalled: %s\r\n\r\n", c.flowSubject())
		}
		c.service.reply(c.cfg.DeliverSubject, header, nil)
		p.beatAt = c.nextBeatLocked(now)
	}
}

const (
	// pushRetry is the pause after a courier could not join its group, or no subscriber has accepted its message.
	pushRetry = 250 * time.Millisecond
	// pushSweep is how often deleted consumers are forgotten.
	pushSweep = time.Minute
)

// pushConsumer is a consumer that gets a courier when its deliver subject has subscriptions.
type pushConsumer struct {
	pushConfig
	unwatch func() // ends the watch of these subscriptions
}

// pushChecks has the push consumers that may need a courier now. It is safe for concurrent use.
type pushChecks struct {
	added wake.Signal
	mu    sync.Mutex // no other lock is acquired under it
	ids   map[consumerID]bool
}

func (pc *pushChecks) add(id consumerID) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	if pc.ids == nil {
		pc.ids = make(map[consumerID]bool)
	}
	pc.ids[id] = true
	pc.added.Raise()
}

// take returns the consumers that were added since the last call.
func (pc *pushChecks) take() map[consumerID]bool {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	ids := pc.ids
	pc.ids = nil
	return ids
}

// startPush begins to deliver if there are subscriptions, and otherwise as soon as there are some.
func (s *Service) startPush(id consumerID, c pushConfig) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, ok := s.pushes[id]; ok {
		old.unwatch()
	}
	if s.ctx.Err() != nil { // close may have ended the watches already
		return
	}
	s.pushes[id] = pushConsumer{c, s.router.Watch(c.DeliverSubject, func() { s.pushChecks.add(id) })}
	s.pushChecks.add(id)
}

// Imported implements coordinator.Streams.
func (s *Service) Imported(c coordinator.StreamConsumer) {
	if cfg := storedOf(&c).Config; cfg.DeliverSubject != "" {
		s.startPush(consumerID{c.Topic, c.Name}, cfg.pushConfig)
	}
}

// removePush forgets a push consumer that was deleted.
func (s *Service) removePush(id consumerID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, ok := s.pushes[id]; ok {
		delete(s.pushes, id)
		c.unwatch()
	}
}

// runPushes makes couriers join for push consumers that have subscriptions.
func (s *Service) runPushes() {
	s.loadConsumers()
	sweep := time.NewTicker(pushSweep)
	defer sweep.Stop()
	failed := make(map[consumerID]bool)
	var retry <-chan time.Time
	for {
		select {
		case <-s.pushChecks.added:
			for id := range s.pushChecks.take() {
				if !s.isDue(id) || s.joinPush(id) {
					continue
				}
				if len(failed) == 0 {
					retry = time.After(pushRetry)
				}
				failed[id] = true
			}
		case <-retry:
			for id := range failed {
				s.pushChecks.add(id)
			}
			clear(failed)
		case <-sweep.C:
			s.sweepPushes()
		case <-s.ctx.Done():
			return
		}
	}
}

// joinPush reports whether the consumer has a courier afterwards.
func (s *Service) joinPush(id consumerID) bool {
	t, fault := s.topic(id.topic)
	var g coordinator.StreamConsumer
	if fault == nil {
		g, fault = s.consumer(s.ctx, id)
	}
	if fault == ErrNoConsumer || fault == ErrNoStream && s.broker.Topics().LookupStored([]byte(id.topic)) == nil {
		s.removePush(id)
	}
	if fault != nil {
		return false
	}
	_, fault = s.join(s.ctx, id, t.Meta.ID, storedOf(&g))
	if fault != nil { // also if it was deleted and created again just now
		s.log.Warn("a push consumer cannot deliver; will retry", "stream", id.topic, "consumer", id.name, "err", fault.Description)
	}
	return fault == nil
}

// sweepPushes forgets the push consumers that were deleted because no client has used them.
func (s *Service) sweepPushes() {
	s.mu.Lock()
	gone := maps.Clone(s.pushes)
	s.mu.Unlock()
	if len(gone) == 0 {
		return
	}
	all, err := s.groups.StreamConsumers(s.ctx)
	if err != nil {
		return
	}
	for i := range all {
		delete(gone, consumerID{all[i].Topic, all[i].Name})
	}
	for id := range gone {
		s.removePush(id)
	}
}

// isDue reports whether a push consumer has subscriptions and no courier.
func (s *Service) isDue(id consumerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, ok := s.pushes[id]
	return ok && s.couriers[id] == nil && s.isBound(c.pushConfig)
}

// loadConsumers finds the push consumers that exist at the start of a term, and deletes those that do not survive one.
func (s *Service) loadConsumers() {
	for s.ctx.Err() == nil && s.groups.Runs() {
		all, err := s.groups.StreamConsumers(s.ctx)
		if err != nil {
			continue // it has waited
		}
		for i := range all {
			id := consumerID{all[i].Topic, all[i].Name}
			if fault := s.completeStart(s.ctx, &all[i]); fault != nil {
				s.log.Warn("a consumer has no start position", "stream", id.topic, "consumer", id.name, "err", fault.Description)
			}
			if s.isForgotten(&all[i]) {
				if fault := s.removeConsumer(s.ctx, id); fault != nil {
					s.log.Warn("a consumer without storage remains after a restart", "stream", id.topic, "consumer", id.name, "err", fault.Description)
				}
			} else if c := storedOf(&all[i]).Config.pushConfig; c.DeliverSubject != "" {
				s.startPush(id, c)
			}
		}
		return
	}
}
