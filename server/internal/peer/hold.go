package peer

import (
	"bytes"
	"encoding/binary"
)

// heldMax is the size from which held messages are sent without Flush. The receiver reads as much at once, and can work
// on it while the sender continues.
const heldMax = lineMax

// Hold works like Post, but the message may wait for Flush, so that a batch of small messages shares one write. Any
// other message on the link also sends it, and their order stays that of the calls. The body is first, which may be on the
// caller's stack, followed by parts.
func (l *Link) Hold(kind Kind, bytesMax int, first []byte, parts ...[]byte) bool {
	w := l.current()
	return w != nil && w.hold(kind, bytesMax, first, parts)
}

// Flush starts sending the held messages.
func (l *Link) Flush() {
	if w := l.current(); w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.flushLocked()
	}
}

func (w *wire) hold(kind Kind, bytesMax int, first []byte, parts [][]byte) bool {
	n := len(first)
	for _, p := range parts {
		n += len(p)
	}
	if n >= heldMax { // send may need no copy
		return w.waiting() <= bytesMax && w.send(kind, 0, append([][]byte{bytes.Clone(first)}, parts...)...)
	}
	head := [headBytes]byte{4: byte(kind)}
	binary.BigEndian.PutUint32(head[:], uint32(n))
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end != nil || len(w.buf)+len(w.rest) > bytesMax {
		return false
	}
	w.counts.addSentLocked(kind, n)
	if w.buf = appendFrom(append(append(w.buf, head[:]...), first...), parts, 0); len(w.buf) >= heldMax {
		w.flushLocked()
	}
	return true
}

// flushLocked writes the queued messages as far as the socket accepts them at once, without the lock. The writer sends
// the rest. Waking it for all of them would take longer than the write.
func (w *wire) flushLocked() {
	if len(w.buf) == 0 || w.busy { // the goroutine that writes looks at the queue afterwards
		return
	}
	if w.raw != nil {
		out := w.buf
		w.buf, w.spare, w.queued, w.busy = w.spare[:0], nil, 0, true
		w.mu.Unlock()
		sent := w.tryWritev([][]byte{out})
		w.mu.Lock()
		w.rest = append(w.rest[:0], out[sent:]...)
		if w.busy = len(w.rest) > 0; cap(out) <= bodyKeep {
			w.spare = out
		}
	}
	if w.busy || len(w.buf) > 0 || w.end != nil {
		w.due.Signal()
	}
}
