package testcluster

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Nodes of the network are the brokers, by their ids, and these.
const (
	Clients   = 0
	ZooKeeper = -1 // or the etcd in its place
	Bucket    = -2 // only in package sim
)

// direction is one direction of all connections between two nodes, whichever of them has dialled.
type direction struct{ from, to int }

// Network carries all connections of a cluster. It is safe for concurrent use.
type Network struct {
	tasks   sync.WaitGroup
	latency atomic.Int64 // a time.Duration

	mu        sync.Mutex
	changed   *sync.Cond // signalled when a cut or a link ends
	cuts      map[direction]bool
	refusing  map[int]bool         // brokers
	triggers  map[direction][]byte // see CutAnswersAfter
	sent      map[direction]int    // bytes
	drops     int                  // calls of DropCut
	links     map[*link]bool
	listeners []net.Listener
	closed    bool
}

// NoSilenceTimeout is an entry of Options.Env, with which a broker that is cut off or paused keeps its roles until its
// session ends.
const NoSilenceTimeout = "TRUNKLINE_CLUSTER_SILENCE_TIMEOUT=off"

// link is one connection through a proxy.
type link struct {
	dialer, target int // dialer is guarded by Network.mu; a broker counts as Clients until its first line
	near, far      net.Conn
}

func newNetwork(t testing.TB) *Network {
	n := &Network{cuts: map[direction]bool{}, refusing: map[int]bool{}, triggers: map[direction][]byte{}, links: map[*link]bool{}}
	n.sent = map[direction]int{}
	n.changed = sync.NewCond(&n.mu)
	t.Cleanup(n.close)
	return n
}

// SetLatency sets the time that data needs from one node to another. A connection carries at most 32 KiB in that time.
func (n *Network) SetLatency(d time.Duration) { n.latency.Store(int64(d)) }

// CutOneWay holds back all bytes from one node to another, and the ends of connections too.
func (n *Network) CutOneWay(from, to int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[direction{from, to}] = true
}

// Cut cuts both directions between a node and each of the others.
func (n *Network) Cut(node int, others ...int) {
	for _, other := range others {
		n.CutOneWay(node, other)
		n.CutOneWay(other, node)
	}
}

// CutAnswersAfter delivers the next request that contains marker, and cuts the opposite direction before its answer.
func (n *Network) CutAnswersAfter(from, to int, marker string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.triggers[direction{from, to}] = []byte(marker)
}

// Refuse closes new connections to a broker, as if it had died. It also closes those that some other brokers have made
// to it. All other connections stay, including the broker's own.
func (n *Network) Refuse(broker int, others ...int) {
	n.mu.Lock()
	n.refusing[broker] = true
	n.mu.Unlock()
	n.drop(func(l *link) bool { return l.target == broker && slices.Contains(others, l.dialer) })
}

// IsCut reports whether a direction is cut.
func (n *Network) IsCut(from, to int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cuts[direction{from, to}]
}

// Sent returns the bytes that all connections have carried from one node to another.
func (n *Network) Sent(from, to int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent[direction{from, to}]
}

// Heal ends all cuts and refusals. The bytes that were held back arrive late.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cuts)
	clear(n.refusing)
	n.changed.Broadcast()
}

// Rejoin ends the cuts between a node and each of the others, and keeps all other cuts.
func (n *Network) Rejoin(node int, others ...int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, other := range others {
		delete(n.cuts, direction{node, other})
		delete(n.cuts, direction{other, node})
	}
	n.changed.Broadcast()
}

// DropCut closes the connections that are cut in any direction. The bytes that were held back are lost. The cuts stay.
func (n *Network) DropCut() {
	n.mu.Lock()
	n.drops++
	n.mu.Unlock()
	n.drop(func(l *link) bool {
		return n.cuts[direction{l.dialer, l.target}] || n.cuts[direction{l.target, l.dialer}]
	})
}

func (n *Network) drop(matchesLocked func(*link) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for l := range n.links {
		if matchesLocked(l) {
			_, _ = l.near.Close(), l.far.Close()
			delete(n.links, l)
		}
	}
	n.changed.Broadcast()
}

func (n *Network) close() {
	n.mu.Lock()
	n.closed = true
	for _, l := range n.listeners {
		_ = l.Close()
	}
	n.mu.Unlock()
	n.drop(func(*link) bool { return true })
	n.tasks.Wait()
}

// proxy starts a proxy for connections from dialer to target and returns its address.
func (n *Network) proxy(t testing.TB, dialer, target int, dial func() (net.Conn, error)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners = append(n.listeners, listener)
	n.tasks.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := dial()
			if err != nil {
				_ = near.Close()
				continue
			}
			n.Join(dialer, target, near, far)
		}
	})
	return listener.Addr().String()
}

// Join carries the data between the far ends of a dialer's and a target's connection, and closes them at its end.
func (n *Network) Join(dialer, target int, near, far net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		_, _ = near.Close(), far.Close()
		return
	}
	n.tasks.Go(func() { n.serve(&link{dialer: dialer, target: target, near: near, far: far}) })
}

// Pass returns nil when a message that needs no connection has passed from one node to another. It waits during a cut,
// and fails after DropCut.
func (n *Network) Pass(ctx context.Context, from, to int, message []byte) error {
	n.delay()
	way := direction{from, to}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cuts[way] {
		defer context.AfterFunc(ctx, n.wake)()
	}
	drops := n.drops
	for n.cuts[way] && ctx.Err() == nil {
		n.changed.Wait()
		if n.drops != drops {
			return os.ErrDeadlineExceeded
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	n.triggerLocked(way, message)
	return nil
}

func (n *Network) wake() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.changed.Broadcast()
}

func (n *Network) delay() {
	if latency := time.Duration(n.latency.Load()); latency > 0 {
		<-time.After(latency)
	}
}

func (n *Network) serve(l *link) {
	end := func() { n.drop(func(other *link) bool { return other == l }) }
	defer end()
	n.mu.Lock()
	n.links[l] = true
	closed := n.closed || n.refusing[l.target]
	n.mu.Unlock()
	if closed {
		return
	}
	n.tasks.Go(func() {
		defer end()
		n.forward(l, l.near, l.far)
	})
	var requests io.Reader = l.near
	if l.dialer == Clients {
		requests = n.identify(l)
	}
	n.forward(l, l.far, requests)
}

// identify reads the first line, which names the dialer if it is the link of a broker. It returns all bytes of the
// dialer.
func (n *Network) identify(l *link) io.Reader {
	in := bufio.NewReader(l.near)
	if begin, _ := in.Peek(1); string(begin) != "P" { // Kafka's protocol has no lines
		return in
	}
	first, _ := in.ReadBytes('\n') // the next read fails too
	var hello struct {
		Broker       int
		Relay, Probe bool
		Inquiry      string
	}
	if text, ok := bytes.CutPrefix(first, []byte("PEER ")); ok && json.Unmarshal(text, &hello) == nil && (!hello.Relay || hello.Inquiry != "") && !hello.Probe {
		n.mu.Lock()
		defer n.mu.Unlock()
		l.dialer = hello.Broker
	}
	return io.MultiReader(bytes.NewReader(first), in)
}

// forward copies one direction of l until its source ends.
func (n *Network) forward(l *link, to net.Conn, from io.Reader) {
	buf := make([]byte, 32<<10)
	for {
		size, err := from.Read(buf)
		n.delay()
		n.waitUntilOpen(l, to, buf[:size])
		_, _ = to.Write(buf[:size]) // the other direction delivers the end of the receiver, unless it is cut
		if err != nil {
			return
		}
	}
}

// waitUntilOpen returns when data may pass or the link has ended.
func (n *Network) waitUntilOpen(l *link, to net.Conn, data []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	way := direction{l.dialer, l.target}
	if to == l.near {
		way = direction{l.target, l.dialer}
	}
	for n.cuts[way] && n.links[l] {
		n.changed.Wait()
	}
	n.sent[way] += len(data)
	n.triggerLocked(way, data)
}

// triggerLocked carries out CutAnswersAfter for data that passes.
func (n *Network) triggerLocked(way direction, data []byte) {
	if marker := n.triggers[way]; marker != nil && bytes.Contains(data, marker) {
		delete(n.triggers, way)
		n.cuts[direction{way.to, way.from}] = true
	}
}
