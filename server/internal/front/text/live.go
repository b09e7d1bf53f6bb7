package text

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// livePublisher publishes to live subjects from one goroutine.
type livePublisher struct {
	id        uint64
	cache     live.Cache // for replies
	message   live.Message
	unflushed []live.Receiver // receivers that got messages since the last flush
	round     uint64          // counts the flushes
	slow      live.Receiver   // a receiver with much unread data; may be nil
	paceLeft  time.Duration
}

// livePublishers holds the publishers of a connection. Errors and acknowledgements have publishers of their own,
// because a connection that does not receive its own messages must still receive these.
type livePublishers struct {
	livePublisher               // the client's publishes; used by the reader
	replies       livePublisher // errors for refused publishes, and answers to gets; used by the reader
	stream        string        // of the newest request for JetStream's API
	gets          chan struct{} // has a token for each get that runs beside the reader; nil before the first
	acks          ackPublisher  // acknowledgements; used by the outbox
}

// flush applies the acknowledgements and sends the messages that were gathered since the last call.
func (c *conn) flush() {
	c.flushAcks()
	c.live.flush()
	c.live.replies.flush()
}

// flushLast is flush at the end of the input. The reader sends to a lone subscriber itself, and also the answers to gets,
// because waking a writer takes longer than that.
func (c *conn) flushLast() {
	if live.SendLone(c.live.unflushed) {
		c.live.endBatch()
	}
	if s := &c.live.replies; len(s.unflushed) == 1 && s.unflushed[0] == c.box && c.box.SendOwn() {
		s.endBatch()
	}
	c.flush()
}

// paceMax is the longest time that a publisher waits for slow subscribers after each read from its socket. It is enough
// for a subscriber that is only a little slower, and a blocked subscriber delays the publisher only briefly. The value
// was not measured.
const paceMax = 10 * time.Millisecond

// flush makes all receivers send the messages that they got since the last flush.
func (s *livePublisher) flush() {
	if len(s.unflushed) == 0 {
		return
	}
	for _, r := range s.unflushed {
		r.Flush()
	}
	s.endBatch()
}

func (s *livePublisher) endBatch() {
	clear(s.unflushed)
	s.unflushed = s.unflushed[:0]
	s.round++
}

// pace waits until a slow subscriber has caught up, but no longer than the rest of paceMax.
//
// This reduces a publisher to the speed of a slightly slower subscriber. A blocked subscriber costs little, because it
// is soon disconnected.
func (s *livePublisher) pace(stop <-chan struct{}) {
	r := s.slow
	s.slow = nil
	if r == nil || s.paceLeft <= 0 {
		return
	}
	start := time.Now()
	timer := time.NewTimer(s.paceLeft)
	defer timer.Stop()
	r.WaitCaughtUp(stop, timer.C)
	s.paceLeft -= time.Since(start)
}

// batch identifies the messages since the last flush.
func (s *livePublisher) batch() live.Batch { return live.Batch{Publisher: s.id, Number: s.round} }

// FlushLater adds r to the receivers that flush calls.
func (s *livePublisher) FlushLater(r live.Receiver) { s.unflushed = append(s.unflushed, r) }

// SlowDown makes pace wait for r.
func (s *livePublisher) SlowDown(r live.Receiver) { s.slow = r }

// publishLive delivers a message to the current subscribers. As in NATS, a library may publish to an invalid subject.
// The message then reaches the subscriptions whose pattern matches, and in pedantic mode the library also gets an
// error.
func (c *conn) publishLive(cmd *line.Command, route service.Route, subject []byte) *errcode.Error {
	c.pub.run = nil
	if !command.IsSubject(subject) {
		if !c.opt.Library {
			return command.ErrNoSubject
		}
		if c.opt.Pedantic {
			c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.InvalidPublishSubject) })
		}
	}
	c.ok()
	if m := c.liveMessage(cmd, subject); route.Broadcast(m) == 0 && len(m.Reply) > 0 && c.opt.NoResponders {
		c.replyNoResponders(subject, m.Reply)
	}
	return nil
}

// liveMessage returns a publish as a message for subscribers. It is valid until the next call.
func (c *conn) liveMessage(cmd *line.Command, subject []byte) *live.Message {
	s := &c.live.livePublisher
	s.message = live.Message{Subject: subject, Reply: command.ReplyTo(cmd), Header: cmd.Header, Payload: cmd.Payload, From: s, Batch: s.batch()}
	return &s.message
}

// frameOverhead is an upper bound for the verb, spaces, sizes and line ends of a frame.
const frameOverhead = 32

// Deliver writes one live message unless the subscription has ended. A client with too much unread data is
// disconnected, because there is no log from which it could read the message later.
func (s *subscription) Deliver(m *live.Message) bool {
	switch s.out.SendLive(m, len(m.Subject)+len(m.Name)+len(s.SID)+len(m.Reply)+len(m.Header)+len(m.Payload)+frameOverhead) {
	case outbox.QueuedLast:
		s.unregister()
		return true
	case outbox.Queued:
		return true
	case outbox.Overflowed:
		s.conn.srv.opt.Registry.SlowConsumers.Add(1)
		s.conn.log.Warn("slow subscriber disconnected", "subject", string(s.From.Topic))
		s.conn.stopReading()
	}
	return false
}

// AppendLive encodes a live message, see outbox.LiveEncoder.
func (s *subscription) AppendLive(dst []byte, m *live.Message) []byte {
	subject := m.Subject
	if m.Name != nil {
		subject = m.Name
	}
	return s.f.AppendLive(dst, line.Head{Subject: subject, Reply: m.Reply}, m.Header, m.Payload)
}

// AppendOverflow encodes the error for a client that is disconnected as too slow. It is ASYNC, because a client would
// take any other -ERR for the outcome of its oldest request, which may have been written.
func (s *subscription) AppendOverflow(dst []byte) []byte {
	if s.f.Opt.Library { // after "Slow Consumer" some libraries would not reconnect
		return dst
	}
	e := errcode.New(errcode.SlowConsumer, "more live messages wait than limits.pending allows, and they are kept nowhere else",
		"read faster, or publish to a topic and read its log")
	return line.AppendAsyncErr(dst, e, "SUB "+string(s.From.Topic))
}
