package backup

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"sort"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Ranges are half-open intervals of offsets, in ascending order. Their text is base64 of unsigned varints: for each
// bound, its distance from the previous one or from 0. A million scattered offsets need about 3 MB.
type Ranges [][2]record.Offset

// MarshalText implements encoding.TextMarshaler.
func (r Ranges) MarshalText() ([]byte, error) {
	var b []byte
	at := record.Offset(0)
	for _, one := range r {
		b, at = binary.AppendUvarint(binary.AppendUvarint(b, uint64(one[0]-at)), uint64(one[1]-one[0])), one[1]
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
			b, at = b[n:], at+record.Offset(distance)
			one[i] = at
		}
		*r = append(*r, one)
	}
	return err
}

// Count returns how many offsets of [lo, hi) are in the ranges.
func (r Ranges) Count(lo, hi record.Offset) (n int64) {
	for i := sort.Search(len(r), func(i int) bool { return r[i][1] > lo }); lo < hi && i < len(r) && r[i][0] < hi; i++ {
		n += int64(min(r[i][1], hi) - max(r[i][0], lo))
	}
	return n
}

// LiveSet is a set of offsets that only shrinks.
type LiveSet interface {
	// Next returns the first offset of the set from an offset on.
	Next(record.Offset) record.Offset
	// Live returns how many offsets of [lo, hi) are in the set.
	Live(lo, hi record.Offset) int64
}

// Missing returns the offsets of [lo, hi) that are not in a set.
func Missing(set LiveSet, lo, hi record.Offset) (r Ranges) {
	for step := record.Offset(1); lo < hi; {
		if next := min(set.Next(lo), hi); next > lo {
			r, lo, step = append(r, [2]record.Offset{lo, next}), next, 1
		} else if to := min(lo+step, hi); step == 1 || set.Live(lo, to) == int64(to-lo) {
			lo, step = to, 2*step
		} else {
			step /= 2
		}
	}
	return r
}
