package outbox

import (
	"bytes"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// Stream sends the messages of one subscription. It queues nothing after its end, so that no message follows the answer to
// UNSUB.
type Stream struct {
	box  *Outbox
	live LiveEncoder

	sent func(messages int) // see Track; nil: not tracked

	// Guarded by box.mu.
	quota  live.Quota
	ended  bool
	wanted bool // TrySend has returned Full
}

// LiveEncoder encodes the live messages of a Stream. Its methods run like the encode functions.
type LiveEncoder interface {
	// AppendLive appends a message to dst.
	AppendLive(dst []byte, m *live.Message) []byte
	// AppendOverflow appends the last text for a client that has too many unread messages.
	AppendOverflow(dst []byte) []byte
}

// Delivery is the result of sending a message on a Stream.
type Delivery uint8

// The results of a delivery.
const (
	Dropped    Delivery = iota // the stream or the connection has ended
	Queued                     // the message will be sent
	QueuedLast                 // the same, and the stream has ended with it
	Overflowed                 // too many live messages wait: the client gets a last message and must be disconnected
	Full                       // too much data waits, and the message was not queued
)

// liveBytes counts the live messages in an outbox. They exist in no log, so they must wait in memory.
type liveBytes struct {
	large           int        // of large stored records among the waiting messages; only the budget limits them
	queued, sending int        // bytes in buf, and bytes that the writer has
	batch           live.Batch // of the newest message; its publisher flushes the outbox
	alternates      bool       // the batch before it had another publisher
}

// NewStream returns a stream without a limit.
func (b *Outbox) NewStream(e LiveEncoder) Stream { return Stream{box: b, live: e} }

// Limit ends the stream after this number of messages in all. It returns true if they were already sent. The caller then
// calls End.
func (s *Stream) Limit(messages int) (over bool) {
	s.box.mu.Lock()
	defer s.box.mu.Unlock()
	return s.quota.Limit(messages)
}

// End ends the stream and reports whether it was open.
func (s *Stream) End() bool {
	s.box.mu.Lock()
	defer s.box.mu.Unlock()
	ended := s.ended
	s.ended = true
	return !ended
}

// Ended reports whether the stream sends nothing any more.
func (s *Stream) Ended() bool {
	s.box.mu.Lock()
	defer s.box.mu.Unlock()
	return s.ended
}

// Send queues a record from a log. The caller waits for room before, see WaitFeedRoom.
func (s *Stream) Send(encode func(dst []byte) []byte) Delivery {
	b := s.box
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.ended || b.sealed {
		return Dropped
	}
	before := len(b.buf)
	b.buf = encode(b.buf)
	b.countLocked()
	b.ready.Signal()
	return s.countLocked(b.buf[before:])
}

// countLocked counts a message with its line, its headers and its payload.
func (s *Stream) countLocked(message []byte) Delivery {
	s.box.sent.changed.Fire()
	s.box.sent.messages++
	s.box.sent.content += int64(max(len(message)-bytes.IndexByte(message, '\n')-len("\n\r\n"), 0))
	if _, s.ended = s.quota.Claim(); s.ended {
		return QueuedLast
	}
	return Queued
}

// SendLive queues a live message that needs at most size bytes. If too many wait, it queues the text for an overflow as
// the connection's last message instead.
//
// Live messages have their own limit, also Options.Limit. Records from a log fill the outbox whenever they can, and that
// must not disconnect a client that also receives live messages.
func (s *Stream) SendLive(m *live.Message, size int) Delivery {
	b := s.box
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.ended || b.finished || b.dead || b.sealed {
		return Dropped
	}
	if !b.lagsLocked() {
		b.live.large = 0
	}
	if isRecord := m.Name != nil; size > b.opt.Limit && b.live.large == 0 || isRecord && size > b.opt.Limit/4 {
		b.live.large += size
	}
	if waiting := b.live.queued + b.live.sending; waiting > 0 && waiting+size > b.opt.Limit+b.live.large {
		b.sendLastLocked(s.live.AppendOverflow)
		return Overflowed
	}
	b.reserveLocked(size)
	before := len(b.buf)
	b.buf = s.live.AppendLive(b.buf, m)
	b.live.queued += len(b.buf) - before
	b.countLocked()
	b.flushLocked(m)
	return s.countLocked(b.buf[before:])
}

// flushLocked starts sending a live message, at the end of the publisher's batch if it has one.
func (b *Outbox) flushLocked(m *live.Message) {
	if m.From == nil {
		b.ready.Signal()
		return
	}
	if b.lagsLocked() {
		m.From.SlowDown(b)
	}
	if b.live.batch != m.Batch {
		b.live.alternates = b.live.batch.Publisher != m.Batch.Publisher
		b.live.batch = m.Batch
		m.From.FlushLater(b)
	}
}

func (b *Outbox) lagsLocked() bool { return b.live.queued+b.live.sending > b.opt.Limit/2 }

// Flush starts sending live messages that were queued for a batch.
func (b *Outbox) Flush() { b.ready.Signal() }

// WaitCaughtUp blocks while live messages use more than half of the limit, until stop or late.
func (b *Outbox) WaitCaughtUp(stop <-chan struct{}, late <-chan time.Time) {
	b.wait(stop, late, func() bool { return !b.lagsLocked() })
}
