package outbox

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

const (
	// writeBytes is how much one write hands to the socket: small enough that a slow peer shows progress.
	writeBytes = 256 << 10
	// bufferKeep is the largest buffer that an idle connection keeps.
	bufferKeep = 64 << 10
)

// Write sends the output to nc. It returns nil when everything is sent after Finish, or the reason why the peer cannot be
// reached. Call it once.
func (b *Outbox) Write(nc net.Conn) error {
	defer func() { // answers that are queued from now on cannot be sent
		b.mu.Lock()
		defer b.mu.Unlock()
		b.dead = true
		b.countLocked()
		b.abandonLocked()
		b.freeLocked()
	}()
	var out []byte
	var acks []Ack
	var receipts []receipt
	for {
		b.mu.Lock()
		for !b.dueLocked() {
			b.idle = true
			b.ready.Wait()
			b.idle = false
		}
		switch {
		case b.dead:
			b.mu.Unlock()
			return nil
		case len(b.acks) > 0 && !b.sealed:
			b.gatherAcksLocked()
			acks, b.acks = b.acks, acks[:0]
			b.mu.Unlock()
			acks = b.acknowledge(acks)
			continue
		case len(b.buf) == 0 && b.piecesDueLocked():
			if err := b.writePiecesLocked(nc); err != nil {
				return err
			}
			continue
		case len(b.buf) == 0:
			b.mu.Unlock()
			return nil
		}
		out, b.buf, b.begun = b.buf, out[:0], false
		receipts, b.receipts.queued = b.receipts.queued, receipts[:0]
		b.live.sending, b.live.queued = b.live.queued, 0
		b.pending.sending = len(out)
		b.mu.Unlock()
		sent, err := b.send(nc, out)
		b.mu.Lock()
		b.live.sending, b.pending.sending = 0, 0
		b.sent.bytes += int64(sent)
		b.countLocked()
		if err != nil {
			b.dead = true
		}
		if len(b.buf) == 0 && b.head == nil { // idle again
			out, b.buf = keep(out), keep(b.buf)
		}
		wanted := b.takeWantedLocked()
		b.freeLocked()
		b.mu.Unlock()
		reportSent(receipts, sent, wanted)
		if err != nil {
			return err
		}
	}
}

// SendNow writes queued frames to the socket in the caller's goroutine, and reports whether none is left. It keeps the
// lock during the write, which is small and does not wait.
func (b *Outbox) SendNow(nc net.Conn) bool {
	socket, ok := b.socketOf(nc)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !ok || !b.idle || b.dead || b.sealed || len(b.buf) > bufferKeep || len(b.receipts.queued) > 0 {
		return false
	}
	raw, err := socket.SyscallConn()
	if n := 0; err == nil && raw.Control(func(fd uintptr) { n, _ = syscall.Write(int(fd), b.buf) }) == nil && n > 0 { // the writer reports errors
		b.buf = append(b.buf[:0], b.buf[n:]...)
		b.sent.bytes, b.begun, b.live.queued = b.sent.bytes+int64(n), len(b.buf) > 0, min(b.live.queued, len(b.buf))
		b.countLocked()
		b.freeLocked()
	}
	return len(b.buf) == 0
}

// socketOf returns the connection if it gives access to its socket and has no quota.
func (b *Outbox) socketOf(nc net.Conn) (syscall.Conn, bool) {
	socket, ok := nc.(syscall.Conn)
	if !ok || b.opt.Pacer != nil && b.opt.Pacer.Slice(math.MaxInt) != math.MaxInt {
		return nil, false
	}
	_, err := socket.SyscallConn()
	return socket, err == nil
}

// gatherAcksLocked lets the goroutines of other partitions run that are about to report an outcome, so that their
// acknowledgements share one write. It waits for no disk and no timer.
func (b *Outbox) gatherAcksLocked() {
	if len(b.newest) > 1 {
		b.mu.Unlock()
		runtime.Gosched()
		b.mu.Lock()
		b.collectLocked()
	}
}

// keep returns p for reuse, or nil if it has grown large.
func keep(p []byte) []byte {
	if cap(p) > bufferKeep {
		return nil
	}
	return p
}

// dueLocked reports whether the writer has work.
func (b *Outbox) dueLocked() bool {
	b.collectLocked()
	return b.dead || len(b.buf) > 0 || len(b.acks) > 0 && !b.sealed || b.piecesDueLocked() || b.finished && (b.head == nil || b.sealed)
}

// send writes p in pieces and returns how many bytes the socket has accepted. It fails if the peer accepts no bytes for the
// length of the deadline.
func (b *Outbox) send(nc net.Conn, p []byte) (sent int, _ error) {
	for len(p) > 0 {
		size := min(len(p), writeBytes)
		if pacer := b.opt.Pacer; pacer != nil {
			size = pacer.Slice(size)
			pacer.Pace(size)
		}
		if err := nc.SetWriteDeadline(time.Now().Add(b.opt.WriteDeadline)); err != nil {
			return sent, err
		}
		n, err := nc.Write(p[:size])
		p = p[n:]
		sent += n
		if n == size && len(p) > 0 {
			b.setSending(len(p))
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && n > 0 {
			continue
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return sent, fmt.Errorf("peer accepted nothing for %s: %w", b.opt.WriteDeadline, err)
		}
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// setSending records that the writer has sent all but rest bytes.
func (b *Outbox) setSending(rest int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.sending = rest
	b.live.sending = min(b.live.sending, rest)
	b.countLocked()
	b.freeLocked()
}

// Piece is a part of a FETCH's answer: a line, and batches that go from the file to the socket without being read.
type Piece struct {
	Head   []byte
	Extent commitlog.Extent // nil: the line is all
}

// Release releases the extents of pieces that are not sent.
func Release(pieces []Piece) {
	for _, p := range pieces {
		if p.Extent != nil {
			p.Extent.Release()
		}
	}
}

// Complete answers a FETCH with pieces and then with end. If the connection has ended, it releases the pieces.
func (a *Answer) Complete(pieces []Piece, end []byte) {
	b := a.box
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.dead || b.sealed {
		Release(pieces)
		pieces = nil
	}
	a.pieces, a.literal, a.settled = pieces, append(a.literal, end...), true
	b.ready.Signal()
	b.freeLocked()
}

// WaitOldest blocks until every request before a has its answer. It reports false as WaitRoom does.
func (a *Answer) WaitOldest(stop <-chan struct{}) bool {
	return a.box.wait(stop, nil, func() bool { return a.box.head == a })
}

// piecesDueLocked reports whether the oldest request is a FETCH that can be answered.
func (b *Outbox) piecesDueLocked() bool {
	return !b.sealed && b.head != nil && b.head.settled && b.head.pieces != nil
}

// writePiecesLocked sends the pieces of the oldest request. It unlocks b; the request stays the oldest until its literal
// has followed.
func (b *Outbox) writePiecesLocked(nc net.Conn) error {
	a := b.head
	pieces := a.pieces
	b.mu.Unlock()
	size := int64(0)
	for _, p := range pieces {
		size += int64(len(p.Head))
		if p.Extent != nil {
			_, bytes := p.Extent.Place()
			size += bytes
		}
	}
	err := b.sendPieces(nc, pieces)
	Release(pieces)
	b.mu.Lock()
	a.pieces = nil
	b.sent.bytes += size
	if err != nil {
		b.dead = true
		b.freeLocked()
	}
	b.mu.Unlock()
	return err
}

// sendPieces releases each extent as soon as it is sent, because other requests may wait for its descriptor.
func (b *Outbox) sendPieces(nc net.Conn, pieces []Piece) error {
	for i, p := range pieces {
		if _, err := b.send(nc, p.Head); err != nil {
			return err
		}
		if p.Extent == nil {
			continue
		}
		err := b.sendExtent(nc, p.Extent) // a failure in the middle leaves the peer with a part, so the connection ends
		p.Extent.Release()
		pieces[i].Extent = nil
		if err != nil {
			return err
		}
		if _, err := b.send(nc, []byte("\r\n")); err != nil {
			return err
		}
	}
	return nil
}

// copyBuffers hold parts of extents on their way to a connection with TLS.
var copyBuffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// sendExtent lets the kernel send the bytes if the connection gives access to its socket and has no quota. Otherwise
// it copies them.
func (b *Outbox) sendExtent(nc net.Conn, e commitlog.Extent) error {
	if socket, ok := b.socketOf(nc); ok {
		return e.SendTo(socket, func() error { return nc.SetWriteDeadline(time.Now().Add(b.opt.WriteDeadline)) })
	}
	buf := copyBuffers.Get().(*[64 << 10]byte)
	defer copyBuffers.Put(buf)
	from := e.Reader()
	for _, left := e.Place(); left > 0; {
		n, err := io.ReadFull(from, buf[:min(left, int64(len(buf)))])
		if err == nil {
			_, err = b.send(nc, buf[:n])
		}
		if err != nil {
			return err
		}
		left -= int64(n)
	}
	return nil
}

// abandonLocked releases the pieces that will no longer be sent.
func (b *Outbox) abandonLocked() {
	for a := b.head; a != nil; a = a.next {
		Release(a.pieces)
		a.pieces = nil
	}
}
