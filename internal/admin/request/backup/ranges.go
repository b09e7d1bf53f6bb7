package backup

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"

	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Ranges is an offsetrange.List with a short form in JSON. That text is base64 of unsigned varints: for each
// bound, its distance from the previous one or from 0. A million scattered offsets need about 3 MB.
type Ranges offsetrange.List

// MarshalText implements encoding.TextMarshaler.
func (r Ranges) MarshalText() ([]byte, error) {
	var b []byte
	at := record.Offset(0)
	for _, one := range r {
		b = binary.AppendUvarint(b, uint64(one.From-at))
		b = binary.AppendUvarint(b, uint64(one.To-one.From))
		at = one.To
	}
	return base64.StdEncoding.AppendEncode(nil, b), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Ranges) UnmarshalText(text []byte) error {
	b, err := base64.StdEncoding.AppendDecode(nil, text)
	*r = nil
	for at := record.Offset(0); err == nil && len(b) > 0; {
		var one [2]record.Offset
		for i := range one {
			distance, n := binary.Uvarint(b)
			if n <= 0 || distance > uint64(math.MaxInt64-at) {
				return errors.New("the ranges of offsets cannot be read")
			}
			b = b[n:]
			at += record.Offset(distance)
			one[i] = at
		}
		*r = append(*r, offsetrange.Range{From: one[0], To: one[1]})
	}
	return err
}

// Count returns how many offsets of [lo, hi) are in the ranges.
func (r Ranges) Count(lo, hi record.Offset) int64 { return offsetrange.List(r).CountIn(lo, hi) }
