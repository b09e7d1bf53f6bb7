package outbox

import (
	"net"
	"runtime"

	pool "github.com/libp2p/go-buffer-pool"

	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// bufferKeep is the largest buffer that an idle connection keeps.
const bufferKeep = 64 << 10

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
	var receipts []receipt
	for {
		b.mu.Lock()
		for !b.dueLocked() {
			b.idleConn = nc
			b.ready.Wait()
			b.idleConn = nil
		}
		switch {
		case b.dead:
			b.mu.Unlock()
			return nil
		case b.acksDueLocked():
			b.gatherAcksLocked()
			b.acknowledgeLocked()
			b.mu.Unlock()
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
		b.sent.addWrite(int64(sent))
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

// directBytesMax is the largest output that SendNow writes. With more, the publisher gains from reading on meanwhile.
const directBytesMax = 4 << 10

// SendNow implements live.DirectReceiver. It leaves the messages of alternating publishers to the writer, which sends them
// with fewer system calls.
func (b *Outbox) SendNow() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.live.alternates && len(b.buf) <= directBytesMax && b.trySendLocked()
}

// SendOwn is SendNow for the connection's own reader, which has no more input.
func (b *Outbox) SendOwn() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.buf) <= bufferKeep && b.trySendLocked()
}

// isIdleLocked reports whether the writer waits, and has nothing to send.
func (b *Outbox) isIdleLocked() bool {
	return b.idleConn != nil && len(b.buf) == 0 && len(b.acks.due) == 0 && !b.acks.isPublishing && !b.dead
}

// answerNowLocked does the work of an idle writer as far as that needs no wait. It may release the lock meanwhile.
func (b *Outbox) answerNowLocked() {
	b.collectLocked()
	if b.acksDueLocked() {
		b.acknowledgeLocked()
	}
	if len(b.buf) <= directBytesMax {
		b.trySendLocked()
	}
	if b.dueLocked() {
		b.ready.Signal()
	}
}

// trySendLocked keeps the lock during the write, which is small and does not wait.
func (b *Outbox) trySendLocked() (isEmpty bool) {
	if b.dead || b.sealed || b.idleConn == nil || len(b.receipts.queued) > 0 {
		return false
	}
	sent := b.sender(b.idleConn).TrySend(b.buf)
	if sent > 0 {
		b.buf = append(b.buf[:0], b.buf[sent:]...)
		b.begun = len(b.buf) > 0
		b.sent.addWrite(int64(sent))
		b.live.queued = min(b.live.queued, len(b.buf))
		b.countLocked()
		b.freeLocked()
	}
	return len(b.buf) == 0
}

func (b *Outbox) sender(nc net.Conn) socket.Sender {
	return socket.Sender{Conn: nc, Deadline: b.opt.WriteDeadline, Pacer: b.opt.Pacer}
}

// send keeps the sender off the stack of an idle writer.
//
//go:noinline
func (b *Outbox) send(nc net.Conn, p []byte) (int, error) {
	to := b.sender(nc)
	if len(p) > bufferKeep {
		to.Progress = b.setSending
	}
	return to.Send(p)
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

// keep returns p for reuse, or gives it to the other connections if it has grown large.
func keep(p []byte) []byte {
	if cap(p) > bufferKeep {
		pool.Put(p)
		return nil
	}
	return p
}

// reserveLocked makes room for more bytes in buf. It grows through a shared pool, so that a burst need not allocate again.
func (b *Outbox) reserveLocked(bytes int) {
	if len(b.buf)+bytes <= cap(b.buf) {
		return
	}
	grown := append(pool.Get(len(b.buf) + bytes)[:0], b.buf...)
	pool.Put(b.buf)
	b.buf = grown
}

// dueLocked reports whether the writer has work.
func (b *Outbox) dueLocked() bool {
	b.collectLocked()
	isOver := b.finished && (b.head == nil || b.sealed) && !b.acks.isPublishing
	return b.dead || len(b.buf) > 0 || b.acksDueLocked() || b.piecesDueLocked() || isOver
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
	Head     []byte
	Extent   handle.Extent // nil: the line is all
	InMemory bool          // the batches were copied, so they count in the budget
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
	for _, p := range pieces {
		if p.InMemory {
			_, size := p.Extent.Place()
			a.cost += int(size)
			b.held += int(size)
		}
	}
	b.countLocked()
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
	b.sent.addWrite(size)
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
		if _, err := b.sender(nc).Send(p.Head); err != nil {
			return err
		}
		if p.Extent == nil {
			continue
		}
		err := b.sender(nc).SendExtent(p.Extent)
		p.Extent.Release()
		pieces[i].Extent = nil
		if err != nil {
			return err
		}
		if _, err := b.sender(nc).Send([]byte("\r\n")); err != nil {
			return err
		}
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
