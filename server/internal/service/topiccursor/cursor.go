// Package topiccursor reads a topic for a subscription. It has a cursor for each partition in the address, and adds
// partitions that come online or are created later.
//
// It delivers nothing and starts no goroutine. The caller reads from the cursors, waits on the channels, and calls
// RetryOffline and Grow in between. A Cursor must be used by one goroutine only.
package topiccursor

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Cursor holds the cursors of one topic.
type Cursor struct {
	Cursors []cursor.Cursor // of the partitions that can be read

	topic   *broker.Topic // as of the last Find or Grow
	all     bool          // the address selects all partitions, including future ones
	pos     address.Position
	start   Start
	offline []offlinePartition
	fault   *errcode.Error // of the first offline partition; see Fault
	wake    chan struct{}  // one element: there may be new records
}

// Start describes where a Cursor begins, and which records it returns.
type Start struct {
	Address *address.Address
	Default address.PositionKind                     // position if the address has none
	NowMS   int64                                    // time of the request
	Filter  func(*commitlog.Partition) cursor.Filter // selects records of a partition; nil: all
	// Offsets replaces the address's partition and position, unless it is nil. Partitions that the topic does not have yet
	// are added by Grow, and a read reports an offset that is out of range.
	Offsets map[partition.ID]record.Offset
}

// omits reports whether Offsets leaves a partition out.
func (s *Start) omits(id partition.ID) bool {
	_, isListed := s.Offsets[id]
	return s.Offsets != nil && !isListed
}

// offlinePartition is a partition that cannot be read. When it can be, reading starts where it would have started.
type offlinePartition struct {
	id          partition.ID
	end         record.Offset // end of the log at the time of the request; -1: the partition could not be read yet
	truncations uint64        // of the partition at the time of the request
	grown       bool          // the partition was added later and is read from its first record
}

// PartitionRange returns the first and the last partition of a topic that an address selects.
func PartitionRange(t *broker.Topic, addr *address.Address) (first, last partition.ID) {
	if addr.Partition != partition.None {
		return addr.Partition, addr.Partition
	}
	return 0, partition.ID(t.Meta.Partitions - 1)
}

// Find resolves the start position in a topic. It returns only errors that a retry cannot cure.
func Find(ctx context.Context, t *broker.Topic, s Start) (*Cursor, *errcode.Error) {
	c := &Cursor{
		topic: t, all: s.Address.Partition == partition.None && s.Offsets == nil,
		pos: s.Address.Position, start: s, wake: make(chan struct{}, 1),
	}
	if c.pos.Kind == address.None {
		c.pos.Kind = s.Default
	}
	ctx = tier.WithSharedWait(ctx)
	for id, last := PartitionRange(t, s.Address); id <= last; id++ {
		if s.omits(id) {
			continue
		}
		a := offlinePartition{id: id, end: -1}
		p, err := t.Partition(id)
		if err == nil {
			err = p.Refresh(ctx)
		}
		if p != nil {
			a.end, a.truncations = p.ReadBound(), p.Truncations()
		}
		if err == nil {
			err = c.addCursor(ctx, p, a)
		}
		switch {
		case err == nil:
		case !err.Code.Retriable():
			return nil, err
		default:
			c.offline = append(c.offline, a)
			if c.fault == nil {
				c.fault = err
			}
		}
	}
	return c, nil
}

// addCursor adds a cursor for a partition, at the position as it was at the time of the request.
func (c *Cursor) addCursor(ctx context.Context, p *commitlog.Partition, a offlinePartition) *errcode.Error {
	if a.grown || c.start.Offsets != nil {
		c.Cursors = append(c.Cursors, c.newCursor(p, c.start.Offsets[a.id]))
		return nil
	}
	end := a.end
	if end < 0 {
		end = p.EndAt(time.UnixMilli(c.start.NowMS))
	}
	if newEnd, ok := p.TruncatedSince(a.truncations); ok {
		end = min(end, newEnd)
	}
	off, err := cursor.SeekBelow(ctx, p, c.pos, end, c.start.NowMS)
	if err != nil {
		return err
	}
	cur := c.newCursor(p, off)
	if c.pos.Kind == address.LastN {
		err = cur.SeekNewestBelow(ctx, c.pos.N, end)
	}
	if err == nil {
		c.Cursors = append(c.Cursors, cur)
	}
	return err
}

func (c *Cursor) newCursor(p *commitlog.Partition, off record.Offset) cursor.Cursor {
	cur := cursor.New(p, off)
	if c.start.Filter != nil {
		cur.Select(c.start.Filter(p))
	}
	return cur
}

// Fault returns the reason for which no partition could be read at the time of the request, or nil if one could.
func (c *Cursor) Fault() *errcode.Error {
	if len(c.Cursors) > 0 {
		return nil
	}
	return c.fault
}

// TakeFault returns the reason for which a partition could not be read at the time of the request, or nil. The error
// counts all offline partitions and mentions that they will be read later. After the first call, Fault and TakeFault
// return nil.
func (c *Cursor) TakeFault() *errcode.Error {
	fault := c.fault
	if fault == nil {
		return nil
	}
	c.fault = nil
	what := fault.What
	if more := len(c.offline) - 1; more > 0 {
		what = fmt.Sprintf("%s (and %d more of its topic)", what, more)
	}
	return errcode.Wrap(fault.Code, fault.Err, what, "the subscription resumes when it is served again")
}

// Topic returns the topic as of the last Find or Grow.
func (c *Cursor) Topic() *broker.Topic { return c.topic }

// All reports whether the address selects all partitions.
func (c *Cursor) All() bool { return c.all }

// Partitions returns the partitions that can be read.
func (c *Cursor) Partitions() []*commitlog.Partition {
	all := make([]*commitlog.Partition, len(c.Cursors))
	for i := range c.Cursors {
		all[i] = c.Cursors[i].Partition()
	}
	return all
}

// IsTiered reports whether records may be in a bucket, whose return causes no signal.
func (c *Cursor) IsTiered() bool { return len(c.Cursors) > 0 && c.Cursors[0].Partition().IsTiered() }

// Behind reports whether there are records to read, or a log was truncated.
func (c *Cursor) Behind() bool {
	for i := range c.Cursors {
		if c.Cursors[i].IsBehind() {
			return true
		}
	}
	return false
}

// Watch makes Wake signal new records until Unwatch.
func (c *Cursor) Watch() {
	for i := range c.Cursors {
		c.Cursors[i].Partition().Watch(c.wake)
	}
}

// Wake has an element when there may be something to read.
func (c *Cursor) Wake() <-chan struct{} { return c.wake }

// Unwatch stops all signals that Watch, RetryOffline and Grow have started.
func (c *Cursor) Unwatch() {
	for i := range c.Cursors {
		c.Cursors[i].Partition().Unwatch(c.wake)
	}
	for _, a := range c.offline {
		if p, _ := c.topic.Open(a.id); p != nil {
			p.Unwatch(c.wake)
		}
	}
}

// HasOffline reports whether partitions are offline that RetryOffline may find.
func (c *Cursor) HasOffline() bool { return len(c.offline) > 0 }

// RetryOffline adds partitions that have become readable. An error that a retry cannot cure is reported, and its
// partition dropped.
func (c *Cursor) RetryOffline(ctx context.Context, report func(*errcode.Error)) {
	ctx = tier.WithSharedWait(ctx)
	still := c.offline[:0]
	for _, a := range c.offline {
		p, _ := c.topic.Partition(a.id) // asks the leader if no request has reached it yet
		if p == nil {
			still = append(still, a)
			continue
		}
		p.Watch(c.wake) // watch first, so that no record is missed
		err := p.Refresh(ctx)
		if err == nil {
			err = c.addCursor(ctx, p, a)
		}
		switch {
		case err == nil:
		case err.Code.Retriable():
			still = append(still, a)
		default:
			p.Unwatch(c.wake)
			report(err)
		}
	}
	c.offline = still
}

// Grow updates the cursors after a change of the topic. If the address means all partitions, new ones are read from
// their first record. One that cannot be read yet is reported and left to RetryOffline.
func (c *Cursor) Grow(report func(*errcode.Error)) {
	before := c.topic.Meta.Partitions
	c.topic = c.topic.Current()
	for id := range c.start.Offsets {
		if int32(id) >= before && int32(id) < c.topic.Meta.Partitions {
			c.offline = append(c.offline, offlinePartition{id: id})
		}
	}
	if !c.all {
		return
	}
	for id := before; id < c.topic.Meta.Partitions; id++ {
		p, err := c.topic.Partition(partition.ID(id))
		if err != nil {
			report(err)
			c.offline = append(c.offline, offlinePartition{id: partition.ID(id), grown: true})
			continue
		}
		p.Watch(c.wake)
		c.Cursors = append(c.Cursors, c.newCursor(p, 0))
	}
}
