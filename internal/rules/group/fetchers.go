package group

import "github.com/trunkline-mq/trunkline/protocol/record"

// fetcher is the state of a member that asks for records of certain partitions, as Kafka's share consumers do.
type fetcher struct {
	fetches    bool
	partitions map[Partition]bool // of its pending request
}

// AnyPartition stands for a partition that all members can get.
var AnyPartition Partition

func (f *fetcher) awaits(at Partition) bool {
	return !f.fetches || at == AnyPartition || f.partitions[at]
}

// AddFetcher adds a member that gets records only between Await and Block. Short does not apply to it, because it
// chooses the size of its batches.
func (c *Consumers) AddFetcher(id Consumer) {
	c.Add(id)
	l := c.load(id)
	l.fetches = true
	l.blocked = true
}

// Await lets a fetcher get the records of these partitions.
func (c *Consumers) Await(id Consumer, partitions map[Partition]bool) {
	if l := c.load(id); l != nil {
		l.blocked = false
		l.partitions = partitions
	}
}

func (c *Consumers) isFetcher(id Consumer) bool {
	l := c.load(id)
	return l != nil && l.fetches
}

// run is a series of records for one member. If fetchers took turns for each record, each record would need a batch and
// an acknowledgement of its own.
type run struct {
	member    Consumer
	partition Partition
	left      int64 // records
}

// BeginRun makes Choose return a member that has just been chosen, until it has its part of the waiting records of a
// partition or no room. So a short backlog is still spread over all members with room.
func (c *Consumers) BeginRun(id Consumer, at Partition, waiting int64) {
	window := c.Window()
	takers := int64(0)
	for i := range c.all {
		if l := &c.all[i]; l.id == id || c.hasRoom(l, window) && l.awaits(at) {
			takers++
		}
	}
	c.run = run{member: id, partition: at, left: waiting / max(takers, 1)}
}

// IsInRun reports whether a run in this partition has records left.
func (c *Consumers) IsInRun(at Partition) bool { return c.run.left > 0 && c.run.partition == at }

// EndRun lets all members take turns again.
func (c *Consumers) EndRun() { c.run = run{} }

// continueRun counts a record of the run, or ends the run and returns false.
func (c *Consumers) continueRun(at Partition) bool {
	l := c.load(c.run.member)
	if l == nil || c.run.partition != at || !c.hasRoom(l, c.Window()) {
		c.EndRun()
		return false
	}
	c.run.left--
	return true
}

// IsHeldBy reports whether a member has a record in flight.
func (r *Records) IsHeldBy(off record.Offset, member Consumer) bool {
	o, _ := r.open.get(off)
	return o.state == InFlight && o.consumer == member
}

// IsFetched reports whether a fetcher has a record in flight.
func (r *Records) IsFetched(off record.Offset) bool {
	o, _ := r.open.get(off)
	return r.members.isFetcher(o.consumer)
}

// Ready returns how many records were read earlier and can be delivered now.
func (r *Records) Ready() int { return len(r.ready) }

// HasWaitingKeys reports whether a record waits for an earlier record with its key.
func (r *Records) HasWaitingKeys() bool { return r.held > 0 }
