package remote

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// patience limits each wait of a test.
const patience = 30 * time.Second

var quiet = slog.New(slog.DiscardHandler)

// memoryLog keeps its batches.
type memoryLog struct {
	commitlog.Log // nil: the tests call no other methods

	mu      sync.Mutex
	batches []record.Batch
}

func (l *memoryLog) Append(_ context.Context, g logio.WriteGroup) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for rest := slices.Clone(g.Bytes); len(rest) > 0; {
		b := record.Batch(rest)[:record.Batch(rest).Size()]
		l.batches = append(l.batches, b)
		rest = rest[len(b):]
	}
	return nil
}

func (l *memoryLog) End() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.batches) == 0 {
		return 0
	}
	return l.batches[len(l.batches)-1].NextOffset()
}

func (l *memoryLog) Durable() record.Offset { return l.End() }
func (l *memoryLog) Epoch() record.Epoch    { return 0 }
func (l *memoryLog) Aged() bool             { return false }
func (l *memoryLog) Stats() logio.Stats     { return logio.Stats{Confirmed: l.End(), Segments: 1} }

func (l *memoryLog) FirstSince(context.Context, int64) record.Offset { return 0 }

func (l *memoryLog) Reader(_ context.Context, from record.Offset) (commitlog.Reader, error) {
	if from > l.End() {
		return nil, storage.ErrOffsetOutOfRange
	}
	return &memoryReader{log: l, next: from}, nil
}

type memoryReader struct {
	commitlog.Reader
	log  *memoryLog
	next record.Offset
}

func (r *memoryReader) Next(_ context.Context, end record.Offset) (record.Batch, error) {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	for _, b := range r.log.batches {
		if r.next < end && b.NextOffset() > r.next {
			r.next = b.NextOffset()
			return b, nil
		}
	}
	return nil, logio.ErrEnd
}

func (r *memoryReader) Idle() {}

// values returns the values of all records.
func (l *memoryLog) values() (all []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var r record.Record
	for _, b := range l.batches {
		it := record.NewIterator(b)
		for _, ok := it.Next(&r); ok; _, ok = it.Next(&r) {
			all = append(all, string(r.Value))
		}
	}
	return all
}

// pair has two brokers. Broker 1 uses partitions that broker 2 leads.
type pair struct {
	user, leader *peer.Mesh
	logs         *Logs
	server       *Server
	proxy        *proxy     // between the two
	ended        chan error // why connections from broker 1 to broker 2 have ended

	mu    sync.Mutex
	parts map[string]*commitlog.Partition // of the leader, by topic id
	// open is called before the leader looks up a partition; nil: not at all.
	open func(ctx context.Context, topicID string) *errcode.Error
}

// newPair returns two brokers that connect. serve carries out the requests to broker 2. If it is nil, broker 2 has a
// Server.
func newPair(t *testing.T, serve func(*peer.Request)) *pair {
	t.Helper()
	p := &pair{ended: make(chan error, 1), parts: make(map[string]*commitlog.Partition)}
	options := func(id int32) peer.Options {
		return peer.Options{
			Self:  func() peer.Identity { return peer.Identity{Cluster: "c", Broker: id, Incarnation: 1, Level: 1} },
			Trust: peer.Trust{Secrets: [][]byte{[]byte("secret")}}, Logger: quiet, Event: func(int32, peer.Message) {},
		}
	}
	p.server = NewServer(
		func(ctx context.Context, topicID string, _ partition.ID) (*commitlog.Partition, *errcode.Error) {
			p.mu.Lock()
			open := p.open
			p.mu.Unlock()
			if open != nil {
				if fault := open(ctx, topicID); fault != nil {
					return nil, fault
				}
			}
			if part := p.partition(topicID); part != nil {
				return part, nil
			}
			return nil, errcode.New(errcode.StorageUnavailable, "broker 2 does not lead the partition", "try again")
		},
		func(topicID string, _ partition.ID) *commitlog.Partition { return p.partition(topicID) },
	)
	leads := options(2)
	if leads.Serve, leads.Gone = serve, p.server.Gone; serve == nil {
		leads.Serve = p.server.Serve
	}
	p.leader = peer.New(leads)
	p.proxy = newProxy(t, listen(t, func(nc net.Conn) { greet(p.leader, nc) }))

	p.logs = NewLogs(func(id int32) *peer.Link { return p.user.Link(id) })
	uses := options(1)
	uses.Up = func(l *peer.Link) { p.logs.Connected(l.Broker()) }
	uses.Down = func(l *peer.Link) {
		select {
		case p.ended <- l.Down():
		default:
		}
	}
	uses.Event = func(from int32, m peer.Message) { p.logs.Moved(from, &m); m.Free() }
	p.user = peer.New(uses)
	t.Cleanup(func() {
		p.user.Close()
		p.leader.Close()
		p.server.Wait()
	})
	p.user.Follow(map[int32]string{2: p.proxy.address})
	return p
}

// greet reads the first line of a connection from a broker, as a server does.
func greet(m *peer.Mesh, nc net.Conn) {
	text, err := bufio.NewReader(nc).ReadString('\n')
	if err != nil {
		_ = nc.Close()
		return
	}
	m.Adopt(nc, []byte(strings.TrimPrefix(strings.TrimSpace(text), peer.Verb+" ")))
}

// listen calls serve for each connection to the address that it returns.
func listen(t *testing.T, serve func(net.Conn)) (address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() { serve(nc) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		tasks.Wait()
	})
	return l.Addr().String()
}

func (p *pair) partition(topicID string) *commitlog.Partition {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.parts[topicID]
}

// connected waits until broker 1 can use the partitions of broker 2.
func (p *pair) connected() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return p.user.Link(2).Connected(ctx)
}

// topic is a partition as both brokers see it.
type topic struct {
	name         storage.Partition
	stored       *memoryLog // at the leader
	leader, user *commitlog.Partition
	log          *Log // of user
}

// create creates a partition. number distinguishes it from others.
func (p *pair) create(number int) *topic {
	name := storage.Partition{Topic: "t", TopicID: fmt.Sprintf("%032x", number)}
	o := commitlog.Options{PublishTimeout: patience, Durable: "disk", Set: commitlog.Settings{MessageBytes: 1 << 20}, Logger: quiet}
	t := &topic{name: name, stored: &memoryLog{}, log: p.logs.Open(name, 2)}
	t.leader = commitlog.Open(name, t.stored, o)
	p.mu.Lock()
	p.parts[name.TopicID] = t.leader
	p.mu.Unlock()
	t.user = commitlog.OpenRemote(name, t.log, o)
	return t
}

func (t *topic) close() {
	over := errcode.New(errcode.ShuttingDown, "the test is over", "")
	t.user.Close(over)
	t.leader.Close(over)
	_ = t.log.Close(context.Background())
}

// batch returns a batch with one record.
func batch(value string) []byte {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte(value)})
	return b.Finish(0, 0)
}

// outcomes is a completion.
type outcomes chan commitlog.Outcome

func (o outcomes) Resolved(r commitlog.Outcome) { o <- r }

// get returns the next outcome.
func (o outcomes) get() (commitlog.Outcome, error) {
	select {
	case r := <-o:
		return r, nil
	case <-time.After(patience):
		return commitlog.Outcome{}, errors.New("there is no outcome")
	}
}
