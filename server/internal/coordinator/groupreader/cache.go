package groupreader

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// Cache has copies of records of one partition. It is not safe for concurrent use. The zero value is empty.
type Cache struct {
	Memory  budget.Cache
	records map[record.Offset]*record.Record
}

// cachedBytes estimates the memory for the copy of a record.
func cachedBytes(r *record.Record) int {
	const perRecord, perHeader = 96, 48
	return perRecord + perHeader*len(r.Headers) + record.EncodedBound(r)
}

// Len returns the number of records.
func (c *Cache) Len() int { return len(c.records) }

// Get returns a record, which never changes, or nil.
func (c *Cache) Get(off record.Offset) *record.Record { return c.records[off] }

// Add copies a record unless the cache has it. It returns false if the budget has no room.
func (c *Cache) Add(off record.Offset, r *record.Record) bool {
	if c.records[off] != nil {
		return true
	}
	if !c.Memory.Grow(cachedBytes(r)) {
		return false
	}
	own := &record.Record{Timestamp: r.Timestamp, Key: slices.Clone(r.Key), Value: slices.Clone(r.Value), Headers: slices.Clone(r.Headers)}
	for i, h := range own.Headers {
		own.Headers[i] = record.Header{Key: slices.Clone(h.Key), Value: slices.Clone(h.Value)}
	}
	if c.records == nil {
		c.records = make(map[record.Offset]*record.Record)
	}
	c.records[off] = own
	return true
}

// Remove drops a record, if the cache has it.
func (c *Cache) Remove(off record.Offset) {
	if r := c.records[off]; r != nil {
		delete(c.records, off)
		c.Memory.Shrink(cachedBytes(r))
	}
}

// Clear drops all records.
func (c *Cache) Clear() {
	for off := range c.records {
		c.Remove(off)
	}
	c.records = nil
}

// Load makes a record of a Cache the current record, without moving the cursor or counting Pending.
func (s *Reader) Load(off record.Offset, r *record.Record) {
	headers := append(s.Record.Headers[:0], r.Headers...) // the next read overwrites them
	s.Record = *r
	s.Record.Headers = headers
	s.Offset = off
	s.Loaded = true
	s.Allowed = false
}
