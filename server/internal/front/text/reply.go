package text

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// ackPublisher publishes acknowledgements for the outbox, which calls it from one goroutine at a time.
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
			k.publish(c.srv.opt.Service, a.Reply)
		}
	}
	if live.SendLone(k.unflushed) {
		k.endBatch()
	}
	k.flush()
}

// publish sends k.text to a reply subject.
func (k *ackPublisher) publish(to *service.Service, reply []byte) {
	k.message = live.Message{Subject: reply, Payload: k.text, From: &k.livePublisher, Batch: k.batch()}
	to.Reply(&k.cache, &k.message)
}

// appendAck encodes an acknowledgement. If the outcome is unknown, it appends no answer, and the client's request times
// out.
func appendAck(dst []byte, a *outbox.Ack) []byte {
	o := &a.Outcome
	switch {
	case o.Err == nil:
		return jetstream.AppendAck(dst, jetstream.Ack{
			Topic: a.Topic, Partition: a.Partition, Offset: o.Base, Durability: o.Durability, Duplicate: o.Duplicate, Batch: a.Batch,
		})
	case o.Err.Code.Outcome() == errcode.Unknown:
		return dst
	}
	return jetstream.AppendError(dst, jetstream.Refuse(o.Err))
}

// refuseReply sends an error to the reply subject of a publish that was refused before it was queued.
func (c *conn) refuseReply(reply []byte, r jetstream.Refusal) {
	c.replyNow(reply, jetstream.AppendError(nil, r))
}

// replyNow sends an answer to a reply subject. It does not wait for earlier acknowledgements.
func (c *conn) replyNow(reply, answer []byte) {
	s := &c.live.replies
	s.message = live.Message{Subject: reply, Payload: answer, From: s, Batch: s.batch()}
	c.srv.opt.Service.Reply(&s.cache, &s.message)
	s.flush()
}

// receiverOf returns the sid of a subscription of this connection that would receive a message on reply, or nil.
func (c *conn) receiverOf(reply []byte) (sid []byte) {
	c.srv.opt.Service.VisitSubscribers(reply, func(to live.Subscriber) {
		if s, ok := to.(*subscription); ok && s.conn == c && s.Queue == "" {
			sid = s.SID
		}
	})
	return sid
}

// replyNoResponders sends NATS's status 503, "no responders", if this connection is subscribed to the reply subject.
func (c *conn) replyNoResponders(subject, reply []byte) {
	sid := c.receiverOf(reply)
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
