package coordinator

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// ConsumerGroup is a group with Kafka's consumer protocol, as Kafka's tools see it.
type ConsumerGroup struct {
	State    string
	Epoch    group.Generation
	Assignor group.Assignor
	Members  []ConsumerMember
}

// ConsumerMember is a member of a ConsumerGroup. It may use the text protocol.
type ConsumerMember struct {
	ID    string
	Epoch group.Generation
	group.KafkaProfile
	Assignment, Target []group.TopicPartitions
}

// DescribeConsumerGroup handles ConsumerGroupDescribe. Groups of another type are unknown, as in Kafka.
func (c *Coordinator) DescribeConsumerGroup(ctx context.Context, name string) (ConsumerGroup, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return ConsumerGroup{}, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.native.kafka.isConsumerType {
		return ConsumerGroup{}, errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s does not use %s", name, consumerProtocol), "send DescribeGroups")
	}
	d := ConsumerGroup{State: g.native.consumerStateLocked(), Epoch: g.state.Generation(), Assignor: g.state.Assignor()}
	targets := g.state.Targets()
	for _, info := range g.native.listLocked() {
		one := ConsumerMember{ID: info.ID, Epoch: d.Epoch, Assignment: g.state.Assignment(info.ID), Target: targets[info.ID]}
		one.KafkaProfile = group.KafkaProfile{Client: info.ClientName, Address: info.Address, Names: info.Topics}
		if m, ok := g.state.Kafka(info.ID); ok {
			one.KafkaProfile = m.KafkaProfile
			one.Epoch = m.Epoch
		}
		if !info.Connected {
			one.Epoch = group.AwayEpoch
		}
		d.Members = append(d.Members, one)
	}
	return d, nil
}

// consumerStateLocked returns Kafka's name for the state of a ConsumerGroup.
func (n *nativeMembers) consumerStateLocked() string {
	switch {
	case n.statusLocked().total == 0:
		return string(classicgroup.Empty)
	case n.group.state.Settled() && !n.topics.hasChangesLocked():
		return string(classicgroup.Stable)
	}
	return "Reconciling"
}
