package service

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

var errRelayCycle = errcode.New(errcode.BadSetting, "the stream records the subject to which it republishes", "change its subjects or its republish")

// Relay publishes a message that the topic origin has stored to the subject of m.Live. It works like a client's publish, but
// it never creates a topic, and never stores the message in origin again. It changes the headers of m.Record.
//
// If it returns nil and a topic stores the subject, done gets the outcome.
func (c *Client) Relay(ctx context.Context, origin *broker.Topic, m *Message, done handle.Completion) *errcode.Error {
	forSubscribers := m.Live
	r, err := c.Resolve(forSubscribers.Subject)
	if err != nil {
		return err
	}
	if r.topic == nil || r.recorded { // the subscribers of other topics read the log
		r.Broadcast(forSubscribers)
	}
	switch {
	case r.topic == nil:
		return nil
	case r.topic.Meta.ID == origin.Meta.ID:
		return errRelayCycle
	}
	m.Live = nil
	m.Record.Headers = slices.DeleteFunc(m.Record.Headers, jetstream.AppliesOnce)
	addr := address.Address{Topic: forSubscribers.Subject, Partition: partition.None}
	to, refusal := r.Place(ctx, &addr, m)
	if refusal != nil {
		return refusal.Err
	}
	to.isTooLarge = false // the partition checks the size without the server's headers
	to.Publish(ctx.Done(), m, done)
	return nil
}
