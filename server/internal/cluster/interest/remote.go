package interest

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// queuedMax is how many bytes may wait on a link before live messages are dropped. Publishers slow down from half of
// it.
const queuedMax = 8 << 20

// remote is another broker, with the interest that it has sent on one connection.
type remote struct {
	exchange *Exchange
	link     *peer.Link
	dropping atomic.Bool // a dropped message was reported

	mu    sync.Mutex
	batch live.Batch // of the newest held message; its publisher will call Flush

	// Guarded by Exchange.others.
	interest map[key]*live.Sub
	complete bool   // the whole list has arrived
	number   uint64 // of the newest change in interest, or of the list
}

var (
	_ live.Remote   = (*remote)(nil)
	_ live.Receiver = (*remote)(nil)
)

// Event handles KindInterest, which another broker sends on the connection that this one has dialled. It frees the
// message.
func (x *Exchange) Event(broker int32, m peer.Message) {
	defer m.Free()
	x.receive(broker, m.Body, true)
}

// Lost ends the interest of a broker, because the connection to it has ended.
func (x *Exchange) Lost(l *peer.Link) {
	x.others.Lock()
	r := x.others.brokers[l.Broker()]
	if r == nil || r.link != l { // another link has replaced l
		x.others.Unlock()
		return
	}
	delete(x.others.brokers, l.Broker())
	x.others.Unlock()
	r.forget() // may take long, and nothing else uses r.interest any more
}

// Knows reports whether the subscriptions of a broker have arrived, so that messages reach them.
func (x *Exchange) Knows(broker int32) bool {
	x.others.Lock()
	defer x.others.Unlock()
	r := x.others.brokers[broker]
	return r != nil && r.complete
}

// forget removes the interest of a broker that is not in Exchange.others any more.
func (r *remote) forget() {
	for _, s := range r.interest {
		r.exchange.router.Remove(s)
	}
	r.interest = nil // publishers may keep r for some time
}

// receive applies a message about the interest of a broker. dialled means that it has arrived on the connection that
// this broker has dialled, which also has the whole list.
func (x *Exchange) receive(broker int32, body []byte, dialled bool) {
	number, part, changes, ok := parseHead(body)
	x.others.Lock()
	defer x.others.Unlock()
	r := x.others.brokers[broker]
	if ok && dialled && part&listBegins != 0 {
		r = x.replaceLocked(broker, r, number)
	}
	switch {
	case !ok:
	case r == nil || !r.complete && (!dialled || number != r.number):
		return // the list includes it, or comes first
	case r.complete && number != r.number+1:
		return // it is the second copy, or a change before it was lost and comes on the other connection
	default:
		ok = r.applyLocked(changes)
		r.complete = r.complete || part&listEnds != 0
		r.number = number
	}
	if !ok {
		x.log.Error("the interest of another broker is malformed", "broker", broker)
	}
}

// replaceLocked begins with a new list. It returns before if that is newer, and nil if the broker has no link any more.
func (x *Exchange) replaceLocked(broker int32, before *remote, number uint64) *remote {
	if before != nil {
		if before.number > number { // the list is from a connection that was replaced
			return before
		}
		delete(x.others.brokers, broker)
		before.forget()
	}
	for _, l := range x.links() {
		if l.Broker() == broker {
			r := &remote{exchange: x, link: l, interest: make(map[key]*live.Sub), number: number}
			x.others.brokers[broker] = r
			return r
		}
	}
	return nil
}

// applyLocked applies changes in their encoded form. It returns false if they are malformed.
func (r *remote) applyLocked(changes []byte) bool {
	for len(changes) > 0 {
		c, rest, ok := cutChange(changes)
		if !ok {
			return false
		}
		changes = rest
		k := key{c.Pattern, c.QueueGroup}
		s := r.interest[k]
		if c.Kind == live.Ended {
			if s != nil {
				r.exchange.router.Remove(s)
				delete(r.interest, k)
			}
			continue
		}
		if s == nil {
			s = live.NewSub(live.Options{Pattern: c.Pattern, QueueGroup: c.QueueGroup, Remote: r})
			r.interest[k] = s
			r.exchange.router.Add(s)
		}
		if c.Kind == live.Serves {
			s.SetService()
		}
	}
	return true
}

// Broker implements live.Remote.
func (r *remote) Broker() int32 { return r.link.Broker() }

// HasRoom implements live.Remote.
func (r *remote) HasRoom() bool { return r.link.HasRoom(queuedMax) }

// Forward implements live.Remote. A message that is dropped counts as sent: there is a subscription, and a request must
// not be answered with "no responders".
func (r *remote) Forward(m *live.Message, to []*live.Sub) bool {
	var space [256]byte // on the stack
	head := appendLiveHead(space[:0], m, to)
	// A body above the limit would end the connection. Only very many queue groups can make one.
	size := len(head) + len(m.Subject) + len(m.Name) + len(m.Reply) + len(m.Header) + len(m.Payload)
	if size <= peer.BodyMax && r.send(m, head) {
		return true
	}
	if r.link.Down() != nil {
		return false
	}
	r.exchange.dropped.Add(1)
	if !r.dropping.Swap(true) {
		r.exchange.log.Warn("a broker does not read fast enough; it loses live messages", "broker", r.Broker())
	}
	if m.From != nil {
		m.From.SlowDown(r)
	}
	return true
}

// send queues a message, which is sent at the end of its publisher's batch if it has one.
func (r *remote) send(m *live.Message, head []byte) bool {
	if m.From == nil {
		return r.link.Post(peer.KindLive, queuedMax, bytes.Clone(head), m.Subject, m.Name, m.Reply, m.Header, m.Payload)
	}
	fields := [...][]byte{m.Subject, m.Name, m.Reply, m.Header, m.Payload}
	if !r.link.Hold(peer.KindLive, queuedMax/2, head, fields[:]...) {
		if !r.link.Hold(peer.KindLive, queuedMax, head, fields[:]...) {
			return false
		}
		m.From.SlowDown(r)
	}
	r.mu.Lock()
	first := r.batch != m.Batch
	r.batch = m.Batch
	r.mu.Unlock()
	if first {
		m.From.FlushLater(r)
	}
	return true
}

// Flush implements live.Receiver.
func (r *remote) Flush() { r.link.Flush() }

// WaitCaughtUp implements live.Receiver.
func (r *remote) WaitCaughtUp(stop <-chan struct{}, late <-chan time.Time) {
	look := time.NewTicker(time.Millisecond) // links do not report when they have sent enough
	defer look.Stop()
	for r.link.Down() == nil && !r.link.HasRoom(queuedMax/2) {
		select {
		case <-look.C:
		case <-stop:
			return
		case <-late:
			return
		}
	}
}
