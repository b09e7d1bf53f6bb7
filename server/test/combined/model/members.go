package model

import (
	"fmt"
	"slices"
	"time"
)

// Ownership begins when a member of a group learns that it has a partition. The member may go on committing after it has
// lost the partition, and the server must then reject its commits.
type Ownership struct {
	Group, Member string
	Partition     int
	Assigned      time.Time
	Start         int64 // the committed offset that the member got
	Commits       []Commit
}

func (o *Ownership) String() string {
	return fmt.Sprintf("%s of %s (assigned %d@%d at %s)", o.Member, o.Group, o.Partition, o.Start, o.Assigned.UTC().Format("04:05.000"))
}

// Commit is a request to commit an offset.
type Commit struct {
	Span
	Offset  int64
	Outcome Outcome
}

// confirmed returns the span in which the member has certainly owned the partition. It ends with the start of the last
// acknowledged commit.
func (o *Ownership) confirmed() (_ Span, ok bool) {
	for _, commit := range slices.Backward(o.Commits) {
		if commit.Outcome == Acked {
			return Span{o.Assigned, commit.Began}, true
		}
	}
	return Span{}, false
}

func (c *checker) checkOwnerships() {
	for _, o := range c.Ownerships {
		owned, isConfirmed := o.confirmed()
		start := c.log.Rank(o.Partition, o.Start)
		isExplained := start == 0
		mayBeLate := false // a commit without a response can arrive after a later one, and Kafka's commits can go back
		floor := 0
		for _, other := range c.Ownerships {
			if other == o || other.Group != o.Group || other.Partition != o.Partition {
				continue
			}
			for _, commit := range other.Commits {
				rank := c.log.Rank(o.Partition, commit.Offset)
				isExplained = isExplained || rank == start && commit.Outcome != Refused
				mayBeLate = mayBeLate || rank == start && commit.Outcome == Unknown
				if !isConfirmed || commit.Outcome != Acked || !commit.Ended.Before(owned.Ended) {
					continue
				}
				floor = max(floor, rank)
				if commit.Began.After(owned.Began) {
					c.reportf(TwoOwners, "%s has committed offset %d while %s owned the partition", other, commit.Offset, o)
				}
			}
		}
		if !isExplained {
			c.reportf(WrongValue, "%s starts at an offset that no member has committed", o)
		}
		if start < floor && !mayBeLate {
			c.reportf(WrongValue, "%s starts %d records before an acknowledged commit", o, floor-start)
		}
	}
}

// Job is a record that a worker has pulled from a group that shares records.
type Job struct {
	Span
	Record
	Group     string
	IsOrdered bool // the group has order=key
	IsCurrent bool // no fault was active, so it cannot come from a coordinator that has been replaced
}

// Reply is a worker's attempt to finish a record, with +ACK.
type Reply struct {
	Span
	Group   string
	ID      int
	Outcome Outcome
}

// Replied reports whether a worker began a reply for a record before a time.
func (h *History) Replied(group string, id int, before time.Time) bool {
	return slices.ContainsFunc(h.Replies, func(r Reply) bool { return r.ID == id && r.Group == group && r.Began.Before(before) })
}

// Finished reports whether the server confirmed a reply for a record before a time.
func (h *History) Finished(group string, id int, before time.Time) bool {
	return slices.ContainsFunc(h.Replies, func(r Reply) bool {
		return r.ID == id && r.Group == group && r.Outcome == Acked && r.Ended.Before(before)
	})
}

func (c *checker) checkJobs() {
	for _, job := range c.Jobs {
		at, isStored := c.places[job.ID]
		if !isStored {
			c.reportf(Uncommitted, "%s got record %d, which is not in the log", job.Group, job.ID)
			continue
		}
		if job.IsCurrent && c.Finished(job.Group, job.ID, job.Began) {
			c.reportf(Redelivered, "%s got record %d again", job.Group, job.ID)
		}
		for _, earlier := range c.log[at.partition][:c.log.Rank(at.partition, at.record.Offset)] {
			if job.IsOrdered && earlier.Key == job.Key && !c.Replied(job.Group, earlier.ID, job.Ended) {
				c.reportf(Reordered, "%s got record %d before record %d with the same key was finished", job.Group, job.ID, earlier.ID)
			}
		}
	}
}
