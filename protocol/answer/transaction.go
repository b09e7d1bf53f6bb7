package answer

import "github.com/trunkline-mq/trunkline/protocol/partition"

// Transactions lists transactional ids: first those with a transaction that has not ended, the oldest at the top.
type Transactions struct {
	Transactions []Transaction `json:"transactions"`
}

// The values of Transaction.State.
const (
	TransactionIdle       = "idle"
	TransactionOpen       = "open"
	TransactionCommitting = "committing" // it is decided, and some partitions or groups have not stored that yet
	TransactionAborting   = "aborting"
)

// The values of Transaction.Outcome.
const (
	OutcomeUndecided = "undecided" // it can still be committed
	OutcomeCommitted = "committed"
	OutcomeAborted   = "aborted"
	OutcomeUnknown   = "unknown" // the serial is too old, or was never given out
)

// Transaction describes a transactional id.
type Transaction struct {
	ID    string `json:"id"`
	User  string `json:"user,omitempty"`
	State string `json:"state"`
	// Serial is the number of the transaction that the request has named. Otherwise it is that of the open one, or else of
	// the last decided one, or 0.
	Serial    int64  `json:"serial"`
	Outcome   string `json:"outcome,omitempty"`    // of Serial
	DecidedBy string `json:"decided_by,omitempty"` // "producer", "successor", "timeout", "operator" or "recovery"; only for the last decision
	// AgeSeconds is the time since the transaction was opened, or for an idle id since its last use.
	AgeSeconds     float64 `json:"age_seconds"`
	TimeoutSeconds float64 `json:"timeout_seconds"`
	ProducerID     int64   `json:"producer_id"`
	ProducerEpoch  int16   `json:"producer_epoch"`

	// The other fields are empty for an idle id.
	Topics []TransactionTopic `json:"topics,omitempty"`
	Groups []string           `json:"groups,omitempty"` // whose positions or acknowledgements it changes
	// DelayedGroups read its topics. A list leaves them out.
	DelayedGroups []string `json:"delayed_groups,omitempty"`
	// Error says why a decided transaction has not ended yet. Only users that may describe the cluster get it.
	Error string `json:"error,omitempty"`
}

// TransactionTopic has the partitions of a topic whose readers wait for a transaction.
type TransactionTopic struct {
	Topic      string         `json:"topic"`
	Partitions []partition.ID `json:"partitions"`
}
