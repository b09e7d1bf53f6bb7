package trunkline

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/publish"
)

// requesting marks the context in which the connection of a request is opened.
type requesting struct{}

const replySID = "reply"

// Request publishes m once with a reply subject, and returns the replies. Messages yields ErrNoResponders if the subject
// has no subscribers. A topic stores m, and replies with an acknowledgement. The caller stops the subscription. Each
// request opens a connection, so use a NATS library for many.
func (c *Client) Request(ctx context.Context, subject string, m *Message) (*Subscription, error) {
	e, inbox := encode(m), "_INBOX."+rand.Text()
	defer e.release()
	if err := cmp.Or(checkField("subject", subject), publish.Check(&e.record)); err != nil {
		return nil, err
	}
	text, size := publish.Append(nil, subject+" "+inbox, &e.record)
	if limit := int(c.maxPayload.Load()); size > limit {
		return nil, fault.TooLarge(size, limit)
	}
	s, err := c.newStream(context.WithValue(ctx, requesting{}, true), "request to "+subject, "")
	if err != nil {
		return nil, err
	}
	if _, err = s.link.Call(ctx, "SUB "+inbox+" "+replySID, false); err == nil {
		head, body, _ := bytes.Cut(text[:len(text)-2], []byte("\r\n"))
		_, err = s.link.CallBody(ctx, string(head), body)
	}
	if err != nil {
		s.close()
		return nil, fmt.Errorf("request to %s: %w", subject, err)
	}
	return &Subscription{s}, nil
}
