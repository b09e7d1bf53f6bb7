package service

import (
	"context"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// The handles of group members, and the front ends' side of them.
type (
	// Membership is a member of a group that shares partitions.
	Membership = coordinator.Membership
	// Member receives the events of a Membership.
	Member = coordinator.Member
	// Consumer is a queue subscription in its group.
	Consumer = coordinator.Consumer
	// Receiver receives the records of a Consumer.
	Receiver = coordinator.Receiver
	// QueueRequest describes a queue subscription.
	QueueRequest = coordinator.QueueRequest
	// Delivery is a record for a Receiver.
	Delivery = coordinator.Delivery
	// SendResult is what a Receiver has done with a Delivery.
	SendResult = coordinator.SendResult
	// Ack is an acknowledgement of a Delivery, or another report about it.
	Ack = coordinator.Ack
)

// The values of SendResult.
const (
	Sent     = coordinator.Sent
	SentLast = coordinator.SentLast
	Full     = coordinator.Full
	Ended    = coordinator.Ended
)

// ErrMoved is the error of a broker that does not run the groups any more.
var ErrMoved = coordinator.ErrMoved

// Join makes the client a member of a group, and creates the group if necessary. Events follow after Membership.Start.
func (c *Client) Join(ctx context.Context, r request.Join, from answer.Client, m Member) (*Membership, group.Generation, *errcode.Error) {
	if err := c.Authorize(Consume, joined(r, false)...); err != nil {
		return nil, 0, err
	}
	if err := c.authorizeQueue(ctx, r.Group, true); err != nil {
		return nil, 0, err
	}
	refusal := func(isQueue bool) *errcode.Error { return c.refusal(Consume, joined(r, isQueue)...) }
	who := coordinator.Joiner{Client: from, User: c.Reference(), Refusal: refusal}
	return c.coordinatorOf(r.Group).Join(ctx, r, who, m)
}

// joined returns what a member consumes.
func joined(r request.Join, isQueue bool) []Resource {
	all := memberNeeds(r.Group, isQueue)
	for _, pattern := range r.Patterns {
		all = append(all, Topic(pattern))
	}
	return all
}

// JoinQueue makes a queue subscription a member of its group. Records follow after Consumer.Start.
func (c *Client) JoinQueue(ctx context.Context, r QueueRequest, to Receiver) (*Consumer, *errcode.Error) {
	name := group.QueueName(r.Pattern, r.Queue)
	if err := c.Authorize(Consume, Topic(r.Pattern), Group(name)); err != nil {
		return nil, err
	}
	return c.coordinatorOf(name).Subscribe(ctx, r, to)
}

// GroupOf returns the full name of the group that has made a delivery, or "" if it is no group of this cluster.
func (c *Client) GroupOf(ctx context.Context, d *jetstream.Delivery) string {
	if name := c.coordinatorOf(AckGroups(d)).GroupOf(ctx, d); name != "" || !strings.Contains(d.Group, ":") {
		return name
	}
	return d.Group
}

// pendingAcks holds acknowledgements that were read and not applied. They are of one group, which StartAcks has authorised.
type pendingAcks struct {
	coordinator.Acks
	unheard live.Unheard // of their subjects
}

// AuthorizeAck refuses an acknowledgement at the client's own broker, from where the error reaches the client. The
// coordinator checks again, because only it can tell for certain which group is meant. Call ResolveAPI first.
func (c *Client) AuthorizeAck(subject []byte) *errcode.Error {
	k := &c.routes
	names := jetstream.DeliveryNames(subject)
	if c.svc.users.Load().IsEmpty() || k.acked[string(names)] {
		return nil
	}
	d, ok := jetstream.ParseDelivery(subject)
	if !ok {
		return nil
	}
	name := group.QueueName(d.Stream, d.Group)
	if t := c.svc.StreamTopic(d.Stream); t != nil && c.May(Describe, Topic(t.Meta.Name)) {
		name = group.QueueName(t.Meta.Name, d.Group)
	}
	if strings.Contains(d.Group, ":") && !c.May(Consume, Group(name)) {
		name = d.Group
	}
	err := c.Authorize(Consume, groupAndTopics(name)...)
	if err == nil && len(names) <= routeBytesMax {
		if k.acked == nil || len(k.acked) >= routesMax {
			k.acked = make(map[string]bool)
		}
		k.acked[string(names)] = true
	}
	return err
}

// StartAcks applies an acknowledgement that was sent to a subject. One that comes too late has no effect. Afterwards
// AddAck accepts further ones of its group.
func (c *Client) StartAcks(ctx context.Context, subject []byte, a *Ack) *errcode.Error {
	if err := c.Authorize(Consume, groupAndTopics(a.Of.Group)...); err != nil {
		return err
	}
	all := c.coordinatorOf(AckGroups(&a.Of))
	err := all.Acknowledge(ctx, a)
	if err == nil {
		c.acks.Start(all, subject, a)
		c.acks.unheard = live.Unheard{}
		c.routes.batchesAcks = true
	}
	return err
}

// AddAck keeps a plain acknowledgement until FlushAcks. It returns false if the subject needs StartAcks.
// Call ResolveAPI first. hasSubscribers is false if no subscription can match the subject.
func (c *Client) AddAck(subject []byte) (added, hasSubscribers bool) {
	if !c.routes.batchesAcks || !c.acks.Add(subject) {
		return false, true
	}
	return true, !c.acks.unheard.Is(c.svc.opt.Router, c.acks.Names())
}

// FlushAcks applies the acknowledgements that AddAck has kept.
func (c *Client) FlushAcks() { c.acks.Flush() }
