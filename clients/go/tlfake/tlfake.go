// Package tlfake is a Trunkline server in memory, for the tests of programs that use one:
//
//	server, err := tlfake.New()
//	…
//	defer server.Close()
//	client, err := trunkline.Dial(ctx, server.Address())
//	server.Fail(errcode.StorageUnavailable, 3) // the next three publishes
//
// It listens on a real socket. The same recorded sessions test this package and the real server. It supports topics,
// partitions, offsets, keys, headers, timestamps, partition plans, long polls, recorded subjects and consumer groups.
// Records are kept only in memory, whatever durability an answer states. Settings about segments, retention, syncs and
// replicas are stored and returned but have no effect. Messages on live subjects are delivered, but reply subjects get
// no acknowledgements and no "no responders" notice. GROUP REDRIVE finds no failed records. JetStream's API is not
// supported.
//
// The scope of this package is fixed: it does not get the server's new features. Fail can return any error code, and
// tests that need more should start a real server.
//
// With WithBrokers, the server acts as a cluster, whose brokers StopBroker and StartBroker stop and start. SetOffline
// takes the partitions of a broker offline.
//
// Fail, FailAfter, Disconnect, CutAfter, Refuse and EndSessions cause faults. A Server is safe for concurrent use.
package tlfake

import (
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Option configures a Server.
type Option func(*options)

type options struct {
	partitions int32
	autoCreate bool
	maxPayload int
	brokers    int
}

// WithPartitions sets the number of partitions of a topic that is created without this setting, 1 by default.
func WithPartitions(n int) Option { return func(o *options) { o.partitions = int32(max(n, 1)) } }

// WithoutAutoCreate makes publishes to a topic that does not exist fail, as a server with topics.auto_create: false
// does.
func WithoutAutoCreate() Option { return func(o *options) { o.autoCreate = false } }

// WithMaxPayload sets the largest payload, 1 MiB by default.
func WithMaxPayload(n int) Option { return func(o *options) { o.maxPayload = max(n, 1) } }

const (
	controlLine       = 4096
	maxPayloadDefault = 1 << 20
)

// Server is a server in memory.
type Server struct {
	opt     options
	brokers []*broker // by id, beginning with 1
	wg      sync.WaitGroup
	done    chan struct{} // closed by Close

	mu      sync.Mutex
	topics  map[string]*topic
	groups  map[string]*consumers // guarded by mu
	changed chan struct{}         // guarded by mu; closed with every change of topics or logs
	conns   map[*conn]struct{}
	nextID  uint64
	ids     int
	floor   int64    // guarded by mu; the highest plan version of a deleted topic; the plans of new topics begin above it
	faults  []*fault // guarded by mu
	cuts    int      // guarded by mu; number of publishes until a connection is cut; 0: never
	refuse  bool     // guarded by mu
	closed  bool     // guarded by mu

	moves         int    // guarded by mu; number of times that MoveLeaders was called
	metadataError string // guarded by mu; the metadata_error of CLUSTER INFO

	forwarded int // guarded by mu; number of requests for partitions that other brokers lead
}

// fault makes requests fail.
type fault struct {
	code  errcode.Code
	left  int
	after bool // carry out the request before failing it
	verbs []line.Verb
}

// New starts a server on a free port of the loopback address.
func New(opts ...Option) (*Server, error) {
	s := &Server{
		opt:  options{partitions: 1, autoCreate: true, maxPayload: maxPayloadDefault, brokers: 1},
		done: make(chan struct{}), topics: make(map[string]*topic), changed: make(chan struct{}), conns: make(map[*conn]struct{}),
	}
	for _, opt := range opts {
		opt(&s.opt)
	}
	for id := 1; id <= s.opt.brokers; id++ {
		s.brokers = append(s.brokers, &broker{id: id, stopped: true})
	}
	for id := 1; id <= s.opt.brokers; id++ {
		if err := s.StartBroker(id); err != nil {
			_ = s.Close()
			return nil, err
		}
	}
	return s, nil
}

// Address returns the HOST:PORT on which the server listens. With several brokers, it is that of the first one.
func (s *Server) Address() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.brokers[0].listener.Addr().String()
}

// Close ends the server and its connections, and waits for its goroutines. It is safe to call twice.
func (s *Server) Close() error {
	s.mu.Lock()
	if !s.closed {
		close(s.done)
	}
	s.closed = true
	var failed error
	for _, b := range s.brokers {
		if b.stopped {
			continue
		}
		if err := b.listener.Close(); err != nil && !isClosed(err) {
			failed = err
		}
	}
	s.mu.Unlock()
	s.Disconnect()
	s.wg.Wait()
	return failed
}

// Fail makes the next n requests fail with a code. It applies to requests with the given verbs, or to all publishes if
// no verb is given. The requests are not carried out, even if the code stands for an unknown outcome.
func (s *Server) Fail(code errcode.Code, n int, verbs ...line.Verb) { s.fail(code, n, false, verbs) }

// FailAfter works like Fail but carries out the request first, as can happen with codes whose outcome is unknown.
func (s *Server) FailAfter(code errcode.Code, n int, verbs ...line.Verb) {
	s.fail(code, n, true, verbs)
}

func (s *Server) fail(code errcode.Code, n int, after bool, verbs []line.Verb) {
	if len(verbs) == 0 {
		verbs = []line.Verb{line.Produce, line.Pub, line.HPub, line.Send}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, &fault{code: code, left: n, after: after, verbs: verbs})
}

// Mend removes all faults set by Fail, FailAfter and CutAfter.
func (s *Server) Mend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults, s.cuts = nil, 0
}

// CutAfter cuts the connection of the n-th publish from now on. That publish is carried out, but not answered.
func (s *Server) CutAfter(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cuts = n
}

// Disconnect cuts all connections.
func (s *Server) Disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.cut()
	}
}

// Refuse makes the server close new connections at once. Refuse(false) ends this.
func (s *Server) Refuse(refuse bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuse = refuse
}

// faultLocked returns the next fault for a verb, or nil.
func (s *Server) faultLocked(v line.Verb) *fault {
	for i, f := range s.faults {
		if !slices.Contains(f.verbs, v) {
			continue
		}
		if f.left--; f.left <= 0 {
			s.faults = slices.Delete(s.faults, i, i+1)
		}
		return f
	}
	return nil
}

func (f *fault) err() *errcode.Error {
	return errcode.New(f.code, "the test asked for this failure", "see tlfake")
}

// cutLocked counts a publish, and reports whether its connection must be cut.
func (s *Server) cutLocked() bool {
	if s.cuts == 0 {
		return false
	}
	s.cuts--
	return s.cuts == 0
}

// newIDLocked returns the id of a new topic or group.
func (s *Server) newIDLocked() string {
	s.ids++
	return hex.EncodeToString(fmt.Appendf(nil, "fake%012d", s.ids))
}

// byName returns the values of a map in the order of their keys.
func byName[T any](all map[string]T) []T {
	var list []T
	for _, name := range slices.Sorted(maps.Keys(all)) {
		list = append(list, all[name])
	}
	return list
}

func (s *Server) noteLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *Server) accept(b *broker, ln net.Listener) {
	for {
		nc, err := ln.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.closed || s.refuse || b.stopped {
			s.mu.Unlock()
			_ = nc.Close()
			continue
		}
		s.nextID++
		c := newConn(b, s, nc)
		s.conns[c] = struct{}{}
		s.mu.Unlock()
		s.wg.Go(c.run)
	}
}
