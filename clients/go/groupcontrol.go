package trunkline

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/clients/go/internal/member"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// pauses holds the effect of all calls of Pause and Resume, by topic and partition. The entry for partition.None applies to
// the partitions that have no entry of their own.
type pauses map[string]map[PartitionID]bool

func (p pauses) set(topic string, id PartitionID, isPaused bool) {
	if id == partition.None || p[topic] == nil {
		p[topic] = make(map[PartitionID]bool)
	}
	p[topic][id] = isPaused
}

func (p pauses) has(topic string, id PartitionID) bool {
	if isPaused, ok := p[topic][id]; ok {
		return isPaused
	}
	return p[topic][partition.None]
}

// Pause stops the delivery of records of the addresses until Resume. The addresses have no position and no wildcard, as in
// "orders" or "orders/2". After an error, nothing has changed.
//
// The consumer need not own the partitions. A pause lasts through rebalances and reconnects, and applies whenever this
// consumer is the owner. A paused consumer remains a member. Continue to call Records or Poll, because the last record
// counts as processed only when the application asks for the next one.
func (c *GroupConsumer) Pause(addresses ...string) error { return c.pause(addresses, true) }

// Resume undoes Pause. No record is skipped or repeated. The address of a topic resumes all its partitions, however they
// were paused.
func (c *GroupConsumer) Resume(addresses ...string) error { return c.pause(addresses, false) }

func (c *GroupConsumer) pause(addresses []string, isPaused bool) error {
	all, err := readPauseAddresses(addresses, c.checkConsumed)
	if err != nil {
		return err
	}
	c.moving.Lock()
	defer c.moving.Unlock()
	for _, a := range all {
		c.pauses.set(string(a.Topic), a.Partition, isPaused)
		c.consumer.fetcher.Pause(string(a.Topic), a.Partition, isPaused)
	}
	return nil
}

// checkConsumed returns an error if the group can never assign a partition of the address to this consumer.
func (c *GroupConsumer) checkConsumed(a *address.Address) error {
	if c.consumer.fetcher.IsClosed() {
		return ErrClosed
	}
	if !slices.ContainsFunc(c.opt.Topics, func(pattern string) bool { return address.Match(pattern, a.Topic) }) {
		return invalid("%s is not consumed", *a)
	}
	return nil
}

// Seek moves the partitions that the consumer owns to an address with a position, such as "orders/2@17" or "orders@1h",
// and discards their fetched records. To choose where a new partition starts, call Seek in the function of OnAssigned.
//
// Seek returns ErrNotOwner if the consumer owns no partition of the address, ErrOffsetOutOfRange if one of its partitions
// does not have the offset, and ErrInvalid if one has records in an open transaction. Then no partition has moved.
//
// After a forward Seek, the next commit includes the skipped records. After a backward Seek, records are delivered again,
// but commits keep the highest position that was processed. After a restart or reconnect, or at another member,
// reading continues at the committed position. Only Client.SeekGroup moves that position back.
func (c *GroupConsumer) Seek(ctx context.Context, addr string) error {
	a, err := readSeekAddress(addr)
	if err == nil {
		err = c.checkConsumed(&a)
	}
	if err != nil {
		return err
	}
	list, err := c.consumer.client.Offsets(ctx, addr)
	if err == nil {
		err = c.seek(string(a.Topic), list)
	}
	if err != nil {
		return fmt.Errorf("seek %s: %w", addr, err)
	}
	return nil
}

// seek moves the partitions of a topic that are in the list and that the consumer owns.
func (c *GroupConsumer) seek(topic string, list []PartitionOffset) error {
	isOwned := make(map[PartitionID]bool)
	for _, p := range c.member.Positions() {
		if p.Topic == topic {
			isOwned[p.Partition] = true
		}
	}
	var positions []member.Position
	for _, at := range list {
		if !isOwned[at.Partition] {
			continue
		}
		if at.isMissing() {
			return at.missingError()
		}
		positions = append(positions, member.Position{Topic: topic, Partition: at.Partition, Offset: at.Offset})
	}
	if len(positions) == 0 {
		return fmt.Errorf("%w; seek in OnAssigned, or move the whole group with SeekGroup", ErrNotOwner)
	}
	c.moving.Lock()
	defer c.moving.Unlock()
	moved, err := c.member.Seek(positions)
	if err != nil {
		return err
	}
	c.consumer.fetcher.Rewind(c.nextFetchesLocked(moved))
	return nil
}
