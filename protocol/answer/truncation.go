package answer

import "github.com/trunkline-mq/trunkline/protocol/record"

// Truncation is a leader epoch that began with a log which may have lost its newest records, as after an unclean
// election. New records reuse the offsets from End on.
type Truncation struct {
	Epoch record.Epoch  `json:"epoch"`
	End   record.Offset `json:"end"`
}

// Truncations lists the truncations of one partition, the oldest first.
type Truncations []Truncation

// LastEpoch returns the epoch of the newest truncation, or 0.
func (all Truncations) LastEpoch() record.Epoch {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].Epoch
}

// EndAfter returns the lowest end of the truncations after an epoch. A reader from that epoch must not continue at a
// higher offset. It returns false if there is no such truncation.
func (all Truncations) EndAfter(epoch record.Epoch) (end record.Offset, found bool) {
	for _, t := range all {
		if t.Epoch > epoch && (!found || t.End < end) {
			end = t.End
			found = true
		}
	}
	return end, found
}
