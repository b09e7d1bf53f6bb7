// Package outbox holds the output of one connection: answers in the order of the requests, and frames that may be sent
// between them. Acknowledgements on reply subjects have an order only within a partition. The outbox limits the pending
// bytes, and one goroutine writes them to the socket. While that is idle, others send small outputs themselves.
//
// The encode functions that its methods take append to the buffer that is sent next. They run with the outbox locked, one
// at a time, so they must not block or call the outbox.
//
// # Order and limits
//
// Each connection has one queue for its answers, limited in bytes. Acknowledgements on reply subjects keep only the
// order of their partition (order.go). A stalled partition queues further write groups on a loan from these limits
// (commitlog/stall.go), so the connection's reader continues. One that is only busy makes the reader wait. Consecutive
// records for one partition share one place in the order.
package outbox

import (
	"net"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Options configure an Outbox.
type Options struct {
	Limit         int            // bytes that may wait for the peer
	WriteDeadline time.Duration  // longest time for which the peer may accept no bytes
	Budget        *budget.Budget // counts the pending bytes of all connections; nil: none

	// Acknowledge publishes acknowledgements to their reply subjects. It must not block. One goroutine calls it at a time.
	Acknowledge func(acks []Ack)
	// Own gets the offsets of the records of every Request with Own set, before readers can see them.
	Own func(p *handle.Partition, base record.Offset, n int32)
	// Stalled is called in the goroutine of a publish that asks for a loan, and may have to wait without one. It may be nil.
	Stalled func()
	// NeedsExpire asks for one call of Expire within a short time. It runs like an encode function, and may be nil.
	NeedsExpire func()
	// Pacer slows the output down; nil: nothing does.
	Pacer socket.Pacer
}

// Outbox is safe for concurrent use.
type Outbox struct {
	opt Options

	mu    sync.Mutex
	ready *sync.Cond    // the writer waits here
	freed chan struct{} // closed when there is room or the queue is empty; nil: no caller waits
	buf   []byte        // to be written next
	order
	held  int // bytes of the answers in queue and acks
	spare spares
	acks  acknowledgements

	finished bool     // no more answers follow: the writer ends after the last byte
	dead     bool     // the socket is of no use any more
	sealed   bool     // the last message is queued: nothing more is accepted, and buf is still sent
	idleConn net.Conn // the writer's connection while the writer waits for ready; otherwise nil
	begun    bool     // trySendLocked has sent a part of the first frame in buf
	paused   int      // calls of Pause without Resume

	live       liveBytes
	receipts   receipts
	unanswered unanswered
	pending    pending
	sent       sent
}

// sent counts what the peer got.
type sent struct {
	messages int64
	content  int64 // bytes of the headers and payloads of messages
	bytes    int64 // all bytes

	timed       int64              // value of messages at lastMessage
	lastMessage time.Time          // time of the last write that followed a new message
	changed     runningsum.Trigger // see Outbox.Arm
}

// addWrite counts a write to the socket. It reads the clock once for all messages of that write.
func (s *sent) addWrite(bytes int64) {
	s.bytes += bytes
	s.changed.Fire()
	if s.timed != s.messages {
		s.timed = s.messages
		s.lastMessage = time.Now()
	}
}

// Sent counts what was sent, and what is pending.
type Sent struct {
	Messages int64
	Content  int64 // bytes of the headers and payloads of messages
	Bytes    int64 // all bytes
	Pending  int   // bytes that wait to be sent

	LastMessage time.Time // zero before the first message
}

// Sent counts what was sent.
func (b *Outbox) Sent() Sent {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Sent{
		Messages: b.sent.messages, Content: b.sent.content, Bytes: b.sent.bytes, Pending: len(b.buf) + b.pending.sending,
		LastMessage: b.sent.lastMessage,
	}
}

// Arm marks a member of a sum at the next change of Sent.
func (b *Outbox) Arm(m runningsum.Marker) { b.sent.changed.Arm(m) }

// pending counts the memory in use for this connection in addition to buf and held.
type pending struct {
	share    budget.Share
	sending  int // bytes that the writer took out of buf and has not sent
	input    int // bytes of an incomplete command
	parts    int // bytes of an incomplete batch, from earlier commands
	fetching int // bytes that are kept between fetches
	staged   int // bytes of a transaction
	lent     int // bytes of loans, which share does not count
}

const (
	// A connection may have answersMax unanswered requests, or Options.Limit/answersPart if that is more. Options.Limit
	// also limits their bytes.
	answersMax, answersPart = 1 << 14, 2 * answerBytes
	// Data from the log may fill Options.Limit/logPart, and always logBytes, which is enough to keep the socket busy.
	// The rest waits in the log. The same amount again can be on its way to the socket.
	logPart, logBytes = 128, 64 << 10
	// releaseAfter is how long a feed keeps data from the log in memory while the peer accepts no bytes.
	releaseAfter = 50 * time.Millisecond
)

// New returns an empty outbox. Write must be called to send anything.
func New(o Options) *Outbox {
	b := &Outbox{opt: o}
	b.ready = sync.NewCond(&b.mu)
	b.pending.share.Of = o.Budget
	return b
}

// countLocked reports this connection's pending bytes to the budget that all connections share.
func (b *Outbox) countLocked() {
	b.sent.changed.Fire()
	if b.dead {
		b.pending.share.Set(b.pending.staged)
		return
	}
	b.pending.share.Set(len(b.buf) + b.held + b.pending.sending + b.pending.input + b.pending.parts + b.pending.fetching + b.pending.staged)
}

// SetInput sets how many bytes of an incomplete command have arrived, which the budget counts too.
func (b *Outbox) SetInput(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.input = bytes
	b.countLocked()
}

// SetParts is SetInput for the parts of a batch.
func (b *Outbox) SetParts(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.parts = bytes
	b.countLocked()
}

// SetFetching is SetInput for the partitions that the connection watches between fetches.
func (b *Outbox) SetFetching(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.fetching = bytes
	b.countLocked()
}

// SetStaged is SetInput for a transaction. Its bytes also count after the peer has gone, because its commit continues.
func (b *Outbox) SetStaged(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.staged = bytes
	b.countLocked()
}

// Counted returns how many bytes of the budget the connection uses.
func (b *Outbox) Counted() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pending.share.Counted()
}

// Send queues a frame that may be sent between two answers.
func (b *Outbox) Send(encode func(dst []byte) []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sealed {
		return
	}
	b.buf = encode(b.buf)
	b.countLocked()
	b.ready.Signal()
}

// SendLast drops everything that waits and queues the last message to the peer. A frame that is partly sent is completed
// first. Later messages are ignored.
func (b *Outbox) SendLast(encode func(dst []byte) []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sendLastLocked(encode)
}

func (b *Outbox) sendLastLocked(encode func(dst []byte) []byte) {
	if b.sealed || b.dead {
		return
	}
	b.sealed = true
	if !b.begun {
		b.buf = b.buf[:0]
	}
	b.buf, b.live.queued = encode(b.buf), 0
	b.receipts.queued = b.receipts.queued[:0]
	b.freeLocked()
	b.ready.Signal()
}

// Finish marks the end of the answers. Write returns after it has sent everything.
func (b *Outbox) Finish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.finished = true
	b.ready.Signal()
}

// Kill makes Write return at once and releases all callers that wait.
func (b *Outbox) Kill() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dead, b.buf, b.receipts.queued = true, nil, nil
	b.pending.staged = 0
	b.countLocked()
	b.freeLocked()
	b.ready.Signal()
}

// Pause makes WaitRoom block until as many calls of Resume. Feeds continue.
func (b *Outbox) Pause() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paused++
}

// Resume ends a Pause.
func (b *Outbox) Resume() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paused--
	b.freeLocked()
}

// WaitRoom blocks while the peer has too much to take, or while too many requests wait, or too many bytes of them. One
// request alone is never too much: it may be a long poll, which the next command ends. It reports false when the
// connection is dead or stop is closed.
func (b *Outbox) WaitRoom(stop <-chan struct{}) bool {
	return b.wait(stop, nil, func() bool { return b.paused == 0 && b.hasRoomLocked(b.opt.Limit, b.pending.lent) })
}

// hasRoomLocked reports whether buf is within limit, and the requests with lent more bytes are within theirs.
func (b *Outbox) hasRoomLocked(limit, lent int) bool {
	waiting := b.queue + len(b.acks.due)
	return len(b.buf) <= limit && waiting < max(answersMax, b.opt.Limit/answersPart) &&
		(b.held+lent <= b.opt.Limit || waiting <= 1)
}

// HasFeedRoom reports whether a feed may send data from the log now or within a short time. A peer that reads empties
// the outbox in less time than that.
func (b *Outbox) HasFeedRoom() bool {
	b.mu.Lock()
	b.collectLocked()
	room := b.hasFeedRoomLocked()
	b.mu.Unlock()
	if room {
		return true
	}
	late := time.NewTimer(releaseAfter)
	defer late.Stop()
	return b.wait(nil, late.C, b.hasFeedRoomLocked)
}

// WaitFeedRoom is WaitRoom for data from the log. Its limit is lower, because this data can wait in the log. It ignores
// Pause: a feed that lags blocks the connection's reader, so the feed itself must not wait for the reader.
func (b *Outbox) WaitFeedRoom(stop <-chan struct{}) bool {
	return b.wait(stop, nil, b.hasFeedRoomLocked)
}

func (b *Outbox) hasFeedRoomLocked() bool {
	return b.belowFeedLimitLocked() && b.hasRoomLocked(b.feedLimit(), 0) // loans pause only the reader
}

func (b *Outbox) feedLimit() int { return max(b.opt.Limit/logPart, min(b.opt.Limit, logBytes)) }

func (b *Outbox) belowFeedLimitLocked() bool { return len(b.buf)+b.pending.sending <= 2*b.feedLimit() }

// WaitAnswered blocks until every earlier request has its answer, and every earlier publish its outcome. It reports false
// as WaitRoom does.
//
// GET, TOPIC and a SUB for a topic call this first, so that a client that publishes and then reads on one connection
// sees its own records. PING does not wait: its PONG keeps its place in the order of answers.
func (b *Outbox) WaitAnswered(stop <-chan struct{}) bool {
	return b.wait(stop, nil, b.isAnsweredLocked)
}

// IsAnswered reports whether WaitAnswered has nothing to wait for.
func (b *Outbox) IsAnswered() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isAnsweredLocked()
}

func (b *Outbox) isAnsweredLocked() bool { return b.head == nil && b.unanswered.open == 0 }

// WaitTopics is WaitAnswered without the publishes to topics that a request does not concern. concerns runs like an
// encode function.
func (b *Outbox) WaitTopics(stop <-chan struct{}, concerns func(topic string) bool) bool {
	return b.wait(stop, nil, func() bool {
		var other *handle.Partition // the last one that is not concerned
		for a := b.head; a != nil; a = a.next {
			switch p := a.req.Partition; {
			case p == nil && !a.settled, p != nil && p != other && concerns(p.Name.Topic):
				return false
			case p != nil:
				other = p
			}
		}
		return b.unanswered.open == 0
	})
}

// WaitSent blocks until the socket has accepted all queued bytes. It reports false as WaitRoom does.
func (b *Outbox) WaitSent(stop <-chan struct{}) bool {
	return b.wait(stop, nil, func() bool { return len(b.buf) == 0 && b.pending.sending == 0 })
}

// WaitUnanswered blocks until every earlier Unanswered publish has its outcome. It reports false as WaitRoom does.
func (b *Outbox) WaitUnanswered(stop <-chan struct{}) bool {
	return b.wait(stop, nil, func() bool { return b.unanswered.open == 0 })
}

// wait blocks until enough returns true. It returns false if the connection cannot continue, or if stop or late comes
// first.
func (b *Outbox) wait(stop <-chan struct{}, late <-chan time.Time, enough func() bool) bool {
	for {
		b.mu.Lock()
		if b.dead || b.sealed {
			b.mu.Unlock()
			return false
		}
		b.collectLocked()
		if enough() {
			b.mu.Unlock()
			return true
		}
		if b.freed == nil {
			b.freed = make(chan struct{})
		}
		freed := b.freed
		b.mu.Unlock()
		select {
		case <-freed:
		case <-stop:
			return false
		case <-late:
			return false
		}
	}
}

func (b *Outbox) freeLocked() {
	if b.freed != nil {
		close(b.freed)
		b.freed = nil
	}
}
