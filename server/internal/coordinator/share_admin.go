package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// findShareGroup returns a group that share consumers can join.
func (c *Coordinator) findShareGroup(ctx context.Context, name string) (*Group, *errcode.Error) {
	g, fault := c.groups.find(ctx, name)
	if fault != nil {
		return nil, fault
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g, g.checkShareLocked()
}

// DescribeShareGroup handles ShareGroupDescribe. Members of other protocols look like share consumers.
func (c *Coordinator) DescribeShareGroup(ctx context.Context, name string) (ConsumerGroup, *errcode.Error) {
	g, fault := c.findShareGroup(ctx, name)
	if fault != nil {
		return ConsumerGroup{}, fault
	}
	topics := g.topicsRead()
	g.mu.Lock()
	defer g.mu.Unlock()
	d := ConsumerGroup{State: g.shareStateLocked(), Epoch: g.sender.shares.epoch}
	all := c.env.partitionsOf(topics, func(string) bool { return true })
	for _, info := range g.native.listLocked() {
		one := ConsumerMember{ID: info.ID, Epoch: d.Epoch, Assignment: slices.Clone(all)}
		one.KafkaProfile = group.KafkaProfile{Client: info.ClientName, Address: info.Address, Names: topics}
		if m, ok := g.native.members[info.ID].(*shareMember); ok {
			one = ConsumerMember{ID: info.ID, Epoch: m.epoch, KafkaProfile: m.profile, Assignment: slices.Clone(m.assignment)}
		}
		d.Members = append(d.Members, one)
	}
	return d, nil
}

// ShareOffsets returns the start offsets and the lag of a share group.
func (c *Coordinator) ShareOffsets(ctx context.Context, name string) ([]answer.PartitionLag, *errcode.Error) {
	g, fault := c.findShareGroup(ctx, name)
	if fault != nil {
		return nil, fault
	}
	lag, fault := g.lag(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	isUnused := func(p answer.PartitionLag) bool { // as in Kafka, such a partition has no start offset
		_, hasStart := g.state.Next(group.Partition{Topic: p.Topic, ID: p.Partition})
		return !hasStart && p.Lag == 0
	}
	return slices.DeleteFunc(lag.Partitions, isUnused), fault
}

// AlterShareOffsets sets start offsets of a share group without members, and creates the group if necessary.
func (c *Coordinator) AlterShareOffsets(ctx context.Context, name string, to []group.Position) *errcode.Error {
	if _, fault := c.ensureShareGroup(ctx, name); fault != nil {
		return fault
	}
	if _, fault := c.findShareGroup(ctx, name); fault != nil {
		return fault
	}
	r := request.Seek{Name: name}
	for _, p := range to {
		r.To = append(r.To, address.Address{Topic: []byte(p.Topic), Partition: p.ID, Position: address.Position{Kind: address.Offset, N: int64(p.Next)}})
	}
	_, fault := c.Seek(ctx, r, time.Now().UnixMilli())
	return fault
}

// CheckEmptyShareGroup returns an error unless a share group exists and has no members.
func (c *Coordinator) CheckEmptyShareGroup(ctx context.Context, name string) *errcode.Error {
	g, fault := c.findShareGroup(ctx, name)
	if fault != nil {
		return fault
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isInUseLocked() {
		return g.errActive()
	}
	return nil
}
