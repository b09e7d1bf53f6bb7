package claim

import (
	"cmp"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// In this file, a record is given as the position after it.

// Commit is what a coordinator is asked to store. It has the positions of each generation apart, because a later generation
// would make the coordinator accept a position in a partition that it has assigned again.
type Commit map[group.Generation][]group.Position

// Delivered returns the last record that was delivered from each of the member's partitions. In a transaction, it leaves
// out those that are committed.
func (s *Set) Delivered(inTransaction bool) (records []group.Position) {
	for _, claims := range s.owned {
		for _, c := range claims {
			if c.Next > c.start && (!inTransaction || c.Next > c.committed) {
				c.ambiguous = group.Range{} // the client means the newest deliveries
				records = append(records, c.Position)
			}
		}
	}
	return records
}

// Through returns the commit through some records.
func (s *Set) Through(records []group.Position, inTransaction bool) (Commit, *errcode.Error) {
	highest := make(map[*Claim]record.Offset, len(records))
	var refusal *errcode.Error
	for _, after := range records { // also after a refusal, so that one repetition resolves all ambiguous records
		c := s.Find(after.Partition)
		err := c.check(after)
		if err == nil && inTransaction {
			err = c.checkTransaction(after)
		}
		refusal = cmp.Or(refusal, err)
		highest[c] = max(highest[c], after.Next)
	}
	if refusal != nil {
		return nil, refusal
	}
	commit := Commit{}
	for c, next := range highest {
		c.ambiguous = group.Range{}
		c.named = next
		commit[c.generation] = append(commit[c.generation], group.Position{Partition: c.Partition, Next: max(next, c.committed)})
	}
	return commit, nil
}

// refuse returns an error that begins with the address of a record.
func refuse(code errcode.Code, after group.Position, what, hint string) *errcode.Error {
	return errcode.New(code, fmt.Sprintf("%s %s", address.AppendAddress(nil, after.Topic, after.ID, after.Next-1), what), hint)
}

// check returns the error for a commit through a record. c may be nil.
func (c *Claim) check(after group.Position) *errcode.Error {
	off := after.Next - 1
	switch {
	case c == nil:
		return refuse(errcode.StaleGeneration, after, "is in a partition that this member does not have",
			"continue with the next record, because the partition’s owner gets the uncommitted ones")
	case c.ambiguous.From <= off && off < c.ambiguous.To:
		c.ambiguous.From = after.Next
		return refuse(errcode.StaleGeneration, after, "was also delivered before an ASSIGN that moved back",
			"repeat the COMMIT when you have processed the record since the newest ASSIGN")
	case off >= c.Next:
		return refuse(errcode.OffsetOutOfRange, after, "has not been delivered to this member since the newest ASSIGN", "commit the address in a MSG")
	}
	return nil
}

// checkTransaction returns the error for a commit that passes check, if it is part of a transaction.
func (c *Claim) checkTransaction(after group.Position) *errcode.Error {
	const startAgain = "send LEAVE and CONSUME to continue at the committed offsets"
	switch {
	case c.isUncertain:
		return refuse(errcode.StaleGeneration, after, "follows a transaction whose outcome is unknown", "send ABORT, and "+startAgain)
	case after.Next <= c.committed:
		return refuse(errcode.OffsetOutOfRange, after, "is committed already", "send ABORT, and continue with the next record")
	case c.committed < c.failed && c.failed < after.Next:
		return refuse(errcode.StaleGeneration, after, fmt.Sprintf("follows offset %d, whose transaction has failed", c.failed-1),
			"send ABORT, and repeat that transaction or "+startAgain)
	}
	return nil
}

// NoteCommitted records a commit that was sent to the coordinator, or that a transaction has stored.
func (s *Set) NoteCommitted(commit Commit) {
	for generation, positions := range commit {
		for _, at := range positions {
			if c := s.Find(at.Partition); c != nil && c.generation == generation {
				c.committed = max(c.committed, at.Next)
			}
		}
	}
}

// NoteFailed records that a transaction has failed which was to commit through some records. isUncertain means that it may
// have been committed nevertheless.
func (s *Set) NoteFailed(records []group.Position, isUncertain bool) {
	for _, after := range records {
		c := cmp.Or(s.Find(after.Partition), s.released[after.Partition])
		if c == nil || after.Next <= c.committed || after.Next > max(c.reached, c.Next) {
			continue
		}
		c.isUncertain = c.isUncertain || isUncertain
		if c.failed <= c.committed || after.Next < c.failed {
			c.failed = after.Next
		}
	}
}
