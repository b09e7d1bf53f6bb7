package trunkline

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// batch holds the records from one read of the socket.
type batch struct {
	records []Record
	err     error // an error to yield after the records; it does not end the stream
}

// batchesMax is how many batches may wait for a slow consumer. A few are enough to keep the socket busy; beyond them
// TCP slows the server down. A batch is at most the parser's buffer of 64 KiB, or one larger record.
const batchesMax = 4

// stream delivers records from a link, or from several links in turn. The link's reader makes all calls of its handler.
type stream struct {
	client *Client
	dialer link.Dialer
	about  string        // what the stream does, for error messages
	queue  chan batch    // closed after the last batch
	stop   chan struct{} // closed by close, so that the link's reader does not wait for the consumer
	halted atomic.Bool
	first  chan struct{} // closed when the first record has arrived
	waits  atomic.Int64  // number of records in queue and current
	keeper sync.WaitGroup

	mu   sync.Mutex
	link *link.Link // guarded by mu; the newest link

	// The batch being yielded. Only one iteration at a time uses it.
	current batch
	used    atomic.Bool

	// Used by the link's reader.
	building batchBuilder
	resumer  *resumer // nil: the stream ends with its link
	seen     bool
	whole    bool  // the request was answered, so no more records follow
	final    error // set before queue is closed: why the stream ended; nil after a complete GET
}

// batchBuilder collects the records of the next batch.
type batchBuilder struct {
	ready []batch // complete, but not handed over yet
	next  batch
	arena arena
	topic string
	names names
	head  []record.Header // memory for the headers of one message
}

// newStream opens a stream. If resumeAt is an address, the stream continues on a new link when its link ends. newStream
// tries to connect until ctx ends, according to the client's options.
func (c *Client) newStream(ctx context.Context, about, resumeAt string) (*stream, error) {
	s := &stream{
		client: c, about: about, queue: make(chan batch, batchesMax), stop: make(chan struct{}), first: make(chan struct{}),
	}
	s.building.names = make(names)
	if err := c.add(s); err != nil {
		return nil, err
	}
	ctx, cancel := link.Until(ctx, s.stop)
	defer cancel()
	s.dialer = link.NewDialer(&c.opt.Options, about, true)
	if resumeAt != "" {
		s.resumer = newResumer(s, resumeAt)
	}
	conn, parser, address, err := s.dialer.Connect(ctx)
	if err == nil {
		err = s.open(conn, parser, address)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// open starts to use a connection, unless the stream was closed in the meantime.
func (s *stream) open(conn net.Conn, parser *line.FrameParser, address string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.halted.Load() {
		conn.Close()
		return ErrClosed
	}
	s.link = link.Prepare(conn, parser, &streamLink{stream: s, address: address}, &s.client.opt.Options)
	if s.resumer != nil {
		s.resumer.attach(s.link)
	}
	s.link.Start()
	return nil
}

// streamLink is the handler of one of the links of a stream.
type streamLink struct {
	stream  *stream
	address string
	revoked error // the server has ended the subscription; used by the link's reader
}

func (h *streamLink) Message(f *line.Frame) error {
	if f.Kind != line.FrameMsg && f.Kind != line.FrameHMsg {
		return violation("an event of a consumer group that was not joined")
	}
	if string(f.SID) == replySID && len(f.Payload) == 0 && bytes.HasPrefix(f.Header, []byte("NATS/1.0 503")) {
		h.stream.report(ErrNoResponders)
		return nil
	}
	return h.stream.message(f)
}

func (h *streamLink) Drained() error { return cmp.Or(h.stream.drained(), h.revoked) }

func (h *streamLink) Async(code errcode.Code, err error) {
	if h.stream.whole && code == errcode.NotAuthenticated { // the GET was answered before the login ended
		return
	}
	r := h.stream.resumer
	if code == errcode.NotAllowed && (r == nil || r.isRevoked(err)) {
		h.revoked = &finalError{err}
	} else if r == nil || code != errcode.TopicDeleted || r.tracker.TopicDeleted(err) {
		h.stream.report(err)
	}
}

func (h *streamLink) Ended(err error) {
	s := h.stream
	s.dialer.ReportEnd(h.address, err)
	if s.resumer != nil {
		s.resumer.lost = err // read by keepConnected after the link's goroutines have ended
		return
	}
	s.finish(err)
}

// finish marks the end of the stream.
func (s *stream) finish(err error) {
	if !s.whole {
		s.final = err
	}
	close(s.queue)
}

// close ends the stream and waits for its goroutines; safe to call twice.
func (s *stream) close() {
	s.client.drop(s)
	s.mu.Lock()
	if !s.halted.Swap(true) {
		close(s.stop)
	}
	l := s.link
	s.mu.Unlock()
	if l != nil {
		l.Close()
	}
	s.keeper.Wait()
}

// report queues an error that does not end the stream after the records received so far.
func (s *stream) report(err error) {
	s.building.next.err = err
	s.cut()
}

// cut ends the current batch.
func (s *stream) cut() {
	g := &s.building
	g.ready = append(g.ready, g.next)
	g.next = batch{records: make([]Record, 0, min(len(g.next.records), recordsAhead))}
}

// recordsAhead limits the initial capacity of a batch. Up to this limit, it is the size of the previous batch.
const recordsAhead = 256

func (s *stream) drained() error {
	g := &s.building
	if len(g.next.records) > 0 {
		s.cut()
	}
	for i, b := range g.ready {
		g.ready[i] = batch{}
		s.waits.Add(int64(len(b.records)))
		select { // the end of the link is not a case here, because received records are delivered anyway
		case s.queue <- b:
		case <-s.stop:
			return ErrClosed
		}
	}
	g.ready = g.ready[:0]
	if s.whole {
		return ErrClosed
	}
	return nil
}

func (s *stream) message(f *line.Frame) error {
	g := &s.building
	at, topic := g.address(f)
	if r := s.resumer; r != nil && !r.accept(topic, at.Partition, Offset(at.Position.N), f.SID) {
		return nil
	}
	out, err := g.record(f, topic, &at)
	if err != nil {
		return err
	}
	if s.resumer != nil && at.Position.N >= 0 {
		s.resumer.tracker.NoteTimestamp(out.Timestamp)
	}
	g.next.records = append(g.next.records, out)
	if !s.seen {
		s.seen = true
		close(s.first)
	}
	return nil
}

// address returns the address of the record in a MSG or HMSG, and its topic. A live message has a subject but no
// position: its partition and offset are -1.
func (g *batchBuilder) address(f *line.Frame) (_ address.Address, topic string) {
	a, err := address.Parse(f.Subject)
	if err != nil || a.Position.Kind != address.Offset || a.Partition < 0 {
		a = address.ParseLiteral(f.Subject)
		a.Partition, a.Position.N = -1, -1
	}
	return a, link.Intern(&g.topic, a.Topic)
}

// record returns the record in a MSG or HMSG, with the result of address.
func (g *batchBuilder) record(f *line.Frame, topic string, at *address.Address) (Record, error) {
	live := at.Partition < 0
	header, value := g.arena.clone(f.Header), g.arena.clone(f.Payload) // copies, because the parser reuses its buffer
	in := record.Record{Value: value, Headers: g.head[:0]}
	if live {
		in.Timestamp = time.Now().UnixMilli()
	}
	if f.Kind == line.FrameHMsg {
		if _, err := line.ParseHeaders(header, &in); err != nil && !live {
			return Record{}, violation("the headers of %.80q cannot be read: %v", f.Subject, err)
		} else if err != nil { // a live message may have a NATS status instead of headers
			in.Headers = in.Headers[:0]
		}
	}
	g.head = in.Headers
	out := Record{
		Topic: topic, Partition: at.Partition, Offset: Offset(at.Position.N),
		Timestamp: time.UnixMilli(in.Timestamp).UTC(), Key: in.Key, Value: in.Value,
	}
	if len(in.Headers) > 0 {
		out.Headers = make([]Header, len(in.Headers))
		for i, h := range in.Headers {
			out.Headers[i] = Header{Name: g.names.of(h.Key), Value: h.Value}
		}
	}
	return out, nil
}

// messages yields records until the stream ends, ctx ends or the caller breaks the loop. Only one iteration may run at
// a time.
func (s *stream) messages(ctx context.Context) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		if s.used.Swap(true) {
			yield(nil, invalid("another iteration over the same records is under way"))
			return
		}
		defer s.used.Store(false)
		for {
			for len(s.current.records) > 0 {
				if s.halted.Load() {
					yield(nil, ErrClosed)
					return
				}
				r := &s.current.records[0]
				s.current.records = s.current.records[1:]
				s.waits.Add(-1)
				if !yield(r, nil) {
					return
				}
			}
			if err := s.current.err; err != nil {
				s.current.err = nil
				if !yield(nil, err) {
					return
				}
			}
			more, err := s.receive(ctx)
			if err != nil {
				yield(nil, err)
				return
			}
			if !more {
				return
			}
		}
	}
}

// receive waits for the next batch. It returns false if the stream has ended without an error.
func (s *stream) receive(ctx context.Context) (bool, error) {
	select {
	case b, ok := <-s.queue:
		switch {
		case s.halted.Load():
			return false, ErrClosed
		case ok:
			s.current = b
			return true, nil
		case s.final != nil:
			return false, fmt.Errorf("%s: %w", s.about, s.final)
		}
		return false, nil
	case <-s.stop:
		return false, ErrClosed
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}
