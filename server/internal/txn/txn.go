// Package txn has the rules of transactions: the state of one transactional id, and how requests change it. It has no
// clock and does no I/O. Package coordinator/txnrun stores the state and sends the markers.
//
// Records enter their logs at once. The coordinator stores the decision, and a marker then ends the transaction at each
// participant.
//
//	      Add         End, Init, Abort, Expire
//	Idle ─────▶ Open ──────────────────────────▶ Ending
//	  ▲                                            │
//	  └────────────── Complete ────────────────────┘
//
// # Late messages
//
//   - A late batch would open a transaction that never ends. So each batch carries the Serial that Add has returned,
//     and a participant refuses a serial whose marker it has.
//   - A late marker would end the next transaction. A participant ignores it by the same rule.
//   - A late End would end the next transaction. With End.NewEpoch, each transaction has its own epoch. Without it, the
//     two requests are equal, as in Kafka before the second part of KIP-890.
package txn

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// The limits of a transactional id.
const (
	// TimeoutMax is the longest that any configuration lets a transaction stay open.
	TimeoutMax = Lifetime
	// ParticipantsMax limits the partitions and groups of one transaction.
	ParticipantsMax = 10_000
	// Lifetime is how long an id is remembered after its last change.
	Lifetime = 7 * 24 * time.Hour
	// OutcomesMax is the number of recent serials whose outcomes are remembered.
	OutcomesMax = 64
)

// Producer is the present or a former holder of a transactional id. The zero value is none.
type Producer struct {
	ID    int64 `json:"id"`
	Epoch int16 `json:"epoch"`
}

// Serial numbers the transactions of an id, from 1. It only grows while the producer id stays the same.
type Serial int32

// Marker ends a transaction at one participant.
type Marker struct {
	// Producer has the epoch of the transaction's batches, or the next one. Lower epochs have ended.
	Producer Producer `json:"producer"`
	Serial   Serial   `json:"serial"`
	Commit   bool     `json:"commit,omitempty"`
}

// Outcome is the result of a transaction.
type Outcome string

// The outcomes.
const (
	Undecided Outcome = answer.OutcomeUndecided
	Committed Outcome = answer.OutcomeCommitted
	Aborted   Outcome = answer.OutcomeAborted
	Forgotten Outcome = answer.OutcomeUnknown
)
