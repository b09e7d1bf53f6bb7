// Package link is a connection to a server on which requests are answered in order. A Session replaces it when it ends.
//
// # The Go client in a cluster
//
// METADATA names the leader of each partition. A Producer has one link per leader (leader.go), and a Consumer one
// goroutine with a connection per leader (fetch/leader.go). If a leader cannot be reached, its requests go to another
// broker that the client knows, which forwards them. A partition changes its link only when all its requests have an
// answer (producer/route.go), so batches keep their order. While requests fail or are overdue, the client makes surveys
// of METADATA, and the highest leader epoch wins (survey.go). Outside the brokers' network, the client looks for the
// leaders at the addresses that the user has named (outside.go).
package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Options are shared by all links of a client. They are immutable, except Known.
type Options struct {
	Errors        fault.Maker
	InFlightBytes int // limit for the sizes of unanswered requests
	ControlLine   int // the server's limit for a line
	PingInterval  time.Duration
	WriteTimeout  time.Duration

	// Connect opens a connection to a broker and greets it. It returns an error if another broker answers at the
	// address. If b has only an address, any server may answer.
	Connect func(ctx context.Context, b Broker) (net.Conn, *line.FrameParser, error)
	// Token returns a token with which a connection renews its login. It is nil if logins are not renewed.
	Token func(context.Context) (string, error)

	Servers []string // HOST:PORT; named by the user
	Local   bool     // the server is a Unix socket, and no other broker is used
	Known   Known    // updated while the links are used
	Once    bool     // no retries
	Backoff backoff.Backoff
	Log     *slog.Logger
	// Connected and Disconnected are called after a connection was opened or has ended, unless this side closed it.
	Connected    func(purpose, address string, tries int)
	Disconnected func(purpose, address string, err error)
	// Refused is called if a limit, a failure of TLS or an outage of the login prevents a connection, and the attempts continue.
	Refused func(err error)
}

// Handler receives frames that answer no request. The link's reader makes one call at a time.
type Handler interface {
	// Message handles a MSG or HMSG, or an ASSIGN or REVOKE after a JOIN. An error ends the link. The frame is valid
	// during the call.
	Message(f *line.Frame) error
	// Async handles an error of the server that belongs to no request.
	Async(code errcode.Code, err error)
	// Drained is called after all frames of one read. It may block. An error ends the link.
	Drained() error
	// Ended is called once, as the last call, with the reason for which the link ended.
	Ended(err error)
}

// Answer is the final answer of a request. Its slices are valid during the callback.
type Answer struct {
	Detail []byte // the text after +OK
	Data   []byte // the body of DATA
	Err    error
}

// Completion gets the outcome of a publish.
type Completion interface {
	Complete(ack Ack, err error)
}

// Request is a request that waits for its answer. Either Ack or Done is set. A PING has Done or neither.
type Request struct {
	Ack  Completion
	Done func(Answer)
	Ping bool

	isRenewal bool  // a refusal does not end the connection
	start     int64 // position of the request's first byte in all output of the link
	size      int   // bytes counted as in flight
}

func (r *Request) finish(ack Ack, a Answer) {
	switch {
	case r.Ack != nil:
		r.Ack.Complete(ack, a.Err)
	case r.Done != nil:
		r.Done(a)
	}
}

// Link is a connection with one reader and one writer.
type Link struct {
	Parts iolock.Mutex // held while a batch is sent in parts, of which the server keeps one at a time

	conn    net.Conn
	parser  *line.FrameParser // reader only
	handler Handler
	opt     *Options
	renewal *Renewal  // nil without Options.Token
	acks    ackReader // reader only

	reads   atomic.Int64 // counts reads from the socket
	blocked atomic.Bool  // the reader waits for its handler
	dead    atomic.Bool  // set by Fail

	wake       chan struct{} // one slot; wakes the writer
	dying      chan struct{} // closed by Fail
	writerGone chan struct{}
	wg         sync.WaitGroup
	pieces     net.Buffers // used by the writer only: all data to write
	vector     net.Buffers // used by the writer only: the part for one system call

	out outbox
}

// New starts to use a connection on which the server was greeted.
func New(conn net.Conn, parser *line.FrameParser, h Handler, opt *Options) *Link {
	l := Prepare(conn, parser, h, opt)
	l.Start()
	return l
}

// Prepare returns a link that only queues requests. It calls neither their callbacks nor the handler before Start.
func Prepare(conn net.Conn, parser *line.FrameParser, h Handler, opt *Options) *Link {
	l := &Link{conn: conn, parser: parser, handler: h, opt: opt}
	l.wake = make(chan struct{}, 1)
	l.dying = make(chan struct{})
	l.writerGone = make(chan struct{})
	l.out.room = make(chan struct{})
	if opt.Token != nil {
		l.renewal = NewRenewal(opt, func(text string, done func(Answer)) {
			_ = l.Send(text, Request{Done: done, isRenewal: true}) // it fails only if the link has ended
		})
	}
	return l
}

// Start starts the reader and the writer of a prepared link.
func (l *Link) Start() {
	l.wg.Go(l.read)
	l.wg.Go(l.write)
	if l.renewal != nil {
		l.wg.Go(func() {
			ctx, cancel := Until(context.Background(), l.dying)
			defer cancel()
			l.renewal.Run(ctx)
		})
	}
}

// Close ends the link and waits for its goroutines. It may be called twice, but not from a callback.
func (l *Link) Close() {
	l.Fail(fault.ErrClosed)
	l.wg.Wait()
}

// Wait waits for the end of the link and of its goroutines.
func (l *Link) Wait() { l.wg.Wait() }

// Fail ends the link. Only the first call sets the reason.
func (l *Link) Fail(err error) {
	l.out.Lock()
	defer l.out.Unlock()
	l.failLocked(err)
}

func (l *Link) failLocked(err error) {
	if l.out.err != nil {
		return
	}
	l.out.err = err
	l.dead.Store(true)
	close(l.dying)
	l.conn.Close() // wakes reader and writer
}

// HasEnded reports whether the link has ended. Its goroutines may still run.
func (l *Link) HasEnded() bool { return l.dead.Load() }

// reason returns why the link ended.
func (l *Link) reason() error {
	l.out.Lock()
	defer l.out.Unlock()
	return l.out.err
}

func (l *Link) read() {
	err := l.readFrames()
	hasExpired := errors.Is(err, errcode.ErrExpired) // the server has not read the pending requests
	l.Fail(err)
	<-l.writerGone // afterwards, l.out.written does not change
	l.out.Lock()
	err = l.out.err
	left, written := l.out.pending, l.out.written
	l.out.pending, l.out.inFlight = ring{}, 0
	l.out.Unlock()
	for {
		r, ok := left.pop()
		if !ok {
			break
		}
		r.finish(Ack{}, Answer{Err: l.opt.Errors.Link(r.start < written && !hasExpired, err)})
	}
	l.handler.Ended(err)
}

// readFrames reads until the stream ends and returns the reason, which is never nil.
func (l *Link) readFrames() error {
	var f line.Frame
	var notice error // the last error without a request; it often explains why the link ends
	for {
		freed := 0
		for {
			ok, err := l.parser.Next(&f)
			if err != nil {
				return fmt.Errorf("%w: %w", fault.ErrProtocol, err)
			}
			if !ok {
				break
			}
			if l.opt.IsExpiry(&f) {
				l.Fail(errcode.ErrExpired)
				_ = l.handler.Drained() // delivers the records before this frame; the link has ended in any case
				return errcode.ErrExpired
			}
			n, word, err := l.handle(&f)
			if err != nil {
				return err
			}
			freed += n
			if word != nil {
				notice = word
			}
		}
		l.release(freed)
		l.blocked.Store(true)
		err := l.handler.Drained()
		l.blocked.Store(false)
		if err != nil {
			return err
		}
		n, err := l.conn.Read(l.parser.Buffer())
		l.parser.Advance(n)
		l.reads.Add(1)
		if err == nil || n > 0 && errors.Is(err, io.EOF) {
			continue
		}
		if errors.Is(err, io.EOF) {
			err = errors.New("server closed the connection")
		}
		if notice != nil {
			return fmt.Errorf("%w: %w", err, notice)
		}
		return err
	}
}

// handle processes one frame. freed is the number of in-flight bytes of its request; notice is an error that belongs to
// no request.
func (l *Link) handle(f *line.Frame) (freed int, notice, err error) {
	switch f.Kind {
	case line.FrameMsg, line.FrameHMsg, line.FrameAssign, line.FrameRevoke:
		return 0, nil, l.handler.Message(f)
	case line.FramePing:
		l.pong()
		return 0, nil, nil
	case line.FrameInfo: // an update of the server's first INFO
		if !l.opt.Local {
			l.opt.Known.Read(f.Detail)
		}
		return 0, nil, nil
	case line.FrameAsyncErr:
		return 0, l.async(f), nil
	}
	l.out.Lock()
	r, ok := l.out.pending.pop()
	if ok && r.Ping {
		l.out.pings--
	}
	l.out.Unlock()
	if !ok && f.Kind == line.FrameErr { // an error that the server sends before it closes the connection
		return 0, l.async(f), nil
	}
	if !ok || f.Kind != line.FrameErr && r.Ping != (f.Kind == line.FramePong) {
		if ok {
			r.finish(Ack{}, Answer{Err: l.opt.Errors.Link(true, fault.ErrProtocol)})
		}
		return 0, nil, fault.Violation("an answer that no request waits for")
	}
	err = l.answer(&r, f)
	if f.Kind == line.FrameErr && errcode.Code(f.Code).Closes() && !r.isRenewal {
		notice = ServerError(f, l.opt.Errors)
	}
	return r.size, notice, err
}

// async handles an error that answers no request, and returns it.
func (l *Link) async(f *line.Frame) error {
	code := errcode.Code(f.Code)
	err := l.opt.Errors.Server(code, string(f.Detail), true)
	l.handler.Async(code, err)
	return err
}

func (l *Link) answer(r *Request, f *line.Frame) error {
	if f.Kind == line.FrameErr {
		r.finish(Ack{}, Answer{Err: ServerError(f, l.opt.Errors)})
		return nil
	}
	if r.Ack == nil {
		r.finish(Ack{}, Answer{Detail: f.Detail, Data: f.Payload})
		return nil
	}
	ack, err := l.acks.read(f.Detail)
	if err != nil {
		r.Ack.Complete(Ack{}, l.opt.Errors.Link(true, err))
		return err
	}
	r.Ack.Complete(ack, nil)
	return nil
}

// ServerError returns the error for a -ERR frame.
func ServerError(f *line.Frame, m fault.Maker) error {
	return m.Server(errcode.Code(f.Code), string(f.Detail), f.Kind == line.FrameAsyncErr)
}
