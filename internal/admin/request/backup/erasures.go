package backup

import (
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// erasuresMax limits Erasures.Last, which is written again with each change of a stream's removals.
const erasuresMax = 64

// Erasures lists the erased messages of a log, so that a standby can erase its copies. Its slice is never changed in place.
type Erasures struct {
	Count int64           `json:"count"`
	Last  []record.Offset `json:"last"` // in the order of the erasures
	// The erasures that Last has dropped are in [EarlierFrom, EarlierTo).
	EarlierFrom record.Offset `json:"earlier_from,omitempty"`
	EarlierTo   record.Offset `json:"earlier_to,omitempty"`
}

// With returns the list with one more erasure.
func (e Erasures) With(at record.Offset) Erasures {
	e.Count++
	e.Last = append(slices.Clone(e.Last), at)
	if len(e.Last) > erasuresMax {
		dropped := e.Last[0]
		if e.EarlierTo == 0 || dropped < e.EarlierFrom {
			e.EarlierFrom = dropped
		}
		e.EarlierTo = max(e.EarlierTo, dropped+1)
		e.Last = e.Last[1:]
	}
	return e
}

// Since returns the erasures that an older state of the list lacks. If Last does not reach back to that state, the range
// includes the other erasures, and is otherwise empty.
func (e Erasures) Since(older Erasures) ([]record.Offset, offsetrange.Range) {
	shared := len(e.Last) - int(e.Count-older.Count)
	canOverlap := shared >= 0 && shared <= min(len(e.Last), len(older.Last))
	if canOverlap && slices.Equal(e.Last[:shared], older.Last[len(older.Last)-shared:]) {
		return e.Last[shared:], offsetrange.Range{}
	}
	return e.Last, offsetrange.Range{From: e.EarlierFrom, To: e.EarlierTo}
}

// ErasedHeader marks a removed message whose contents are erased. Its batch is not compressed, so that a backup can notice
// an erasure without decoding.
const ErasedHeader = "Trunkline-Erased"

// IsErased reports whether a record is what remains of an erased message.
func IsErased(r *record.Record) bool {
	return len(r.Key)+len(r.Value) == 0 && len(r.Headers) > 0 && string(r.Headers[0].Key) == ErasedHeader
}
