package model

import (
	"fmt"
	"slices"
	"sort"
	"time"
)

// History is what concurrent clients have done with a topic that has several partitions and deletes no record. Topic
// checks each request as it returns, which needs an order of the requests. History is checked once, against the final log.
type History struct {
	Publishes  []*Publish
	Reads      []Read
	Ownerships []*Ownership
	Work
}

// Log has the final records of each partition.
type Log [][]Record

// Rank returns the number of a partition's records before an offset. Offsets that differ only by transaction markers
// and aborted records have the same rank.
func (l Log) Rank(partition int, offset int64) int {
	return sort.Search(len(l[partition]), func(i int) bool { return l[partition][i].Offset >= offset })
}

// Span is the time from a request to its response.
type Span struct{ Began, Ended time.Time }

func (s Span) precedes(later Span) bool { return s.Ended.Before(later.Began) }

// Publish is a record that a client has sent, once or several times.
type Publish struct {
	Span
	Record      // its offset is the acknowledged one, or NoOffset
	Outcome     Outcome
	Pipeline    int // if not 0, the records with this number were sent on one connection, in the order of their ids
	Transaction int // if not 0, the records with this number are stored together or not at all
}

// Read is a run of records that a client got from one partition.
type Read struct {
	Span
	Reader    string
	Partition int
	From      int64
	Records   []Record
	IsToEnd   bool // the server has reported that no record follows
}

// place is where the final log has a record.
type place struct {
	partition int
	record    Record
}

// checker compares a history with the final log.
type checker struct {
	*History
	log        Log
	places     map[int]place // by id
	violations []Violation
}

func (c *checker) reportf(symptom Symptom, format string, args ...any) {
	c.violations = append(c.violations, Violation{Symptom: symptom, Detail: fmt.Sprintf(format, args...)})
}

// Check returns the broken promises. All publishes must have ended before the log was read.
func (h *History) Check(log Log) []Violation {
	c := &checker{History: h, log: log, places: map[int]place{}}
	c.checkLog()
	c.checkPublishes()
	c.checkOrder()
	c.checkReads()
	c.checkOwnerships()
	return append(c.violations, h.Work.Check(log)...)
}

func (c *checker) checkLog() {
	partitions := map[string]int{} // by key
	for partition, records := range c.log {
		for _, r := range records {
			if first, exists := c.places[r.ID]; exists {
				c.reportf(Duplicated, "record %d is at %d@%d and at %d@%d", r.ID, first.partition, first.record.Offset, partition, r.Offset)
			}
			if other, exists := partitions[r.Key]; exists && other != partition {
				c.reportf(Reordered, "the key %s is in the partitions %d and %d", r.Key, other, partition)
			}
			if !slices.ContainsFunc(c.Publishes, func(p *Publish) bool { return p.ID == r.ID }) {
				c.reportf(Unexpected, "no client has sent the record at %d@%d", partition, r.Offset)
			}
			c.places[r.ID] = place{partition, r}
			partitions[r.Key] = partition
		}
	}
}

func (c *checker) checkPublishes() {
	committed := map[int]bool{} // by transaction
	for _, p := range c.Publishes {
		at, isStored := c.places[p.ID]
		if others, isKnown := committed[p.Transaction]; p.Transaction != 0 && isKnown && others != isStored {
			c.reportf(TwoOutcomes, "only a part of the transaction of record %d is stored", p.ID)
		}
		committed[p.Transaction] = isStored
		switch {
		case !isStored && p.Outcome == Acked:
			c.reportf(Lost, "record %d with the key %s was acknowledged at offset %d", p.ID, p.Key, p.Offset)
		case !isStored:
		case p.Outcome == Refused:
			c.reportf(Unexpected, "record %d at %d@%d was rejected or aborted", p.ID, at.partition, at.record.Offset)
		case p.Offset != NoOffset && p.Offset != at.record.Offset:
			c.reportf(Changed, "record %d was acknowledged at offset %d, and is at %d", p.ID, p.Offset, at.record.Offset)
		case p.difference(at.record) != "":
			c.reportf(Changed, "record %d %s", p.ID, p.difference(at.record))
		}
	}
}

func (c *checker) checkOrder() {
	for _, first := range c.Publishes {
		early, isStored := c.places[first.ID]
		if !isStored || first.Outcome != Acked {
			continue
		}
		for _, second := range c.Publishes {
			isPipelined := first.Pipeline != 0 && first.Pipeline == second.Pipeline && first.ID < second.ID
			if !isPipelined && !first.precedes(second.Span) {
				continue
			}
			if late, isStored := c.places[second.ID]; isStored && late.partition == early.partition && late.record.Offset < early.record.Offset {
				c.reportf(Reordered, "record %d was sent after record %d, and is stored before it", second.ID, first.ID)
			}
		}
	}
}

func (c *checker) checkReads() {
	// An open transaction hides the later records of its partitions.
	mayEndEarly := slices.ContainsFunc(c.Publishes, func(p *Publish) bool { return p.Transaction != 0 })
	isSame := func(a, b Record) bool { return a.ID == b.ID && a.Offset == b.Offset }
	for _, read := range c.Reads {
		rest := c.log[read.Partition][c.log.Rank(read.Partition, read.From):]
		want := rest[:min(len(rest), len(read.Records))]
		if !slices.EqualFunc(read.Records, want, isSame) {
			c.reportf(Different, "%s got %v from %d@%d, where the log has %v", read.Reader, IDs(read.Records), read.Partition, read.From, IDs(want))
			continue
		}
		if !read.IsToEnd || mayEndEarly || len(rest) == len(want) {
			continue
		}
		missed := rest[len(want)].ID
		if slices.ContainsFunc(c.Publishes, func(p *Publish) bool { return p.ID == missed && p.Outcome == Acked && p.precedes(read.Span) }) {
			c.reportf(Lost, "%s did not get record %d, which was acknowledged before the read", read.Reader, missed)
		}
	}
}
