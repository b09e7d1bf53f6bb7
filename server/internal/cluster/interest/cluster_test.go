package interest

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/peer/peertest"
)

// broker is a router with its exchange. Other brokers connect to it as they do to a server.
type broker struct {
	*live.Router
	x    *Exchange
	mesh *peer.Mesh
	*peertest.Listener
	id int32

	interest, forwarded atomic.Int64 // messages received from other brokers
	lost                atomic.Int64 // connections to other brokers that have ended
	hold                sync.RWMutex // while it is locked, messages of other brokers are not read
	log                 safeBuffer
}

type safeBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (b *safeBuffer) Write(text []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.Write(text)
}

func (b *safeBuffer) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.String(), text)
}

// starts counts the brokers that were started.
var starts atomic.Int64

func start(t testing.TB, id int32) *broker {
	t.Helper()
	b := &broker{Router: live.NewRouter(), id: id}
	b.x = New(b.Router, func() []*peer.Link { return b.mesh.Links() }, starts.Add(1), slog.New(slog.NewTextHandler(&b.log, nil)))
	b.mesh = peer.New(peer.Options{
		Self:  func() peer.Identity { return peer.Identity{Cluster: "c", Broker: id, Incarnation: 1, Level: 1} },
		Trust: peer.Trust{Secrets: [][]byte{[]byte("secret")}}, Logger: slog.New(slog.DiscardHandler),
		Serve: func(r *peer.Request) {
			b.hold.RLock()
			defer b.hold.RUnlock()
			if r.Kind == peer.KindLive {
				b.forwarded.Add(1)
			}
			b.x.Serve(r)
		},
		Event: func(from int32, m peer.Message) {
			b.interest.Add(1)
			b.x.Event(from, m)
		},
		Down:   func(l *peer.Link) { b.x.Lost(l); b.lost.Add(1) },
		Joined: b.x.Joined, Gone: b.x.Gone,
	})
	t.Cleanup(b.mesh.Close)
	b.Listener = peertest.Listen(t, b.mesh.Adopt)
	return b
}

// connect connects each broker with all others.
func connect(t testing.TB, all ...*broker) {
	t.Helper()
	for _, from := range all {
		addresses := map[int32]string{}
		for _, to := range all {
			if to != from {
				addresses[to.id] = to.Address
			}
		}
		from.mesh.Follow(addresses)
	}
	settle(t, all...)
}

func cluster(t testing.TB, n int32) []*broker {
	t.Helper()
	var all []*broker
	for id := range n {
		all = append(all, start(t, id+1))
	}
	connect(t, all...)
	return all
}

// settle waits until every broker has the interest of all others.
func settle(t testing.TB, all ...*broker) {
	t.Helper()
	for _, a := range all {
		for _, b := range all {
			if a != b {
				eventually(t, fmt.Sprintf("broker %d has the interest of %d", a.id, b.id), func() bool { return a.knows(b) })
			}
		}
	}
}

func (b *broker) knows(other *broker) bool {
	other.x.own.Lock()
	number := other.x.own.number
	other.x.own.Unlock()
	b.x.others.Lock()
	defer b.x.others.Unlock()
	r := b.x.others.brokers[other.id]
	return r != nil && r.complete && r.number == number
}

const patience = 20 * time.Second

func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); time.Now().Before(end); <-tick.C {
		if ok() {
			return
		}
	}
	t.Fatalf("not within %s: %s", patience, what)
}

// inbox is a subscriber that stores payloads.
type inbox struct {
	mu       sync.Mutex
	received []string
	then     func(m *live.Message) // called for each message; may be nil
}

func (i *inbox) Deliver(m *live.Message) bool {
	i.mu.Lock()
	i.received = append(i.received, string(m.Payload))
	i.mu.Unlock()
	if i.then != nil {
		i.then(m)
	}
	return true
}

func (i *inbox) all() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.received)
}

// takeAll returns what was received since the last call.
func (i *inbox) takeAll() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	all := i.received
	i.received = nil
	return all
}

func (i *inbox) count() int { return len(i.all()) }

func (b *broker) subscribe(pattern, queueGroup string) (*inbox, *live.Sub) {
	i := new(inbox)
	s := live.NewSub(live.Options{Pattern: pattern, QueueGroup: queueGroup, Subscriber: i})
	b.Add(s)
	return i, s
}

func (b *broker) publish(subject, payload string) int {
	return b.PublishOnce(new(live.Cache), &live.Message{Subject: []byte(subject), Payload: []byte(payload)})
}

const lastSubject = "last" // patterns of tests do not match it

// flush waits until everything that was published before has arrived. Links keep the order, so a last message on each
// is enough.
func flush(t *testing.T, all ...*broker) {
	t.Helper()
	last := make([]*inbox, len(all))
	for i, b := range all {
		var s *live.Sub
		last[i], s = b.subscribe(lastSubject, "")
		defer b.Remove(s)
	}
	settle(t, all...)
	for _, b := range all {
		b.publish(lastSubject, "")
	}
	for i := range all {
		eventually(t, "the last messages arrive", func() bool { return last[i].count() == len(all) })
	}
}
