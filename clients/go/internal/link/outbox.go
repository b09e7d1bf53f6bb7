package link

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
)

// outbox is shared by the callers, the writer and the reader.
type outbox struct {
	sync.Mutex
	buf, spare     []byte       // guarded; output for the writer, and the writer's last buffer for reuse
	payloads, free []payloadRef // guarded; payloads to write between the bytes of buf, and the writer's last slice for reuse
	pong           bool         // guarded; buf contains a PONG
	queued         int64        // guarded; total size of all output so far
	written        int64        // guarded; size of the output that was written to the connection. Invariant: written <= queued.
	pending        ring         // guarded; the requests without an answer
	inFlight       int          // guarded; sum of the sizes of pending publishes
	pings          int          // guarded; number of this client's PINGs without an answer
	room           chan struct{}
	waiters        int   // guarded; callers that wait for room
	err            error // guarded; why the link ended
}

// payloadRef is a payload that is written from the caller's memory without a copy.
type payloadRef struct {
	at   int // position in the buffer after which it is written
	body []byte
	uses *atomic.Int32 // number of writers that use the memory; not reduced for data that a broken connection left unwritten
}

// RefBytesMin is the size from which a payload is written from the caller's memory instead of a copy.
const RefBytesMin = 16 << 10

// lockForRoom waits until a request of this size fits into the limit for bytes in flight. It returns with the outbox
// locked. A request above the limit is sent when no other is in flight.
func (l *Link) lockForRoom(ctx context.Context, size int) error {
	l.out.Lock()
	for {
		if l.out.err != nil {
			err := l.out.err
			l.out.Unlock()
			return l.opt.Errors.Link(false, err)
		}
		if size == 0 || l.out.inFlight == 0 || l.out.inFlight+size <= l.opt.InFlightBytes {
			return nil
		}
		l.out.waiters++
		room := l.out.room
		l.out.Unlock()
		var err error
		select {
		case <-room:
		case <-l.dying:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		l.out.Lock()
		l.out.waiters--
		if err != nil {
			l.out.Unlock()
			return err
		}
	}
}

// Publish queues a publish, which encode appends to the link's buffer. If encode fails, no byte is sent. encode must
// not block. Publish first waits until size fits into the limit for bytes in flight. With size 0 it does not wait.
func (l *Link) Publish(ctx context.Context, size int, done Completion, encode func(dst []byte) ([]byte, error)) error {
	if err := l.lockForRoom(ctx, size); err != nil {
		return err
	}
	before := len(l.out.buf)
	buf, err := encode(l.out.buf)
	if err != nil {
		l.out.buf = buf[:before]
		l.out.Unlock()
		return err
	}
	l.out.buf = buf
	l.commitAndUnlock(Request{Ack: done, size: size}, len(buf)-before)
	return nil
}

// SendEncoded queues a complete request, with its line ends. It waits like Publish.
func (l *Link) SendEncoded(ctx context.Context, encoded []byte, done func(Answer)) error {
	if err := l.lockForRoom(ctx, len(encoded)); err != nil {
		return err
	}
	l.out.buf = append(l.out.buf, encoded...)
	l.commitAndUnlock(Request{Done: done, size: len(encoded)}, len(encoded))
	return nil
}

// commitAndUnlock queues r, whose bytes were just appended to out.buf, wakes the writer and unlocks.
func (l *Link) commitAndUnlock(r Request, bytes int) {
	r.start = l.out.queued
	l.out.queued += int64(bytes)
	l.out.inFlight += r.size
	l.out.pending.push(r)
	l.out.Unlock()
	l.kick()
}

// Send queues a request that has no payload.
func (l *Link) Send(text string, r Request) error { return l.SendBody([]byte(text), nil, nil, r) }

// Unsent returns how many bytes of output are not written yet.
func (l *Link) Unsent() int64 {
	l.out.Lock()
	defer l.out.Unlock()
	return l.out.queued - l.out.written
}

// SendBody queues a request with its payload, or without one if body is nil. A large payload is written from the
// caller's memory. That memory must not change while uses is greater than 0.
func (l *Link) SendBody(text, body []byte, uses *atomic.Int32, r Request) error {
	if len(text) > l.opt.ControlLine && !hasToken(text) {
		return fault.Invalid("the request is longer than a control line of %d bytes", l.opt.ControlLine)
	}
	l.out.Lock()
	if err := l.out.err; err != nil {
		l.out.Unlock()
		return l.opt.Errors.Link(false, err)
	}
	before, extra := len(l.out.buf), 0
	l.out.buf = append(append(l.out.buf, text...), '\r', '\n')
	switch {
	case body == nil:
	case len(body) < RefBytesMin:
		l.out.buf = append(append(l.out.buf, body...), '\r', '\n')
	default:
		uses.Add(1)
		l.out.payloads = append(l.out.payloads, payloadRef{len(l.out.buf), body, uses})
		l.out.buf, extra = append(l.out.buf, '\r', '\n'), len(body)
	}
	if r.Ping {
		l.out.pings++
	}
	l.commitAndUnlock(r, len(l.out.buf)-before+extra)
	return nil
}

// hasToken reports whether a request contains a token, for which servers accept a longer line.
func hasToken(text []byte) bool {
	return bytes.HasPrefix(text, []byte("AUTH ")) || bytes.HasPrefix(text, []byte("USER TEST "))
}

// Call sends a request and waits for its answer. If ctx ends first, the server may still carry out the request.
func (l *Link) Call(ctx context.Context, text string, ping bool) (Answer, error) {
	return l.call(ctx, text, nil, ping)
}

// CallBody is Call for a request with a payload, which must not change afterwards.
func (l *Link) CallBody(ctx context.Context, text string, body []byte) (Answer, error) {
	return l.call(ctx, text, body, false)
}

func (l *Link) call(ctx context.Context, text string, body []byte, ping bool) (Answer, error) {
	got := make(chan Answer, 1)
	err := l.SendBody([]byte(text), body, new(atomic.Int32), Request{Ping: ping, Done: func(a Answer) {
		a.Detail, a.Data = append([]byte(nil), a.Detail...), append([]byte(nil), a.Data...)
		got <- a
	}})
	if err != nil {
		return Answer{}, err
	}
	select {
	case a := <-got:
		return a, a.Err
	case <-ctx.Done():
		return Answer{}, context.Cause(ctx)
	}
}

func (l *Link) pong() {
	l.out.Lock()
	if !l.out.pong && l.out.err == nil { // one queued PONG answers all earlier PINGs
		l.out.buf = append(l.out.buf, "PONG\r\n"...)
		l.out.queued += 6
		l.out.pong = true
	}
	l.out.Unlock()
	l.kick()
}

// release subtracts the size of answered requests from the bytes in flight, and wakes callers that wait for room.
func (l *Link) release(bytes int) {
	if bytes == 0 {
		return
	}
	l.out.Lock()
	l.out.inFlight -= bytes
	if l.out.waiters > 0 {
		close(l.out.room)
		l.out.room = make(chan struct{})
	}
	l.out.Unlock()
}

// ring is a queue of requests that reuses its memory. The limit on bytes in flight limits its size.
type ring struct {
	slots []Request // len is a power of two
	head  int       // index of the oldest request
	count int
}

func (q *ring) push(r Request) {
	if q.count == len(q.slots) {
		grown := make([]Request, max(16, 2*len(q.slots)))
		for i := range q.count {
			grown[i] = q.slots[(q.head+i)&(len(q.slots)-1)]
		}
		q.slots, q.head = grown, 0
	}
	q.slots[(q.head+q.count)&(len(q.slots)-1)] = r
	q.count++
}

func (q *ring) pop() (Request, bool) {
	if q.count == 0 {
		return Request{}, false
	}
	r := q.slots[q.head]
	q.slots[q.head] = Request{} // release the callback
	q.head = (q.head + 1) & (len(q.slots) - 1)
	q.count--
	return r, true
}
