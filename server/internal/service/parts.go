package service

import (
	"cmp"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/recordsize"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A body beyond limits.payload arrives in parts, which the client holds until the last one.

// Held returns the bytes of the parts, which count as input of the connection.
func (c *Client) Held() int { return len(c.held) }

// joinParts returns a copy of body after the parts before it, which the client then holds no longer.
func (c *Client) joinParts(heldBytes int, body []byte) ([]byte, *errcode.Error) {
	held := c.held
	c.held = nil
	if heldBytes > 0 && heldBytes != len(held) {
		return nil, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("this connection has %d bytes of the request, not %d", len(held), heldBytes),
			"send it again from its beginning")
	}
	return append(held[:heldBytes], body...), nil
}

// HoldBatch keeps a part of a batch for an existing topic.
func (c *Client) HoldBatch(r *request.Produce) *errcode.Error {
	body, err := c.joinParts(r.Held, r.Batches)
	t, refusal := c.topic(Produce, string(r.Topic))
	if err := cmp.Or(refusal, err); err != nil {
		return err
	}
	if limit := min(t.MessageBytes(), record.BatchBytesMax); len(body) > limit+recordsize.BatchExtraMax { // see batchLimit
		return errcode.New(errcode.TooLarge, fmt.Sprintf("the batch exceeds the topic's limit of %d bytes", limit),
			"send a smaller one, or raise message.bytes")
	}
	c.held = body
	return nil
}
