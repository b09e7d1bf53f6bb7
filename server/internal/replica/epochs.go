package replica

import "github.com/trunkline-mq/trunkline/protocol/record"

// EpochStart is the offset of the first record of a leader epoch.
type EpochStart struct {
	Epoch record.Epoch
	Start record.Offset
}

// epochs lists the leader epochs of the records in a log, ascending.
type epochs []EpochStart

// last returns the epoch of the last record, or -1.
func (s epochs) last() record.Epoch {
	if len(s) == 0 {
		return -1
	}
	return s[len(s)-1].Epoch
}

// end returns the largest epoch up to max that has records, and where its records end in a log that ends at next.
//
// If there is none, the records of max were deleted, or this log never had them. Then the first epoch's start is the end of
// max: below it, there are no records with which another log could disagree.
func (s epochs) end(maxEpoch record.Epoch, next record.Offset) (record.Epoch, record.Offset) {
	for i := len(s) - 1; i >= 0; i-- {
		if s[i].Epoch <= maxEpoch {
			return s[i].Epoch, next
		}
		next = s[i].Start
	}
	return maxEpoch, next
}

// add notes that records of an epoch start at an offset.
func (s epochs) add(epoch record.Epoch, start record.Offset) epochs {
	if len(s) > 0 && s.last() >= epoch {
		return s
	}
	return append(s, EpochStart{epoch, start})
}

// truncate removes the epochs without records below next.
func (s epochs) truncate(next record.Offset) epochs {
	for len(s) > 0 && s[len(s)-1].Start >= next {
		s = s[:len(s)-1]
	}
	return s
}
