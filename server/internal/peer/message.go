package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/carry"
)

// Kind is the kind of a message. The kinds from 1 on belong to the callers.
type Kind uint8

const (
	kindBeat Kind = 0 // has no content
	// kindLeaving asks the broker that has dialled to send no more requests on this connection, and to close it when
	// all have their answers.
	kindLeaving Kind = 253
	// KindInterim is sent before the answer to the request with the same id.
	KindInterim Kind = 254
	// KindAnswer is the answer to the request with the same id.
	KindAnswer Kind = 255
)

// headBytes is the size of a message's header. All integers are big-endian:
//
//	  0        4      5       8         16
//	+--------+------+-------+---------+----------------
//	| length | kind | 0 0 0 | id      | body, length bytes
//	+--------+------+-------+---------+----------------
//
// The id is 0 if no answer is expected.
const headBytes = 16

// BodyMax is the largest body. It has room for the largest batch and its description.
const BodyMax = record.BatchBytesMax + 64<<10

// errMessage means that the bytes are no message, so that the connection cannot be used any more.
var errMessage = errors.New("malformed message")

// Message is a received message. Its body is valid until Free.
type Message struct {
	Kind   Kind
	ID     uint64
	Body   []byte
	pooled *[]byte
	from   *wire
}

// bodies holds buffers for bodies. Larger ones than bodyKeep are exceptions, which are not kept.
var bodies = sync.Pool{New: func() any { return new([]byte) }}

const bodyKeep = 2 << 20

// Free returns the memory of the body. Call it at most once.
func (m *Message) Free() {
	if m.pooled != nil && cap(*m.pooled) <= bodyKeep {
		bodies.Put(m.pooled)
	}
	m.pooled, m.Body = nil, nil
}

// Reject ends the connection that has carried the message, because the message cannot be read. All requests on this
// connection that have no answer fail.
func (m *Message) Reject(reason error) {
	if m.from != nil {
		m.from.close(fmt.Errorf("%w: %w", errMessage, reason))
	}
}

// wire sends and receives messages on one connection.
//
// A lone or large message is written by the goroutine that sends it, as far as the socket accepts it at once, so it needs
// no switch between goroutines. The writer, a goroutine of its own, writes the rest. It also writes the small messages of
// a burst, such as those of many partitions, which so share one system call and one wake-up of the other broker.
type wire struct {
	nc   net.Conn
	raw  syscall.RawConn // of nc; nil: it has none
	in   io.Reader       // of nc, with the bytes that were read before the first message
	head [headBytes]byte // of the message that is being read

	carried carry.Work // for the reader, after the current message; may be nil

	received atomic.Bool // bytes have arrived since the last call of Mesh.Senders
	waited   atomic.Bool // the reader has read from the socket since the last send, which so is likely a response
	counts   counts

	mu     sync.Mutex
	due    *sync.Cond // the writer waits here
	busy   bool       // a goroutine writes to the socket
	rest   []byte     // to be written next: what the socket has not accepted
	buf    []byte     // to be written after that
	sent   time.Time  // when the last message was sent or queued
	queued int        // messages in buf
	bursts bool       // the writer last had several messages
	end    error      // why nothing is sent any more; nil: it is open

	spare []byte // memory for buf, while flushLocked writes its content
}

const (
	// burstGap is the time between two messages below which they begin a burst, unless the second is a response.
	burstGap = 150 * time.Microsecond
	// gatherBytesMax is the size from which copying a message costs more than a write of its own.
	gatherBytesMax = 8 << 10
)

func newWire(nc net.Conn, in io.Reader) *wire {
	w := &wire{nc: nc, in: in}
	w.due = sync.NewCond(&w.mu)
	w.counts.start = time.Now()
	w.received.Store(true) // the handshake
	if c, ok := nc.(syscall.Conn); ok {
		w.raw, _ = c.SyscallConn() // without it, the writer writes everything
	}
	_ = nc.SetWriteDeadline(time.Time{}) // of the handshake
	return w
}

// send queues a message whose body is the concatenation of parts, or writes it. It returns false if the connection has
// ended.
func (w *wire) send(kind Kind, id uint64, parts ...[]byte) bool {
	n := 0
	for _, p := range parts {
		n += len(p)
	}
	var head [headBytes]byte
	binary.BigEndian.PutUint32(head[:], uint32(n))
	head[4] = byte(kind)
	binary.BigEndian.PutUint64(head[8:], id)

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end != nil {
		return false
	}
	w.counts.addSentLocked(kind, n)
	now := time.Now()
	isResponse := w.waited.Swap(false)
	gathers := n < gatherBytesMax && (w.bursts || !isResponse && now.Sub(w.sent) < burstGap)
	if w.sent = now; gathers || w.busy || w.raw == nil || len(w.buf) > 0 {
		w.queued++
		w.buf = appendFrom(append(w.buf, head[:]...), parts, 0)
		w.due.Signal()
		return true
	}
	w.busy = true
	w.mu.Unlock()
	sent := w.tryWrite(head, parts)
	w.mu.Lock()
	switch {
	case sent < headBytes:
		w.rest = appendFrom(append(w.rest[:0], head[sent:]...), parts, 0)
	case sent < headBytes+n:
		w.rest = appendFrom(w.rest[:0], parts, sent-headBytes)
	default:
		w.busy = false
		if len(w.buf) > 0 || w.end != nil {
			w.due.Signal()
		}
		return true
	}
	w.due.Signal() // the writer continues, and w stays busy
	return true
}

// appendFrom appends the bytes of parts from skip on.
func appendFrom(dst []byte, parts [][]byte, skip int) []byte {
	for _, p := range parts {
		dst = append(dst, p[min(skip, len(p)):]...)
		skip = max(skip-len(p), 0)
	}
	return dst
}

// tryWrite writes as much as the socket accepts at once, and returns how much that was. Errors are left to the writer.
func (w *wire) tryWrite(head [headBytes]byte, parts [][]byte) (sent int) {
	pieces := make([][]byte, 0, 8)
	pieces = append(pieces, head[:])
	for _, p := range parts {
		if len(p) > 0 {
			pieces = append(pieces, p)
		}
	}
	return w.tryWritev(pieces)
}

func (w *wire) tryWritev(pieces [][]byte) (sent int) {
	_ = w.raw.Write(func(fd uintptr) bool {
		n, err := unix.Writev(int(fd), pieces)
		if err == nil {
			sent = n
		}
		return true
	})
	return sent
}

// waiting returns the number of bytes that are queued.
func (w *wire) waiting() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.buf) + len(w.rest)
}

// writeAll writes what is queued until the connection ends. It returns the reason.
func (w *wire) writeAll() error {
	var out []byte
	for {
		w.mu.Lock()
		for len(w.rest) == 0 && (w.busy || len(w.buf) == 0 && w.end == nil) {
			w.due.Wait()
		}
		if len(w.rest) == 0 && len(w.buf) == 0 {
			defer w.mu.Unlock()
			return w.end
		}
		if w.busy = true; len(w.rest) == 0 {
			w.mu.Unlock()
			runtime.Gosched() // the other goroutines of the burst add their messages
			w.mu.Lock()
		}
		rest := w.rest
		out, w.buf = w.buf, out[:0]
		w.bursts, w.queued = w.queued > 1, 0
		w.mu.Unlock()
		err := w.write(rest)
		if err == nil {
			err = w.write(out)
		}
		w.mu.Lock()
		w.busy, w.rest = false, w.rest[:0]
		w.mu.Unlock()
		if err != nil {
			w.close(err)
			return err
		}
		if cap(out) > bodyKeep {
			out = nil
		}
	}
}

// write fails when the other side accepts no byte for SilenceMax.
func (w *wire) write(out []byte) error {
	defer func() { _ = w.nc.SetWriteDeadline(time.Time{}) }() // an expired one would stop tryWrite
	for len(out) > 0 {
		if err := w.nc.SetWriteDeadline(time.Now().Add(SilenceMax)); err != nil {
			return err
		}
		n, err := w.nc.Write(out[:min(len(out), 256<<10)])
		out = out[n:]
		if err != nil && (n == 0 || !errors.Is(err, os.ErrDeadlineExceeded)) {
			return err
		}
	}
	return nil
}

// finish ends the connection after the queued messages were sent.
func (w *wire) finish(reason error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end == nil {
		w.end = reason
		w.due.Signal()
	}
}

// close ends the connection at once.
func (w *wire) close(reason error) {
	w.mu.Lock()
	if w.end == nil {
		w.end = reason
	}
	w.buf = nil
	w.due.Signal()
	w.mu.Unlock()
	_ = w.nc.Close()
}

// reason returns why the connection has ended, after a call that has failed with err.
func (w *wire) reason(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end != nil {
		return w.end
	}
	return err
}

// read returns the next message that is not a beat.
func (w *wire) read() (Message, error) {
	head := &w.head
	for {
		if err := w.readFull(head[:]); err != nil {
			return Message{}, err
		}
		m := Message{Kind: Kind(head[4]), ID: binary.BigEndian.Uint64(head[8:]), from: w}
		n := int(binary.BigEndian.Uint32(head[:]))
		if n > BodyMax || head[5]|head[6]|head[7] != 0 {
			return Message{}, fmt.Errorf("%w: header % x", errMessage, *head)
		}
		if m.Kind == kindBeat && n == 0 {
			continue
		}
		w.counts.addReceived(n)
		m.pooled = bodies.Get().(*[]byte)
		if cap(*m.pooled) < n {
			*m.pooled = make([]byte, n)
		}
		m.Body = (*m.pooled)[:n]
		if err := w.readFull(m.Body); err != nil {
			m.Free()
			return Message{}, err
		}
		return m, nil
	}
}

// readFull fills b. It fails when no byte arrives for SilenceMax, so a large message may take longer.
func (w *wire) readFull(b []byte) error {
	for len(b) > 0 {
		in, isBuffered := w.in.(*bufio.Reader)
		waits := !isBuffered || in.Buffered() == 0
		if waits {
			now := time.Now()
			w.counts.lastReceived.Store(int64(now.Sub(w.counts.start))) // the earlier bytes were just used up
			if err := w.nc.SetReadDeadline(now.Add(SilenceMax)); err != nil {
				return err
			}
		}
		n, err := w.in.Read(b)
		if waits {
			w.waited.Store(true)
		}
		if n > 0 && !w.received.Load() {
			w.received.Store(true)
		}
		if b = b[n:]; err != nil && len(b) > 0 {
			return err
		}
	}
	return nil
}

// beat sends an empty message whenever the queue is empty, until stop is closed.
func (w *wire) beat(every time.Duration, stop <-chan struct{}) {
	for {
		select {
		case <-backoff.NextTick(every):
			if w.waiting() == 0 {
				w.send(kindBeat, 0)
			} else {
				w.due.Signal() // the sender of held messages may be blocked
			}
		case <-stop:
			return
		}
	}
}
