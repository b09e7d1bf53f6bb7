package service

import (
	"cmp"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// Assigned are the partitions of one topic that a member of a group has.
type Assigned struct {
	Topic   string
	TopicID string // this broker may still know an earlier topic with the name, or already a later one
	Starts  map[partition.ID]record.Offset
	// Continues is set if the subscription replaces another one. It may then use the memory that is kept for running
	// subscriptions.
	Continues bool
}

// SubscribeAssigned returns a subscription to the partitions of a member. Call only Start on it before it runs. Neither
// call waits for a log, and both are safe for concurrent use with the client's other methods.
func (c *Client) SubscribeAssigned(a Assigned, to Reader) (*Subscription, *errcode.Error) {
	from := address.Address{Topic: []byte(a.Topic), Partition: partition.None, Position: address.Position{Kind: address.Earliest}}
	s := c.newSubscription(&request.Sub{From: from}, to)
	s.assigned = &a
	s.mayMatch = true
	s.topicSub = live.NewSub(live.Options{Pattern: a.Topic, Owner: s})
	bytes := s.ownBytes() + s.topicSub.BytesMax() + a.bytes()
	if err := cmp.Or(s.refusal(c.refusal), s.checkRoom(bytes, a.Continues)); err != nil {
		return nil, err
	}
	s.count(s.ownBytes())
	return s, nil
}

// bytes estimates the memory of the feed.
func (a *Assigned) bytes() int {
	return feedBytes + stackBytes + (cursorBytes+claimBytes)*len(a.Starts)
}

// CheckConsume refuses CONSUME while a coordinator may not know that verb.
func (c *Client) CheckConsume() *errcode.Error { return c.broker.Levels().Check("CONSUME") }

// HasMatchingTopic reports whether a topic exists that the client may consume with a name or a pattern.
func (c *Client) HasMatchingTopic(pattern string) bool {
	if !c.May(Consume, Topic(pattern)) {
		return false
	}
	return c.broker.Topics().Lookup([]byte(pattern)) != nil || len(c.broker.Topics().Matching(pattern)) > 0
}
