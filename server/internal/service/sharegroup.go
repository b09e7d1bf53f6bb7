package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// This file has the requests of Kafka's share groups (KIP-932) that clients send to the coordinator. The rules of
// kafkagroup.go apply.

// ShareHeartbeat adds, renews or removes a share consumer, and returns its partitions if they are new to it.
func (c *Client) ShareHeartbeat(ctx context.Context, name string, r Heartbeat) (HeartbeatAnswer, *errcode.Error) {
	if err := c.AuthorizeShare(name); err != nil {
		return HeartbeatAnswer{}, err
	}
	at, err := c.admitHeartbeat(ctx, name, &r)
	if err != nil {
		return HeartbeatAnswer{}, err
	}
	svc := c.svc // the member outlives the connection
	return at.ShareHeartbeat(ctx, name, coordinator.ShareHeartbeat{
		Member: r.Member, User: r.User, Epoch: r.Epoch, Profile: r.Profile,
		Refusal: func(bool) *errcode.Error {
			return svc.Refusal(svc.ActingUser(r.User), Consume, groupAndTopics(name)...)
		},
		MayDescribe: func(topic string) bool { return !c.isHidden(topic) },
		MayConsume:  func(topic string) bool { return c.May(Consume, Topic(topic)) },
	})
}

// DescribeShareGroup works like DescribeConsumerGroup.
func (c *Client) DescribeShareGroup(ctx context.Context, name string) (ConsumerGroup, *errcode.Error) {
	at, err := c.coordinating(ctx, Describe, name)
	if err != nil {
		return ConsumerGroup{}, err
	}
	d, err := at.DescribeShareGroup(ctx, name)
	c.concealSubscriptions(&d)
	return d, err
}

// ShareOffset is the start offset of a share group in a partition: all earlier records are finished.
type ShareOffset struct {
	group.Position        // Next is NoOffset if the group has not begun there
	TopicID        string // empty if the topic is unknown
	Lag            int64  // -1: unknown
	Err            *errcode.Error
}

// ShareOffsets works like FetchOffsets.
func (c *Client) ShareOffsets(ctx context.Context, name string, asked []group.Partition) (all []ShareOffset, _ *errcode.Error) {
	at, err := c.coordinating(ctx, Describe, name)
	if err != nil {
		return nil, err
	}
	lags, err := at.ShareOffsets(ctx, name)
	if err != nil && err.Code != errcode.UnknownGroup && err.Code != errcode.BadSetting {
		return nil, err
	}
	found := make(map[group.Partition]ShareOffset)
	for _, lag := range lags {
		p := group.Partition{Topic: lag.Topic, ID: lag.Partition}
		if lag.Error == errcode.UnknownTopic || c.isHidden(p.Topic) {
			continue
		}
		found[p] = ShareOffset{Position: group.Position{Partition: p, Next: max(lag.Offset, lag.LogStart)}, TopicID: c.TopicID(p.Topic), Lag: lag.Lag}
		if asked == nil {
			all = append(all, found[p])
		}
	}
	for _, p := range asked {
		o, ok := found[p]
		if !ok {
			o = ShareOffset{group.Position{Partition: p, Next: NoOffset}, c.TopicID(p.Topic), -1, c.Authorize(Describe, Topic(p.Topic))}
		}
		all = append(all, o)
	}
	return all, nil
}

// TopicID returns the id of a topic, or "" if it does not exist or the client may not describe it.
func (c *Client) TopicID(name string) string {
	if t := c.broker.Topics().Lookup([]byte(name)); t != nil && !c.isHidden(name) {
		return t.Meta.ID
	}
	return ""
}

// alterShareOffsets sets the start offsets that it does not give an Err. As in Kafka, it needs the permissions of a member.
func (a groupAdmin) alterShareOffsets(ctx context.Context, r AlterShareOffsets) *errcode.Error {
	if err := a.AuthorizeShare(r.Name); err != nil {
		return err
	}
	at, err := a.coordinating(ctx, Consume, r.Name)
	if err != nil {
		return err
	}
	var to []group.Position
	for i := range r.Offsets {
		o := &r.Offsets[i]
		_, o.Err = a.consumable(o.Partition)
		if o.Err == nil {
			to = append(to, o.Position)
		}
	}
	if len(to) == 0 {
		return nil
	}
	return at.AlterShareOffsets(ctx, r.Name, to)
}

// deleteShareOffsets removes the start offsets in the topics that it does not give an Err.
func (a groupAdmin) deleteShareOffsets(ctx context.Context, r DeleteShareOffsets) *errcode.Error {
	at, err := a.coordinating(ctx, DeletePositions, r.Name)
	if err == nil {
		err = at.CheckEmptyShareGroup(ctx, r.Name)
	}
	if err != nil {
		return err
	}
	for i := range r.Topics {
		o := &r.Topics[i]
		_, o.Err = a.topic(Consume, o.Topic)
		if o.Err == nil {
			o.Err = at.DeletePositions(ctx, r.Name, o.Topic)
		}
	}
	return nil
}
