package streams

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// pull is a request for messages.
type pull struct {
	client    *service.Client
	reply     string
	left      int // messages
	bytes     int // that may still be sent; 0: no limit
	delivered int
	noWait    bool
	seen      bool          // the group has looked for messages since the request came
	served    bool          // the request has got messages since the group last looked, and so did not expire
	from      live.Receiver // the connection that has sent the request, and usually gets the messages
	expires   time.Time     // zero: never
	heartbeat time.Duration
	beatAt    time.Time
	// keepUntil is the time until which the request stays although its reply subject has no subscription.
	keepUntil time.Time
	skipped   bool // it has missed a message for that reason
	probed    probed
	awaits    bool // a message for it is being stored before its delivery
	PullPriority
}

// storeTime is how long a request outlasts its expiry while it awaits a message. Otherwise short requests would never get
// a message from a slow disk.
const storeTime = 10 * time.Second

// end returns when the request expires, or the zero time.
func (p *pull) end() time.Time {
	if p.awaits && !p.expires.IsZero() {
		return p.expires.Add(storeTime)
	}
	return p.expires
}

// stopAwaitingLocked makes a request expire at its own time again.
func (c *courier) stopAwaitingLocked(p *pull) {
	if p.awaits && !p.expires.IsZero() {
		c.scheduleLocked(p.expires)
	}
	p.awaits = false
}

// interestTime is how long a request from another broker waits until the subscriptions there are known. After a start
// of that broker, they can arrive later than the request.
const interestTime = 5 * time.Second

// PullRequest asks a consumer for messages.
type PullRequest struct {
	Reply  string        `json:"-"` // the subject for the messages and statuses
	From   live.Receiver `json:"-"` // the output of the client's connection
	Remote bool          `json:"-"` // the client is connected to another broker

	Batch     int           `json:"batch"`
	Expires   time.Duration `json:"expires"`
	NoWait    bool          `json:"no_wait"`
	MaxBytes  int           `json:"max_bytes"`
	Heartbeat time.Duration `json:"idle_heartbeat"`
	PullPriority
}

// check returns the status for a request that exceeds the consumer's limits, or "".
func (q *PullRequest) check(c *ConsumerConfig) string {
	switch {
	case c.DeliverSubject != "":
		return "409 Consumer is push based"
	case c.MaxBatch > 0 && q.Batch > c.MaxBatch:
		return fmt.Sprintf("409 Exceeded MaxRequestBatch of %d", c.MaxBatch)
	case c.MaxExpires > 0 && int64(q.Expires) > c.MaxExpires:
		return fmt.Sprintf("409 Exceeded MaxRequestExpires of %v", time.Duration(c.MaxExpires))
	case c.pullConfig.MaxBytes > 0 && q.MaxBytes > c.pullConfig.MaxBytes:
		return fmt.Sprintf("409 Exceeded MaxRequestMaxBytes of %d", c.pullConfig.MaxBytes)
	}
	return q.checkPriority(&c.priorityConfig)
}

// Status returns the header block of a message that only has a status.
func Status(text string) []byte { return []byte("NATS/1.0 " + text + "\r\n\r\n") }

// StatusMoved ends a request for messages when the consumer moves to another broker. Libraries then repeat the request.
const StatusMoved = "409 Leadership Change"

// Pull makes a consumer send messages, or a status, to the reply subject of a request. After a fault it sends nothing.
func (s *Service) Pull(ctx context.Context, client *service.Client, stream, name string, q PullRequest) *Fault {
	if c := s.courier(consumerID{stream, name}); c != nil { // the usual case needs no lookup of the topic
		if client.May(service.Consume, service.Topic(stream)) && client.May(service.Consume, c.id.group()) && c.request(client, q) {
			return nil
		}
	}
	t, id, fault := s.openConsumer(client, service.Consume, stream, name)
	if fault != nil {
		return fault
	}
	for {
		switch c, fault := s.courierOf(ctx, t, id); {
		case fault != nil && s.broker.InCluster() && !s.groups.Runs():
			return ErrMoved
		case fault != nil || c.request(client, q):
			return fault
		}
	}
}

// EndPulls ends the waiting requests of all consumers, because the server stops.
func (r *Role) EndPulls() {
	for _, coordPartition := range r.opt.Groups.Partitions() {
		s := r.at(coordPartition)
		s.mu.Lock()
		couriers := slices.Collect(maps.Values(s.couriers))
		s.mu.Unlock()
		for _, c := range couriers {
			c.mu.Lock()
			for len(c.pulls) > 0 {
				c.endLocked(len(c.pulls)-1, Status("409 Server Shutdown"))
			}
			c.mu.Unlock()
		}
	}
}

// request adds a request. It returns false if the courier has left the group.
func (c *courier) request(client *service.Client, q PullRequest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.over {
		return false
	}
	if err := c.service.deliveryRefusal(client.User(), c.id, q.Reply); err != nil { // reviewLocked may have run just now
		c.service.reply(q.Reply, refusedStatus(conflict, err), nil)
		return true
	}
	if refusal := q.check(&c.cfg); refusal != "" {
		c.service.reply(q.Reply, Status(refusal), nil)
		return true
	}
	now := time.Now()
	if !c.renewPinLocked(&q.PullPriority, now) {
		c.service.reply(q.Reply, Status("423 Nats-Pin-Id mismatch"), nil)
		return true
	}
	if len(c.pulls) >= c.cfg.MaxWaiting {
		c.expireLocked(now)
		c.endAbandonedLocked(now)
	}
	if len(c.pulls) >= c.cfg.MaxWaiting {
		if q.Heartbeat == 0 { // otherwise the missing heartbeat makes the client ask again, later
			c.service.reply(q.Reply, Status("409 Exceeded MaxWaiting"), nil)
		}
		return true
	}
	p := &pull{client: client, reply: q.Reply, from: q.From, left: q.Batch, bytes: q.MaxBytes, noWait: q.NoWait, heartbeat: q.Heartbeat}
	p.PullPriority = q.PullPriority
	if q.Remote {
		p.keepUntil = now.Add(interestTime)
	}
	if q.Expires > 0 {
		p.expires = now.Add(q.Expires)
	}
	if q.Heartbeat > 0 {
		p.beatAt = now.Add(q.Heartbeat)
	}
	c.pulls = append(c.pulls, p)
	c.wakeLocked(now)
	c.member.Progress(0)
	return true
}

// rest returns the status of a request that ends before it has got all its messages.
func (p *pull) rest(text string) []byte {
	return fmt.Appendf(nil, "NATS/1.0 %s\r\nNats-Pending-Messages: %d\r\nNats-Pending-Bytes: %d\r\n\r\n", text, p.left, p.bytes)
}

// endLocked ends the request at an index and reports why. The empty text reports nothing.
func (c *courier) endLocked(i int, header []byte) {
	if header != nil {
		c.service.reply(c.pulls[i].reply, header, nil)
	}
	c.pulls = append(c.pulls[:i], c.pulls[i+1:]...)
	if len(c.pulls) == 0 {
		c.wakeLocked(time.Now())
	}
}

// expireLocked ends the requests whose time is over, and those without a time whose client has gone.
func (c *courier) expireLocked(now time.Time) {
	for i := len(c.pulls) - 1; i >= 0; i-- {
		switch p := c.pulls[i]; {
		case p.expires.IsZero():
			if c.isAbandoned(p, now) {
				c.endLocked(i, nil)
			}
		case !now.Before(p.end()):
			c.endLocked(i, p.rest("408 Request Timeout"))
		}
	}
}

// isAbandoned reports whether the client of a request has gone, or has unsubscribed from the reply subject.
func (c *courier) isAbandoned(p *pull, now time.Time) bool {
	return !now.Before(p.keepUntil) && !c.service.router.HasReceiver([]byte(p.reply))
}

// endAbandonedLocked ends the abandoned requests, even before their time is over. It runs only when the requests are counted,
// so that a request usually survives a short interruption of the link to its client's broker.
func (c *courier) endAbandonedLocked(now time.Time) {
	for i := len(c.pulls) - 1; i >= 0; i-- {
		if c.isAbandoned(c.pulls[i], now) {
			c.endLocked(i, nil)
		}
	}
}

// pullLocked sends a message to the request whose turn it is. It returns false if there is none.
func (c *courier) pullLocked(size int, isProbe bool) bool {
	for looked := 0; looked < len(c.pulls); {
		p := c.pulls[0]
		switch {
		case c.paused[p.from], isProbe && p.isUsedUpByProbes(size):
			c.pulls = append(c.pulls[1:], p)
			looked++
			continue
		case !p.served && !p.expires.IsZero() && !c.now.Before(p.end()):
			c.endLocked(0, p.rest("408 Request Timeout"))
			continue
		case c.hasWrongPinLocked(&p.PullPriority):
			c.endLocked(0, p.rest("423 Nats-Wrong-Pin-Id"))
			continue
		case c.isPassedOverLocked(p):
			if p.endsWhenIdle() {
				c.endLocked(0, Status("404 No Messages"))
				continue
			}
			c.pulls = append(c.pulls[1:], p)
			looked++
			continue
		case p.bytes > 0 && size > p.bytes:
			c.endLocked(0, p.rest("409 Message Size Exceeds MaxBytes"))
			continue
		case !c.reachesLocked(p.reply, isProbe):
			if !c.now.Before(p.keepUntil) { // the client has gone
				c.endLocked(0, nil)
				continue
			}
			c.pulls, p.skipped = append(c.pulls[1:], p), true
			c.scheduleLocked(c.now.Add(lookTime))
			looked++
			continue
		}
		if isProbe {
			p.probed.add(size)
			p.awaits = true
			return true
		}
		c.stopAwaitingLocked(p)
		c.pauseLocked(p.from)
		c.pinLocked(p)
		p.left--
		p.delivered++
		if p.bytes > 0 {
			if p.bytes -= size; p.bytes == 0 {
				p.left = 0
			}
		}
		if !p.served && p.heartbeat > 0 {
			p.beatAt = c.now.Add(p.heartbeat)
		}
		p.served = true
		if p.left == 0 {
			c.endLocked(0, nil)
		} else if len(c.pulls) > 1 { // clients take turns
			c.pulls = append(c.pulls[1:], p)
		}
		return true
	}
	return false
}

// isUsedUpByProbes reports whether earlier probes leave no room in the request for a message of this size.
func (p *pull) isUsedUpByProbes(size int) bool {
	return p.probed.messages > 0 && (p.probed.messages >= p.left || p.bytes > 0 && p.probed.bytes+size > p.bytes)
}

// endsWhenIdle reports whether the request ends as soon as there is no message for it.
func (p *pull) endsWhenIdle() bool { return p.noWait && (p.expires.IsZero() || p.delivered > 0) }

// idleLocked ends the requests that do not wait, because there are no more messages.
func (c *courier) idleLocked() {
	for i := len(c.pulls) - 1; i >= 0; i-- {
		p := c.pulls[i]
		c.stopAwaitingLocked(p)
		if p.seen && p.endsWhenIdle() {
			c.endLocked(i, Status("404 No Messages"))
		}
	}
}

// beatLocked sends the heartbeats that are due. A request that does not wait, and that has got messages, ends instead:
// as in NATS, it does not wait for the acknowledgements that would allow more messages.
func (c *courier) beatLocked(now time.Time) {
	for i := len(c.pulls) - 1; i >= 0; i-- {
		p := c.pulls[i]
		switch {
		case p.heartbeat == 0 || now.Before(p.beatAt):
		case p.noWait && p.delivered > 0:
			c.endLocked(i, Status("404 No Messages"))
		default:
			c.service.reply(p.reply, c.heartbeatLocked(), nil)
			p.beatAt = now.Add(p.heartbeat)
		}
	}
}
