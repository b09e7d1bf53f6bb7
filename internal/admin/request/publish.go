package request

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Produce is a request to write record batches to one partition.
type Produce struct {
	Topic      []byte
	Partition  partition.ID
	Batches    []byte
	Unacked    bool          // acks=0: the client does not wait for the outcome
	LeaderOnly bool          // acks=0 or acks=1: the outcome does not wait for other replicas
	Plan       int64         // version of the plan that the client has used; -1 if absent
	Timeout    time.Duration // 0 if absent
	Chain      int64         // -1 if absent
	Held       int           // bytes that earlier requests have sent of the batches
	IsPart     bool          // a later request has the rest
}

// CheckPlan refuses batches whose partition the client has chosen with another plan than the topic's.
func (r *Produce) CheckPlan(version int64) *errcode.Error {
	if r.Plan < 0 || r.Plan == version {
		return nil
	}
	return errcode.New(errcode.PlanStale, fmt.Sprintf("topic %s has plan version %d, not %d", r.Topic, version, r.Plan),
		"read METADATA and choose the partition again")
}

// NoOutcome returns the error for a record that a partition has accepted, and whose outcome is not awaited any longer.
func NoOutcome(partition string) *errcode.Error {
	return errcode.New(errcode.Timeout, partition+" has no outcome for the record yet", "it may or may not appear; read the log before sending it again")
}
