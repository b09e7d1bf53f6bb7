package interest

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Exchange connects the router of this broker with those of the others. It is safe for concurrent use.
type Exchange struct {
	router  *live.Router
	links   func() []*peer.Link
	log     *slog.Logger
	peers   sync.Map     // *peer.Peer to *sender: brokers that are connected to this one
	dropped atomic.Int64 // see Dropped

	own struct {
		sync.Mutex
		number   uint64                  // of the newest change that was sent
		interest map[key]live.ChangeKind // Began or Serves
		body     []byte                  // memory for messages
	}
	// While others is locked, Router.Add may call a function of Router.Watch. These functions take no lock.
	others struct {
		sync.Mutex
		brokers map[int32]*remote
	}
}

// key identifies subscriptions that count as one.
type key struct{ pattern, queueGroup string }

// New returns an exchange for a router that has no subscriptions yet. links returns the links to all other brokers.
// incarnation grows with each start of this broker.
func New(router *live.Router, links func() []*peer.Link, incarnation int64, log *slog.Logger) *Exchange {
	x := &Exchange{router: router, links: links, log: log}
	// The numbers of a later start are higher, so that late copies from before it are recognized.
	x.own.number = uint64(incarnation) << 32
	x.own.interest = make(map[key]live.ChangeKind)
	x.others.brokers = make(map[int32]*remote)
	router.Follow(x.sendChanges)
	return x
}

// Dropped returns the number of messages that were not forwarded because the other broker did not read fast enough.
func (x *Exchange) Dropped() int64 { return x.dropped.Load() }

// Joined sends this broker's interest to a broker that has connected.
func (x *Exchange) Joined(p *peer.Peer) {
	x.own.Lock()
	defer x.own.Unlock()
	x.sendChangesLocked() // the list includes them
	body := appendHead(x.own.body[:0], x.own.number, listBegins)
	for k, kind := range x.own.interest {
		if len(body) >= partBytes {
			p.Post(peer.KindInterest, body)
			body = appendHead(body[:0], x.own.number, 0)
		}
		body = appendChange(body, live.Change{Kind: kind, Pattern: k.pattern, QueueGroup: k.queueGroup})
	}
	body[partAt] |= listEnds
	p.Post(peer.KindInterest, body)
	x.own.body = body
	x.peers.Store(p, &sender{batch: live.Batch{Publisher: firstSender + lastSender.Add(1)}})
}

// Gone ends the use of a connection from another broker.
func (x *Exchange) Gone(p *peer.Peer) { x.peers.Delete(p) }

// sendChanges sends what has changed in the router. When it returns, all changes before the call are queued.
func (x *Exchange) sendChanges() {
	x.own.Lock()
	defer x.own.Unlock()
	x.sendChangesLocked()
}

func (x *Exchange) sendChangesLocked() {
	body := x.own.body[:0]
	for _, c := range x.router.Changes() {
		k := key{c.Pattern, c.QueueGroup}
		if before, ok := x.own.interest[k]; ok && before == c.Kind {
			continue // a second subscription has received a request
		}
		if c.Kind == live.Ended {
			delete(x.own.interest, k)
		} else {
			x.own.interest[k] = c.Kind
		}
		if len(body) >= partBytes {
			x.broadcastLocked(body)
			body = body[:0]
		}
		if len(body) == 0 {
			x.own.number++
			body = appendHead(body, x.own.number, 0)
		}
		body = appendChange(body, c)
	}
	if len(body) > 0 {
		x.broadcastLocked(body)
	}
	x.own.body = body
}

// broadcastLocked sends changes to every broker, on both connections.
func (x *Exchange) broadcastLocked(body []byte) {
	x.peers.Range(func(p, _ any) bool {
		p.(*peer.Peer).Post(peer.KindInterest, body)
		return true
	})
	for _, l := range x.links() {
		l.Post(peer.KindInterest, queuedMax, body) // may fail, because the other copy is enough
	}
}

// sender is the state of a connection from another broker. Only Serve uses it, which has one call at a time for each
// connection.
type sender struct {
	cache       live.Cache
	message     live.Message
	queueGroups [][]byte
	batch       live.Batch
	unflushed   []live.Receiver // receivers that got messages of the batch
}

// firstSender separates the ids of senders from those of connections and consumers, which count from 0.
const firstSender = 1 << 63

var lastSender atomic.Uint64

// FlushLater implements live.Publisher.
func (s *sender) FlushLater(r live.Receiver) { s.unflushed = append(s.unflushed, r) }

// SlowDown implements live.Publisher. The connection also carries the messages of other clients, so it never waits.
func (s *sender) SlowDown(live.Receiver) {}

// flush ends the batch.
func (s *sender) flush() {
	if !live.SendLone(s.unflushed) {
		for _, r := range s.unflushed {
			r.Flush()
		}
	}
	clear(s.unflushed)
	s.unflushed = s.unflushed[:0]
	s.batch.Number++
}

// Serve handles a message that another broker sends on the connection that it has dialled: KindLive or KindInterest. It
// frees the message. Live messages that have arrived together are one batch, so each subscriber is woken once.
func (x *Exchange) Serve(r *peer.Request) {
	defer r.Free()
	if r.Kind == peer.KindInterest {
		x.receive(r.From.Broker, r.Body, false)
		return
	}
	found, ok := x.peers.Load(r.From)
	if !ok {
		return
	}
	s := found.(*sender)
	x.deliver(s, r.From.Broker, r.Body)
	for body := range r.Following() {
		x.deliver(s, r.From.Broker, body)
	}
	s.flush()
}

// deliver passes the body of KindLive to the subscribers.
func (x *Exchange) deliver(s *sender, broker int32, body []byte) {
	if !s.parse(body) {
		x.log.Error("a live message from another broker is malformed", "broker", broker)
		return
	}
	s.message.From, s.message.Batch = s, s.batch
	x.router.Receive(&s.cache, &s.message, s.queueGroups)
}
