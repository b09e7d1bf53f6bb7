package model

import (
	"fmt"
	"slices"
)

// Transaction is the outcome that some records share, also in several topics. The zero value is an open transaction,
// whose records no reader may get. Until it has ended, readers need not get the later records of its topics either.
type Transaction struct {
	isSubmitted bool // a commit or an abort was sent
	outcome     Outcome
	hasEnded    bool
}

// Outcome returns Refused for an open transaction.
func (x *Transaction) Outcome() Outcome {
	if !x.isSubmitted {
		return Refused
	}
	return x.outcome
}

// Decide notes the answer to a commit, an abort or a lookup. It must agree with earlier answers and with readers.
func (x *Transaction) Decide(outcome Outcome) []Violation {
	if !x.isSubmitted || x.outcome == Unknown {
		x.isSubmitted = true
		x.outcome = outcome
	}
	if outcome == Unknown || (outcome == Acked) == (x.outcome == Acked) {
		return nil
	}
	detail := fmt.Sprintf("committed is %t in an answer, and was %t before", outcome == Acked, x.outcome == Acked)
	return []Violation{{Symptom: TwoOutcomes, Detail: detail}}
}

// End notes that all topics have the decision.
func (x *Transaction) End() { x.hasEnded = true }

// IsPending reports whether End is still missing.
func (x *Transaction) IsPending() bool { return !x.hasEnded }

// isDelayed reports whether readers may stop before the record.
func (e *entry) isDelayed() bool { return slices.ContainsFunc(e.awaited, (*Transaction).IsPending) }

// pendingTransactions returns those that may delay the next record.
func (t *Topic) pendingTransactions() (all []*Transaction) {
	for _, e := range t.entries {
		if e.Transaction != nil && e.Transaction.IsPending() && !e.former {
			all = append(all, e.Transaction)
		}
	}
	return all
}

// followTransactions gives records the outcomes of their transactions.
func (t *Topic) followTransactions() {
	for _, e := range t.entries {
		if e.Transaction == nil || e.Outcome == Acked {
			continue
		}
		e.Outcome = e.Transaction.Outcome()
		switch {
		case e.Outcome != Acked:
		case e.restored: // the backup has preceded the answer
			e.Outcome = Unknown
		case e.writtenAt != NoOffset:
			t.place(e, e.writtenAt)
		}
	}
}
