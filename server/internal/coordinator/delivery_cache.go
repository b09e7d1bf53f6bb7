package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
)

// recordCache has the open records of a partition that may be delivered out of order, because reading one of them again
// costs its whole batch. These are all records with order=key, and otherwise those that follow a redelivery. The group's lock
// guards it.
type recordCache struct {
	groupreader.Cache
	below    record.Offset // without order=key, new records below this offset are added
	position record.Offset // of the partition, at the last call of ageCacheLocked
	movedAt  time.Time     // when position has changed, or the cache was empty
	isMoving bool          // that was within throttleTime
}

const (
	// throttleTime is how long a full cache delays new records if the partition's position does not advance.
	throttleTime = 5 * time.Second
	// cacheTime is how long such a partition keeps its records, which compaction may have erased meanwhile.
	cacheTime = time.Minute
	// refillBytes limits what a cache miss reads after the batch of its record.
	refillBytes = 1 << 20
)

// ageCacheLocked applies throttleTime and cacheTime.
func (p *sharedPartition) ageCacheLocked(now time.Time) {
	c := &p.cache
	if c.Len() == 0 || c.position != p.records.Position() {
		c.position = p.records.Position()
		c.movedAt = now
	}
	age := now.Sub(c.movedAt)
	c.isMoving = age < throttleTime
	if age >= cacheTime {
		c.Clear()
		c.movedAt = now.Add(-throttleTime)
	}
}

// lingersLocked reports whether a group without members keeps its caches and cursors, because a worker that pulls is not a
// member during a long job.
func (s *sender) lingersLocked(now time.Time) bool {
	set := &s.group.set.Records
	isInUse := set.KeyOrder && set.Explicit && !s.group.deleted && now.Sub(s.counts.deliveredAt) < cacheTime
	return isInUse && slices.ContainsFunc(s.parts.list, func(p *sharedPartition) bool {
		return p.cache.Len() > 0 || p.fresh.Cursor.IsInBatch()
	})
}

// isFullLocked reports whether no new record is read, because too many records or bytes wait for their keys.
func (p *sharedPartition) isFullLocked() bool {
	return p.records.Full() || p.cache.isMoving && p.records.IsCongested() && p.cache.Memory.IsFull()
}

// cachedLocked returns a record that is in the cache and still in the log, or nil.
func (p *sharedPartition) cachedLocked(off record.Offset) *record.Record {
	r := p.cache.Get(off)
	if r == nil || off < p.log.Log().LogStart() || p.log.Truncations() != p.truncations {
		return nil
	}
	return r
}

// addToCacheLocked adds the record of a source if it is open. It returns false if the cache has no room.
func (p *sharedPartition) addToCacheLocked(from *groupreader.Reader) bool {
	return !p.records.IsOpen(from.Offset) || p.cache.Add(from.Offset, &from.Record)
}

// admitLocked passes the record of p.fresh to the state of the partition. It returns false if the cache has no room for it.
func (s *sender) admitLocked(p *sharedPartition) bool {
	rules := &s.group.set.Records.Rules
	p.fresh.Allowed = p.records.Read(p.fresh.Offset, hashKey(rules, &p.fresh.Record))
	isWanted := rules.KeyOrder || p.fresh.Offset < p.cache.below
	return !isWanted || p.addToCacheLocked(&p.fresh)
}

// noteRereadLocked is called for a record that is read again, and reports whether the partition uses its cache.
func (s *sender) noteRereadLocked(p *sharedPartition, off record.Offset) bool {
	if s.group.set.Records.KeyOrder {
		return true
	}
	t := s.group.env.topics.lookup(p.name.Topic)
	if p.isOrdered() || p.records.Attempts(off) == 0 || t == nil || t.Set.UsesCompaction {
		return false
	}
	p.cache.below = p.records.Next() + group.HeldMax
	return true
}

// unlockToRereadLocked loads a record into p.again, from the cache if possible.
func (s *sender) unlockToRereadLocked(ctx context.Context, p *sharedPartition, at record.Offset) error {
	usesCache := s.noteRereadLocked(p, at)
	if r := p.cachedLocked(at); r != nil {
		p.again.Load(at, r)
		return nil
	}
	err := s.unlockToReadLogLocked(ctx, p, &p.again, at, groupreader.Filter{})
	if err != nil || !usesCache || !p.again.Loaded || p.again.Offset != at {
		return err
	}
	if !p.addToCacheLocked(&p.again) { // the cached records are evidently not the next ones
		p.cache.Clear()
		p.addToCacheLocked(&p.again)
	}
	if r := p.cache.Get(at); r != nil {
		s.unlockToRefillLocked(ctx, p, record.EncodedBound(r))
		p.again.Load(at, r)
	}
	return nil
}

// unlockToRefillLocked adds the open records in the rest of p.again's batch to the cache. It continues with later batches
// while at least half of the bytes were missing. added is the size of the record that p.again has read.
func (s *sender) unlockToRefillLocked(ctx context.Context, p *sharedPartition, added int) {
	from := &p.again
	defer from.Release()
	for read := added; p.cache.Len() < p.records.Open() && from.Cursor.Offset() < p.records.Next(); {
		if !from.Cursor.IsInBatch() && read > min(2*added, refillBytes) {
			return
		}
		err := s.unlockToReadLogLocked(ctx, p, from, from.Cursor.Offset(), groupreader.Filter{})
		before := p.cache.Len()
		if err != nil || !from.Loaded || !p.addToCacheLocked(from) { // the error returns when that record is needed
			return
		}
		read += record.EncodedBound(&from.Record)
		if p.cache.Len() > before {
			added += record.EncodedBound(&from.Record)
		}
	}
}

// unlockToDrainLocked moves the rest of p.fresh's batch to the cache, if the budget makes the cursor drop that batch.
func (s *sender) unlockToDrainLocked(ctx context.Context, p *sharedPartition) {
	from := &p.fresh
	if !s.group.set.Records.KeyOrder || from.Cursor.Pause() || from.Loaded && !from.Allowed {
		return
	}
	defer p.releaseFreshLocked()
	isCurrent := func() bool { return !p.removed && s.positions.storing == 0 && from.Filter == s.filter.Text }
	for isCurrent() && from.Cursor.IsInBatch() && p.records.Open() < 2*group.HeldMax {
		if from.Loaded && from.Allowed {
			p.records.Return(from.Offset)
		}
		at := p.records.Next()
		err := s.unlockToReadLogLocked(ctx, p, from, at, s.filter)
		if err != nil || !from.Loaded || !isCurrent() || at != p.records.Next() || !s.admitLocked(p) {
			return
		}
	}
}
