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
