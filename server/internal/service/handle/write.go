package handle

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// The types with which a front end follows a write. Package commitlog has the details.
type (
	// Batches are checked batches for one partition.
	Batches = commitlog.Batches
	// Outcome is the result of a write.
	Outcome = commitlog.Outcome
	// Completion receives an Outcome.
	Completion = commitlog.Completion
	// Outcomes is a Completion that sends to a channel.
	Outcomes = commitlog.Outcomes
	// EarlyObserver is a Completion that gets the offsets before readers see them.
	EarlyObserver = commitlog.EarlyObserver
	// Fenced is a Completion whose write is never forwarded to another broker.
	Fenced = commitlog.Fenced
	// Carried is a Completion whose publisher may write its records itself.
	Carried = commitlog.Carried
	// Lender is a Completion that lets a stalled partition use its connection's memory.
	Lender = commitlog.Lender
	// Owner frees the memory of a request.
	Owner = commitlog.Owner
	// Chain keeps the writes of a client in order: after a failure, later ones are refused.
	Chain = commitlog.Chain
	// Link is the place of a write in a Chain.
	Link = commitlog.Link
)

// KeepBytesLeast is the size from which batches are written from the memory of their request.
const KeepBytesLeast = commitlog.KeepBytesLeast

// Causes of refused writes for which Kafka has codes of its own.
var (
	ErrNotLeader    = commitlog.ErrNotLeader
	ErrNoLease      = replica.ErrNoLease
	ErrTooFewInSync = replica.ErrTooFewInSync
)

// Broken returns the error for a write that follows a failed one in its Chain.
func Broken(partition string) *errcode.Error { return commitlog.Broken(partition) }

// TakesCarrier reports whether a publisher gains from writing its records itself.
func (p *Partition) TakesCarrier() bool { return p.log().TakesCarrier() }

// Carry writes the queued records of a Carried completion, unless another goroutine does.
func (p *Partition) Carry() { p.log().Carry() }

// WakeWriter leaves these records to the partition's writer.
func (p *Partition) WakeWriter() { p.log().WakeWriter() }
