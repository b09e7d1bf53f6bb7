package peer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// Answer gets the answer to a request: either a message, which it must free, or a *RequestError. Messages of
// KindInterim may come before. It must not block.
type Answer func(m Message, err error)

// Link sends requests to one broker. It connects again whenever the connection has ended. It is safe for concurrent
// use.
type Link struct {
	broker  int32
	address string
	opt     *Options
	log     *slog.Logger
	redial  chan struct{} // one slot; see Mesh.Redial

	mu      sync.Mutex
	wire    *wire // nil: there is no connection
	why     error // why there is none
	lastID  uint64
	pending map[uint64]Answer
	changed chan struct{} // closed and replaced when a connection begins or ends
	tried   chan struct{} // closed when the first attempt to connect has succeeded or failed

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	done   sync.WaitGroup
}

func newLink(o *Options, broker int32, address string) *Link {
	l := &Link{
		broker: broker, address: address, opt: o, log: o.Logger.With("broker", broker, "address", address), why: errNew,
		pending: make(map[uint64]Answer), changed: make(chan struct{}),
		tried: make(chan struct{}), redial: make(chan struct{}, 1),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.done.Go(l.run)
	return l
}

// close ends the link for a reason. All requests have their answers when it returns.
func (l *Link) close(reason error) {
	l.cancel()
	l.mu.Lock()
	if l.why = reason; l.wire != nil {
		l.wire.close(reason)
	}
	l.mu.Unlock()
	l.done.Wait()
}

// redialPauses are short, because partitions are offline while their broker cannot be reached.
var redialPauses = backoff.Backoff{Min: 20 * time.Millisecond, Max: time.Second, Jitter: 0.2}

// run connects until the link is closed.
func (l *Link) run() {
	tried := sync.OnceFunc(func() { close(l.tried) })
	defer tried()
	failures, broken := 0, false
	for reported := ""; l.ctx.Err() == nil; {
		h, err := l.opt.dial(l.ctx, target{broker: l.broker, address: l.address})
		if err == nil {
			l.log.Info("connected to broker", "tls", h.binding != nil)
			err = l.serve(newWire(h.nc, h.in), tried)
			failures, reported, broken = 0, "", true
		}
		if l.ctx.Err() != nil {
			return
		}
		l.setReason(err)
		tried()
		if _, vacant := errors.AsType[vacantError](err); vacant && broken {
			broken = false
			l.opt.Vacant(l)
		}
		if text := err.Error(); text != reported {
			l.log.Warn("no connection to a broker; will retry", "err", err)
			reported = text
		}
		failures++
		select {
		case <-time.After(redialPauses.Pause(failures)):
		case <-l.redial:
		case <-l.ctx.Done():
		}
	}
}

func (l *Link) setReason(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.why = reasonOf(err)
}

// serve uses a connection until it ends, and returns the reason. It calls begun when requests can be sent.
func (l *Link) serve(w *wire, begun func()) error {
	stop := make(chan struct{})
	var tasks, writer sync.WaitGroup
	writer.Go(func() { _ = w.writeAll() })
	every := beatEvery
	if l.opt.Self().Replication {
		every = HeartbeatEvery
	}
	tasks.Go(func() { w.beat(every, stop) })
	l.setWire(w, nil)
	if l.ctx.Err() != nil { // close has not seen this connection
		w.close(errClosing)
	}
	begun()
	err := w.reason(w.receive(l.handle))
	if errors.Is(err, errLeaving) {
		w.finish(err)
		writer.Wait() // it sends what was queued
	}
	w.close(err)
	writer.Wait()
	close(stop)
	tasks.Wait()
	l.setWire(nil, err)
	return err
}

// setWire starts or ends the use of a connection. Requests without an answer fail when it ends.
func (l *Link) setWire(w *wire, why error) {
	why = reasonOf(why)
	l.mu.Lock()
	l.wire, l.why = w, why
	lost := l.pending
	l.pending = make(map[uint64]Answer)
	close(l.changed)
	l.changed = make(chan struct{})
	l.mu.Unlock()
	for _, answer := range lost {
		answer(Message{}, &RequestError{l.broker, ErrBroken, why})
	}
	if w != nil {
		l.opt.Up(l)
	} else {
		l.opt.Down(l)
	}
}

// handle passes a message on. It returns errLeaving if that was the last one.
func (l *Link) handle(m Message) error {
	l.mu.Lock()
	answer, isAnswer := l.pending[m.ID], m.Kind == KindAnswer || m.Kind == KindInterim
	if m.Kind == KindAnswer {
		delete(l.pending, m.ID)
	}
	if m.Kind == kindLeaving {
		l.wire, l.why = nil, errLeaving
	}
	over := l.wire == nil && len(l.pending) == 0
	l.mu.Unlock()
	switch {
	case m.Kind == kindLeaving:
		m.Free()
	case answer != nil && isAnswer:
		answer(m, nil)
	case isAnswer: // the caller does not wait any more
		m.Free()
	default:
		l.opt.Event(l.broker, m)
	}
	if over {
		return errLeaving
	}
	return nil
}

// Broker returns the id of the broker.
func (l *Link) Broker() int32 { return l.broker }

// Down returns why there is no connection, or nil.
func (l *Link) Down() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.wire != nil {
		return nil
	}
	return l.why
}

// Start sends a request whose body is the concatenation of parts. Requests arrive in the order of the calls. answer is
// called once, perhaps before Start returns. It returns the request's id for Forget.
func (l *Link) Start(kind Kind, answer Answer, parts ...[]byte) uint64 {
	l.mu.Lock()
	w, why := l.wire, l.why
	if w == nil {
		l.mu.Unlock()
		answer(Message{}, &RequestError{l.broker, ErrAway, why})
		return 0
	}
	l.lastID++
	id := l.lastID
	l.pending[id] = answer
	sent := w.send(kind, id, parts...)
	if !sent {
		delete(l.pending, id)
	}
	l.mu.Unlock()
	if !sent {
		answer(Message{}, &RequestError{l.broker, ErrAway, reasonOf(w.reason(errClosed))})
	}
	return id
}

// Forget makes a request fail with ErrBroken because its time is over. It has no effect after the answer.
func (l *Link) Forget(id uint64) {
	l.mu.Lock()
	answer := l.pending[id]
	delete(l.pending, id)
	l.mu.Unlock()
	if answer != nil {
		answer(Message{}, &RequestError{l.broker, ErrBroken, errLate})
	}
}

// Call sends a request and waits for its answer until ctx ends. The caller frees the message.
func (l *Link) Call(ctx context.Context, kind Kind, parts ...[]byte) (Message, error) {
	type result struct {
		m   Message
		err error
	}
	done := make(chan result, 1)
	id := l.Start(kind, func(m Message, err error) {
		if m.Kind == KindInterim {
			m.Free()
			return
		}
		done <- result{m, err}
	}, parts...)
	select {
	case r := <-done:
		return r.m, r.err
	case <-ctx.Done():
	}
	l.Forget(id)
	r := <-done
	return r.m, r.err
}

// Post sends a message without an answer. It returns false if it was not queued, because there is no connection or
// because more than bytesMax bytes wait.
func (l *Link) Post(kind Kind, bytesMax int, parts ...[]byte) bool {
	w := l.current()
	return w != nil && w.waiting() <= bytesMax && w.send(kind, 0, parts...)
}

// HasRoom reports whether there is a connection on which at most bytesMax bytes wait.
func (l *Link) HasRoom(bytesMax int) bool {
	w := l.current()
	return w != nil && w.waiting() <= bytesMax
}

func (l *Link) current() *wire {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.wire
}

// Tried returns a channel that is closed when the first attempt to connect has succeeded or failed.
func (l *Link) Tried() <-chan struct{} { return l.tried }

// Connected waits until there is a connection. It returns the reason why there is none when ctx ends, or when another
// link has replaced this one.
func (l *Link) Connected(ctx context.Context) error {
	for {
		l.mu.Lock()
		w, why, changed := l.wire, l.why, l.changed
		l.mu.Unlock()
		if w != nil {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return &RequestError{l.broker, ErrAway, why}
		case <-l.ctx.Done():
			return &RequestError{l.broker, ErrAway, errUnlisted}
		}
	}
}
