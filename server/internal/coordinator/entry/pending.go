package entry

import (
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// TransactionKey identifies a transaction. It has no epoch, because a marker may have the next one.
type TransactionKey struct {
	ProducerID int64      `json:"producer_id"`
	Serial     txn.Serial `json:"serial"`
}

// Pending is all that a transaction changes in a group if it is committed.
type Pending struct {
	TransactionKey
	ID      string   `json:"id"`
	Epoch   int16    `json:"epoch"`
	Changes []Change `json:"changes"`
}

// ChangeKind says how a Change is applied.
type ChangeKind string

// The kinds of changes.
const (
	Set     ChangeKind = "set"     // the position becomes Next; a negative one removes it
	Advance ChangeKind = "advance" // the position becomes Next, unless it is higher
	Finish  ChangeKind = "finish"  // the records in Acks are done
)

// Change is the pending change of one partition.
type Change struct {
	Place
	TopicID string        `json:"id"`
	Epoch   record.Epoch  `json:"epoch"` // leader epoch of the partition
	Order   group.Order   `json:"order"`
	Kind    ChangeKind    `json:"kind"`
	Next    record.Offset `json:"next,omitempty"`
	Start   record.Offset `json:"start,omitempty"` // of the log when the change was staged
	group.Note
	Acks []record.Offset `json:"acks,omitempty"`
}

// At returns the partition.
func (p Place) At() group.Partition { return group.Partition{Topic: p.Topic, ID: p.Partition} }

func (s *State) changePending(e *Entry) {
	for _, p := range e.Pending {
		if s.Pending == nil {
			s.Pending = make(map[TransactionKey]Pending)
		}
		s.Pending[p.TransactionKey] = p
	}
	delete(s.Pending, e.Ended)
}
