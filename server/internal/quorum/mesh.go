package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
)

const (
	// statusEvery is how often an unchanged status is repeated. A link without one for linkTimeout is closed.
	statusEvery = time.Second
	linkTimeout = 4 * time.Second
	redialPause = 250 * time.Millisecond
	// resolveEvery is how often an address is dialled again that leads to another broker than the one that advertises it.
	resolveEvery = 2 * time.Second
)

// mesh connects this plugin with the plugins of all listed voters, and accepts those of other brokers. Either side of
// a link can open streams, so two brokers are connected as long as one of them lists the other. It also dials the
// members that it learns of from other plugins.
type mesh struct {
	keys    keys
	voters  []string
	changed wake.Signal // raised when the view has changed, except through publish

	mu       sync.Mutex
	self     status
	links    []*link           // the oldest first
	own      map[string]bool   // addresses that have led to this plugin when they were last dialled
	failures map[string]string // why each address has last failed
}

// link is one authenticated connection. Its first stream carries each side's status as JSON.
type link struct {
	session *yamux.Session
	address string      // empty if the other side has dialled
	due     wake.Signal // raised when the own status has changed
	peer    status      // written by serve under mesh.mu
}

// streamHandler serves and closes a stream that the plugin with a process id has opened.
type streamHandler func(process string, stream net.Conn)

func newMesh(k keys, voters []string, self status) *mesh {
	return &mesh{
		keys: k, voters: voters, changed: make(wake.Signal, 1), self: self,
		own: map[string]bool{self.Address: true}, failures: make(map[string]string),
	}
}

// run keeps the links until ctx ends, and then closes the listener.
func (m *mesh) run(ctx context.Context, listener net.Listener, handle streamHandler) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for _, address := range m.voters {
		tasks.Go(func() { m.keepLink(ctx, address, handle) })
	}
	tasks.Go(func() { m.meetMembers(ctx, handle) })
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	acceptAll(listener, func(nc net.Conn) {
		if secured, err := m.keys.accept(ctx, nc); err == nil { // the dialer reports a failure
			_ = m.serve(ctx, secured, "", handle)
		}
	})
}

// acceptAll serves and closes each connection. It returns when the listener is closed and all connections have ended.
func acceptAll(listener net.Listener, serve func(net.Conn)) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for {
		nc, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, too many files are open
			time.Sleep(redialPause)
			continue
		}
		tasks.Go(func() {
			serve(nc)
			_ = nc.Close()
		})
	}
}

func (m *mesh) keepLink(ctx context.Context, address string, handle streamHandler) {
	for ctx.Err() == nil && address != m.status().Address {
		err := m.dialAndServe(ctx, address, handle)
		isOwn := errors.Is(err, errSelf)
		m.update(func() {
			m.own[address] = isOwn
			m.failures[address] = describeFailure(err)
		})
		pause := redialPause
		if isOwn { // the name may be outdated
			pause = resolveEvery
		}
		_ = backoff.Sleep(ctx, pause) // the loop checks ctx
	}
}

// meetMembers makes links to the members that are not listed, until ctx ends.
func (m *mesh) meetMembers(ctx context.Context, handle streamHandler) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	var inUse sync.Map // of addresses
	for backoff.AwaitTick(ctx, statusEvery) {
		for _, address := range m.view().unmet() {
			if _, isDialled := inUse.LoadOrStore(address, true); isDialled || slices.Contains(m.voters, address) {
				continue
			}
			tasks.Go(func() {
				defer inUse.Delete(address)
				_ = m.dialAndServe(ctx, address, handle) // a warning reports an unreachable member
			})
		}
	}
}

func (m *mesh) dialAndServe(ctx context.Context, address string, handle streamHandler) error {
	nc, err := m.keys.dial(ctx, address, m.status().Broker)
	if err != nil {
		return err
	}
	return m.serve(ctx, nc, address, handle)
}

func (m *mesh) update(changeLocked func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changeLocked()
	m.changed.Raise()
}

var (
	errSelf        = errors.New("the address leads to this broker")
	errMisdirected = errors.New("the address leads to another listed broker")
)

// serve uses a connection as a link until it fails.
func (m *mesh) serve(ctx context.Context, nc net.Conn, address string, handle streamHandler) error {
	config := yamux.DefaultConfig()
	config.EnableKeepAlive = false
	config.LogOutput = io.Discard
	begin, firstStream := yamux.Client, (*yamux.Session).Open
	if address == "" {
		begin, firstStream = yamux.Server, (*yamux.Session).Accept
	}
	session, _ := begin(&wholeFrames{Conn: nc}, config) // fails only for an invalid configuration
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tasks.Go(func() {
		<-ctx.Done()
		_ = session.Close()
	})
	silence := time.AfterFunc(linkTimeout, cancel)
	defer silence.Stop()
	control, err := firstStream(session)
	if err != nil {
		return err
	}
	l := &link{session: session, address: address, due: make(wake.Signal, 1)}
	tasks.Go(func() { m.sendStatus(ctx, l, control) })
	defer m.update(func() { m.links = slices.DeleteFunc(m.links, func(other *link) bool { return other == l }) })
	statuses := json.NewDecoder(control)
	began := time.Now()
	for first := true; ; first = false {
		var peer status
		if err := statuses.Decode(&peer); err != nil {
			return err
		}
		silence.Reset(linkTimeout)
		if !reflect.DeepEqual(peer, l.peer) {
			m.update(func() { m.receiveLocked(l, peer) })
		}
		isMisdirected := peer.Address != address && slices.Contains(m.voters, peer.Address)
		switch {
		case address == "":
		case peer.Process == m.status().Process:
			return errSelf
		case isMisdirected && time.Since(began) > resolveEvery:
			return errMisdirected
		}
		if first {
			tasks.Go(func() { l.serveStreams(peer.Process, handle) })
		}
	}
}

func (m *mesh) receiveLocked(l *link, peer status) {
	l.peer = peer
	if peer.Process != m.self.Process && !slices.Contains(m.links, l) {
		delete(m.own, l.address)
		m.links = append(m.links, l)
		l.due.Raise() // the link has missed the calls of publish so far
	}
}

func (m *mesh) sendStatus(ctx context.Context, l *link, control net.Conn) {
	statuses := json.NewEncoder(control)
	for statuses.Encode(m.status()) == nil && l.due.Wait(ctx, backoff.NextTick(statusEvery)) {
	}
}

func (l *link) serveStreams(process string, handle streamHandler) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for {
		nc, err := l.session.Accept()
		if err != nil {
			return
		}
		tasks.Go(func() { handle(process, stream{nc}) })
	}
}

// wholeFrames sends the header of a data frame together with its body. yamux writes them separately, which would double
// the packets and wake-ups for each of etcd's heartbeats.
type wholeFrames struct {
	net.Conn
	pending []byte
}

func (w *wholeFrames) Write(p []byte) (int, error) {
	const headerBytes, typeData = 12, 0
	expectsBody := len(w.pending) == 0 && len(p) == headerBytes && p[1] == typeData
	w.pending = append(w.pending, p...)
	if expectsBody {
		return len(p), nil
	}
	_, err := w.Conn.Write(w.pending)
	w.pending = w.pending[:0]
	return len(p), err
}

// stream is a stream of yamux whose Close also ends pending reads.
type stream struct{ net.Conn }

func (s stream) Close() error { return errors.Join(s.SetDeadline(time.Now()), s.Conn.Close()) }

func (m *mesh) status() status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.self
}

// publish replaces the own status.
func (m *mesh) publish(self status) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if reflect.DeepEqual(self, m.self) {
		return
	}
	m.self = self
	for _, l := range m.links {
		l.due.Raise()
	}
}

func (m *mesh) view() view {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := view{self: m.self, all: []status{m.self}}
	for _, l := range m.links {
		if _, known := v.process(l.peer.Process); !known {
			v.all = append(v.all, l.peer)
		}
	}
	for _, address := range m.voters {
		entry := listed{address: address, failure: m.failures[address]}
		if m.own[address] {
			entry.process = m.self.Process
		} else if at := slices.IndexFunc(m.links, func(l *link) bool { return l.address == address }); at >= 0 {
			entry.process = m.links[at].peer.Process
		}
		v.listed = append(v.listed, entry)
	}
	return v
}

var errNoLink = errors.New("the voter is not connected")

// open opens a stream to the plugin with a process id.
func (m *mesh) open(process string) (net.Conn, error) {
	var session *yamux.Session
	m.mu.Lock()
	if at := slices.IndexFunc(m.links, func(l *link) bool { return l.peer.Process == process }); at >= 0 {
		session = m.links[at].session
	}
	m.mu.Unlock()
	if session == nil {
		return nil, errNoLink
	}
	nc, err := session.Open()
	if err != nil {
		return nil, err
	}
	return stream{nc}, nil
}
