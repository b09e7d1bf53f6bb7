package conn

import (
	"bytes"
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// livePublisher publishes to live subjects from one goroutine.
type livePublisher struct {
	id        uint64
	cache     live.Cache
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
	refusals      livePublisher // errors for refused publishes; used by the reader
	acks          ackPublisher  // acknowledgements; used by the writer
	received      receivedAcks  // of records that groups have delivered; used by the reader
}

// flush applies the acknowledgements and sends the messages that were gathered since the last call.
func (s *livePublishers) flush() {
	s.received.Flush()
	s.livePublisher.flush()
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
	for i, r := range s.unflushed {
		r.Flush()
		s.unflushed[i] = nil
	}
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
func (c *conn) publishLive(cmd *line.Command, subject, reply []byte) *errcode.Error {
	if !literalSubject(subject) {
		if !c.opt.nats {
			return errcode.New(errcode.BadAddress, "a message goes to one subject: tokens joined by single dots, none of them * or >", "name the subject")
		}
		if c.opt.pedantic {
			c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.InvalidPublishSubject) })
		}
	}
	c.ok()
	s := &c.live.livePublisher
	s.message = live.Message{Subject: subject, Reply: reply, Header: cmd.Header, Payload: cmd.Payload, From: s, Batch: s.batch()}
	if c.srv.live.Publish(&s.cache, &s.message) == 0 && len(reply) > 0 && c.opt.noResponders {
		c.replyNoResponders(subject, reply)
	}
	return nil
}

// publishToSubscribers delivers a message to the current subscribers of a recorded subject.
func (c *conn) publishToSubscribers(cmd *line.Command, subject []byte) {
	s := &c.live.livePublisher
	s.message = live.Message{Subject: subject, Header: cmd.Header, Payload: cmd.Payload, From: s, Batch: s.batch()}
	if len(cmd.Args) > 1 {
		s.message.Reply = cmd.Args[1]
	}
	c.srv.live.Publish(&s.cache, &s.message)
}

// askJetStream passes a request to JetStream's API. Subscribers get a copy of the request. It returns false if one of
// them is a queue subscription, which serves the API in our place.
func (c *conn) askJetStream(cmd *line.Command, subject, reply []byte) bool {
	if c.srv.JetStream() == nil || c.srv.live.HasQueue(subject) {
		return false
	}
	r := jsapi.Request{Subject: string(subject), Reply: reply, Payload: cmd.Payload, From: c.box}
	c.publishToSubscribers(cmd, subject)
	c.live.flush()
	if !jsapi.IsNext(r.Subject) && !c.box.WaitAnswered(c.stop) { // it sees everything that was published before
		return true
	}
	c.pub.run = nil
	c.ok()
	c.srv.JetStream().Handle(c.ctx, &r)
	return true
}

// passToGroups passes a message for JetStream's API on to the broker that runs the consumer groups. It returns false if
// that is this one, or if a client serves the API.
func (c *conn) passToGroups(cmd *line.Command, subject, reply []byte) (taken bool, _ *errcode.Error) {
	isAPI := jsapi.IsAPI(subject)
	if isAPI && c.srv.live.HasQueue(subject) {
		return false, nil
	}
	_, elsewhere, err := c.srv.opt.Groups.Elsewhere(c.ctx)
	if (elsewhere || err != nil) && isAPI && len(reply) > 0 && jsapi.IsNext(string(subject)) {
		c.groups.pulls.Note(subject, reply, c.srv.opt.Groups.Elected())
	}
	if err != nil && c.opt.nats {
		c.groups.pulls.NoteUnsent(subject)
		c.groupsAway(subject, reply, err)
		return true, nil
	}
	if err != nil || !elsewhere {
		return err != nil, err
	}
	c.pub.run = nil
	c.publishToSubscribers(cmd, subject)
	c.live.flush()
	if isAPI && !jsapi.IsNext(string(subject)) && !c.box.WaitAnswered(c.stop) { // it sees everything that was published before
		return true, nil
	}
	c.awaitAnswersBeforeNak(cmd)
	c.ok()
	if c.srv.opt.Peers.PassToGroups(&jetstream.Message{Subject: subject, Reply: reply, Payload: cmd.Payload}) {
		return true, nil
	}
	c.groups.pulls.NoteUnsent(subject)
	if len(reply) > 0 && c.opt.noResponders {
		c.replyNoResponders(subject, reply)
	}
	return true, nil
}

// groupsAway answers a NATS library as a server does whose JetStream has no leader. An acknowledgement gets no answer:
// its record is delivered again.
func (c *conn) groupsAway(subject, reply []byte, err *errcode.Error) {
	c.pub.run = nil
	switch {
	case len(reply) == 0 || jetstream.IsAck(subject):
	case jsapi.IsNext(string(subject)):
		c.replyNoResponders(subject, reply)
	default:
		c.refuseReply(reply, *refusalOf(err))
	}
	c.ok()
}

// elsewhere stands for the output of a client of another broker.
type elsewhere int32

// Flush implements live.Receiver.
func (elsewhere) Flush() {}

// WaitCaughtUp implements live.Receiver.
func (elsewhere) WaitCaughtUp(<-chan struct{}, <-chan time.Time) {}

// ServeJetStream carries out a request that a client of another broker has sent to JetStream's API, or its
// acknowledgement. It may block; an acknowledgement does not. Those that arrive before the groups are loaded have no
// effect, so their records are delivered again.
func (s *Server) ServeJetStream(ctx context.Context, broker int32, m *jetstream.Message) {
	if !jetstream.IsAck(m.Subject) {
		if js := s.JetStream(); js != nil {
			js.Handle(ctx, &jsapi.Request{Subject: string(m.Subject), Reply: m.Reply, Payload: m.Payload, From: elsewhere(broker), Remote: true})
		}
		return
	}
	if !s.opt.Groups.Current().Runs() {
		return
	}
	a, err := s.readAck(ctx, m)
	if err != nil || a == nil || s.opt.Groups.Current().Acknowledge(ctx, a) != nil {
		return // an acknowledgement without effect has no answer
	}
	if r, js := nextRequest(m, a), s.JetStream(); r != nil && js != nil {
		r.From, r.Remote = elsewhere(broker), true
		js.HandleLater(r)
	}
}

// nextRequest returns the request for messages in an acknowledgement +NXT, with slices of its own, or nil. Only the
// consumers of JetStream's API need one, whose reply subjects lack the group's full name.
func nextRequest(m *jetstream.Message, a *groups.Ack) *jsapi.Request {
	if payload, ok := jetstream.CutNext(m.Payload); ok {
		if d, _ := jetstream.ParseDelivery(m.Subject); d.Group != a.Of.Group {
			return &jsapi.Request{Subject: jsapi.NextSubject(d.Stream, d.Group), Reply: bytes.Clone(m.Reply), Payload: bytes.Clone(payload)}
		}
	}
	return nil
}

// literalSubject reports whether subject is valid and not a pattern. It first searches for * and >, because most
// subjects contain neither, and this is faster than a comparison of tokens.
func literalSubject(subject []byte) bool {
	plain := bytes.IndexByte(subject, '*') < 0 && bytes.IndexByte(subject, '>') < 0
	return address.ValidSubject(subject) && (plain || !address.HasWildcard(subject))
}

// replyNoResponders sends NATS's status 503, "no responders", if this connection is subscribed to the reply subject.
func (c *conn) replyNoResponders(subject, reply []byte) {
	sid := c.subs.receiverOf(reply)
	if sid == nil {
		return
	}
	header := append([]byte("NATS/1.0 503\r\nNats-Subject: "), subject...)
	header = append(header, "\r\n\r\n"...)
	c.box.Send(func(dst []byte) []byte {
		dst = line.AppendHMsg(dst, reply, sid, line.Sizes{Header: len(header), Total: len(header)})
		return line.AppendEnd(append(dst, header...))
	})
}

// Deliver writes one live message unless the subscription has ended. A client with too much unread data is
// disconnected, because there is no log from which it could read the message later.
func (s *subscription) Deliver(m *live.Message) bool {
	switch s.out.SendLive(m, s.f.bound(m)) {
	case outbox.QueuedLast:
		s.unregister()
		return true
	case outbox.Queued:
		return true
	case outbox.Overflowed:
		s.conn.srv.slowConsumers.Add(1)
		s.conn.log.Warn("slow subscriber disconnected", "subject", s.name)
		s.conn.stopReading()
	}
	return false
}

// AppendLive encodes a live message, see outbox.LiveEncoder.
func (s *subscription) AppendLive(dst []byte, m *live.Message) []byte { return s.f.appendLive(dst, m) }

// AppendOverflow encodes the error for a client that is disconnected as too slow. It is ASYNC, because a client would
// take any other -ERR for the outcome of its oldest request, which may have been written.
func (s *subscription) AppendOverflow(dst []byte) []byte {
	if s.f.opt.nats { // after "Slow Consumer" some libraries would not reconnect
		return dst
	}
	e := errcode.New(errcode.SlowConsumer, "more live messages wait than limits.pending allows, and they are kept nowhere else",
		"read faster, or publish to a topic and read its log")
	return line.AppendAsyncErr(dst, e, "SUB "+s.name)
}

// stopReading stops the reader. The outbox still sends its last message.
func (c *conn) stopReading() {
	c.halt()
	_ = c.nc.SetReadDeadline(time.Now())
}

// framer encodes records and live messages as MSG and HMSG frames for one subscription or GET.
type framer struct {
	opt     options
	sid     []byte
	subject []byte
	header  []byte
	reply   []byte // for the acknowledgement of the record; empty: none
}

// append encodes one record. With opt.literal its subject is the topic's name, and otherwise the full address.
func (f *framer) append(dst []byte, p *commitlog.Partition, off record.Offset, r *record.Record) []byte {
	f.subject = f.subject[:0]
	if f.opt.literal {
		f.subject = append(f.subject, p.Name.Topic...)
	} else {
		f.subject = address.AppendAddress(f.subject, p.Name.Topic, p.Name.ID, off)
	}
	f.header = f.header[:0]
	if f.opt.headers && (f.opt.timestamps || line.NeedsHeaders(r)) {
		f.header, _ = line.AppendHeaders(f.header[:0], r, line.HeaderOptions{Timestamp: f.opt.timestamps, Library: f.opt.nats})
	}
	if len(f.header) <= len("NATS/1.0\r\n\r\n") { // no headers, or only headers that this client does not receive
		dst = line.AppendMsgReply(dst, line.Head{Subject: f.subject, SID: f.sid, Reply: f.reply}, len(r.Value))
	} else {
		dst = line.AppendHMsgReply(dst, line.Head{Subject: f.subject, SID: f.sid, Reply: f.reply}, line.Sizes{Header: len(f.header), Total: len(f.header) + len(r.Value)})
		dst = append(dst, f.header...)
	}
	dst = append(dst, r.Value...)
	return line.AppendEnd(dst)
}

// appendLive encodes a live message unchanged, but without headers for a client that does not support them.
func (f *framer) appendLive(dst []byte, m *live.Message) []byte {
	subject := m.Subject
	if m.Name != nil {
		subject = m.Name
	}
	if len(m.Header) == 0 || !f.opt.headers {
		dst = line.AppendMsgReply(dst, line.Head{Subject: subject, SID: f.sid, Reply: m.Reply}, len(m.Payload))
	} else {
		dst = line.AppendHMsgReply(dst, line.Head{Subject: subject, SID: f.sid, Reply: m.Reply},
			line.Sizes{Header: len(m.Header), Total: len(m.Header) + len(m.Payload)})
		dst = append(dst, m.Header...)
	}
	dst = append(dst, m.Payload...)
	return line.AppendEnd(dst)
}

// frameOverhead is an upper bound for the verb, spaces, sizes and line ends of a frame.
const frameOverhead = 32

func (f *framer) bound(m *live.Message) int {
	return len(m.Subject) + len(m.Name) + len(f.sid) + len(m.Reply) + len(m.Header) + len(m.Payload) + frameOverhead
}

// ackPublisher publishes acknowledgements from the writer's goroutine.
type ackPublisher struct {
	livePublisher
	text []byte
}

func (c *conn) publishAcks(acks []outbox.Ack) {
	k := &c.live.acks
	for i := range acks {
		a := &acks[i]
		k.text = appendAck(k.text[:0], a)
		if len(k.text) > 0 {
			k.publish(c.srv.live, a.Reply)
		}
	}
	k.flush()
}

// publish sends k.text to a reply subject. It does not cache the lookup, because a reply subject is used only once.
func (k *ackPublisher) publish(to *live.Router, reply []byte) {
	k.message = live.Message{Subject: reply, Payload: k.text, From: &k.livePublisher, Batch: k.batch()}
	to.PublishOnce(&k.cache, &k.message)
}

// appendAck encodes an acknowledgement. If the outcome is unknown, it appends no answer, and the client's request times
// out.
func appendAck(dst []byte, a *outbox.Ack) []byte {
	o := &a.Outcome
	switch {
	case o.Err == nil:
		return jetstream.AppendAck(dst, jetstream.Ack{
			Topic: a.Topic, Partition: a.Partition, Offset: o.Base, Durability: o.Durability, Duplicate: o.Duplicate,
		})
	case o.Err.Code.Outcome() == errcode.Unknown:
		return dst
	}
	return jetstream.AppendError(dst, jetstream.Refuse(o.Err))
}

// refuseReply sends an error to the reply subject of a publish that was refused before it was queued.
func (c *conn) refuseReply(reply []byte, r jetstream.Refusal) {
	s := &c.live.refusals
	s.message = live.Message{Subject: reply, Payload: jetstream.AppendError(nil, r), From: s, Batch: s.batch()}
	c.srv.live.PublishOnce(&s.cache, &s.message)
	s.flush()
}

// watchTopics reports new topics to waiting subscriptions until ctx ends. A topic that was deleted and created again
// counts as new.
func (s *Server) watchTopics(ctx context.Context) {
	known := map[string]string{} // topic ids by name
	look := func(t *broker.Topic) {
		name := []byte(t.Meta.Name)
		if known[t.Meta.Name] == t.Meta.ID {
			return
		}
		known[t.Meta.Name] = t.Meta.ID
		if t.IsRecording() {
			s.readSubjects(t)
		}
		if !address.IsLive(name, s.opt.Live) {
			s.topicSubs.Visit(name, func(to live.Subscriber) { to.(*subscription).addTopic(t) })
		}
	}
	for seen, first := uint64(0), true; ; first = false {
		names, next, changed, ok := s.opt.Broker.ChangedTopics(seen)
		if first || !ok {
			before := known
			known = make(map[string]string, len(before))
			for _, t := range s.opt.Broker.Topics() {
				if id := before[t.Meta.Name]; id == t.Meta.ID {
					known[t.Meta.Name] = id
				}
				look(t)
			}
		}
		for _, name := range names {
			if t := s.opt.Broker.Lookup([]byte(name)); t != nil {
				look(t)
			} else {
				delete(known, name)
			}
		}
		seen = next
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
