package compact

import (
	"context"
	"errors"
	"math"
)

// Space describes the disk of a log, in bytes. The zero value is an unknown disk, which has room for everything.
type Space struct{ Free, Size int64 }

const (
	// diskBytesMax is the size from which a larger disk needs no more free space.
	diskBytesMax = 40 << 30
	// urgentBytesMin is the least work that starts a pass on a disk with little space.
	urgentBytesMin = 64 << 10
)

// ErrNoRoom means that a pass has left out segments, because their copies would fill the disk.
var ErrNoRoom = errors.New("the disk has no room for the remaining records of a segment; free some space")

// SegmentBytesMax returns the size of segments that can be rewritten one by one when a disk is nearly full.
func SegmentBytesMax(diskBytes int64) int64 { return max(diskBytes/64, 1<<20) }

// Room returns how much one rewrite may write. The rest stays for the records of all topics.
func (s Space) Room() int64 {
	if s.Size == 0 {
		return math.MaxInt64
	}
	return s.Free - min(s.Free/2, max(min(s.Size, diskBytesMax)/16, 8<<20))
}

// IsLow reports whether less than a quarter is free.
func (s Space) IsLow() bool { return 4*s.Free < min(s.Size, diskBytesMax) }

// urges reports whether a pass over total bytes is due for lack of space. The share that must be dirty falls with the
// free space: from a half when a quarter of the disk is free.
func (s Space) urges(dirty, total int64) bool {
	if s.Size == 0 || dirty < urgentBytesMin {
		return false
	}
	share := 2 * float64(s.Free) / float64(min(s.Size, diskBytesMax))
	return 2*dirty >= s.Free || s.IsLow() && float64(dirty) >= share*float64(total)
}

// boundedWriter discards bytes up to a limit.
type boundedWriter struct{ left int64 }

func (w *boundedWriter) Write(b []byte) (int, error) {
	w.left -= int64(len(b))
	if w.left < 0 {
		return 0, ErrNoRoom
	}
	return len(b), nil
}

// checkRoom returns ErrNoRoom if the records that stay of some segments do not fit. It reads them if that is in doubt.
func (p *Pass) checkRoom(ctx context.Context, g []Segment, keep rule) error {
	if p.Room == nil || sizeOf(g) <= p.Room() {
		return nil
	}
	_, err := p.copyKept(ctx, g, keep, &boundedWriter{p.Room()})
	return err
}
