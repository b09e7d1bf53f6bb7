package jsapi

import (
	"bytes"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// IsPlainAck reports whether an acknowledgement is the one that libraries send for almost all records.
func IsPlainAck(reply, payload []byte) bool { return len(reply) == 0 && string(payload) == "+ACK" }

// ParseAck parses the acknowledgement of a record. It returns nil if the subject is not the reply subject of a record in
// this cluster. next is the request for messages in a +NXT, with slices of its own, or nil.
func (s *API) ParseAck(ctx context.Context, c *service.Client, m *jetstream.Message) (a *service.Ack, next *Request, _ *errcode.Error) {
	d, ok := jetstream.ParseDelivery(m.Subject)
	if !ok && jetstream.IsCutOff(m.Subject) {
		return nil, nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is not the whole reply subject of a record", errcode.Clip(m.Subject)),
			"send the acknowledgement to the reply subject as it was received")
	}
	if !ok {
		return nil, nil, nil
	}
	a = &service.Ack{Of: d}
	if a.Of.Group = c.GroupOf(ctx, &d); a.Of.Group == "" {
		return nil, nil, nil
	}
	if a.Kind, a.Delay, a.Reason, ok = jetstream.ParseAck(m.Payload); !ok {
		return nil, nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not an acknowledgement", errcode.Clip(m.Payload)),
			`send +ACK, -NAK, -NAK 30s, +WPI or +TERM`)
	}
	// Only the consumers of this API need a request. Their reply subjects lack the group's full name.
	if payload, ok := jetstream.CutNext(m.Payload); ok && d.Group != a.Of.Group {
		return a, &Request{Client: c, Subject: nextPrefix + d.Stream + "." + d.Group, Reply: bytes.Clone(m.Reply), Payload: bytes.Clone(payload)}, nil
	}
	if len(m.Reply) > 0 {
		to := bytes.Clone(m.Reply)
		a.Stored = func(err *errcode.Error) {
			switch { // without a reply the request times out, and the record may be delivered again
			case err == nil:
				s.service.Reply(&live.Cache{}, &live.Message{Subject: to})
			case err.Code == errcode.StaleGeneration && bytes.HasSuffix(to, []byte(jetstream.RefusalSuffix)):
				s.service.Reply(&live.Cache{}, &live.Message{Subject: to, Payload: []byte(err.Text())})
			}
		}
	}
	return a, nil, nil
}
