package deadletter

import (
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// End is the offset up to which the dead letters of one partition were read. It is stored as JSON.
type End struct {
	Topic     string        `json:"topic"`
	Partition partition.ID  `json:"partition"`
	TopicID   string        `json:"id"`
	Next      record.Offset `json:"next"`
	Waiting   group.Ranges  `json:"waiting,omitempty"` // letters below Next that could not be delivered
	Last      string        `json:"last,omitempty"`    // hash of the record before Next; empty: unknown
	Origin    string        `json:"origin,omitempty"`  // of a restored topic
}

// Ends has one End for each partition. Its values are not changed in place.
type Ends []End

// Next returns the offset from which the dead letters of a partition are read.
func (all Ends) Next(topicID string, id partition.ID) record.Offset {
	return all.find(topicID, id).Next
}

func (all Ends) find(topicID string, id partition.ID) End {
	for _, e := range all {
		if e.TopicID == topicID && e.Partition == id {
			return e
		}
	}
	return End{}
}

// WithWaiting returns ends from which the next redrive also reads these letters.
func (all Ends) WithWaiting(letters []group.Copy) Ends {
	next := slices.Clone(all)
	for i := range next {
		e := &next[i]
		e.Waiting = slices.Clone(e.Waiting)
		for _, l := range letters {
			if l.TopicID == e.TopicID && l.ID == e.Partition {
				e.Waiting = e.Waiting.Add(group.Range{From: l.Offset, To: l.Offset + 1})
			}
		}
	}
	return next
}
