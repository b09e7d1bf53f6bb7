// Package partition assigns records to the partitions of a topic. A partitioner plugin returns a Plan, which names a
// strategy. An Evaluator applies it in the core or in a client without further calls.
package partition

// ID numbers a partition of a topic, from 0.
type ID int32

// None means that no partition was chosen.
const None ID = -1

// CountMax is the largest number of partitions of a topic. Publish acks pack the partition into 11 bits beside the
// offset, so it cannot grow without changing them.
const CountMax = 2048

// Plan states a strategy. It is committed to metadata together with the topic, and its version grows with each change.
type Plan struct {
	Version    int64  `json:"version"`
	Kind       string `json:"kind"`       // one of the Kind constants
	Partitions int32  `json:"partitions"` // number of partitions for which the plan was made
	// Partitioner is the plugin that has returned the plan. Empty: the one with the name Kind.
	Partitioner string `json:"partitioner,omitempty"`
	// Reorders counts the changes of the partitioner's settings, configuration or program that were allowed to move keys.
	// The core sets it. Unlike Version, a restored or copied topic takes it from its source.
	Reorders int64 `json:"reorders,omitempty"`
}

// By is the name of the partitioner whose plan it is.
func (p Plan) By() string {
	if p.Partitioner == "" {
		return p.Kind
	}
	return p.Partitioner
}

// Keyed reports whether the strategy keeps the records of a key together, so that they have an order.
func (p Plan) Keyed() bool { return p.Kind != KindRoundRobin && p.Kind != KindSticky }

// Places reports whether q is certain to send every key where p sends it.
func (p Plan) Places(q Plan) bool {
	if p.Partitions != q.Partitions {
		return false
	}
	return p.Partitions == 1 || p.Keyed() && p.Kind == q.Kind && (p.Kind != KindCalled || p.By() == q.By() && p.Reorders == q.Reorders)
}
