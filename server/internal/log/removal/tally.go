package removal

import (
	"github.com/RoaringBitmap/roaring/v2"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Tally counts how many of some offsets are not removed. After a removal it intersects bitmaps, so its cost follows the
// range of the offsets and not their number. The zero value is empty. It is not safe for concurrent use.
type Tally struct {
	blocks []tallyBlock // ascending
}

// tallyBlock has the offsets of one container.
type tallyBlock struct {
	base    record.Offset
	offsets *roaring.Bitmap
	count   int64
	version uint64 // of the Set when its removals were last taken out, plus 1; 0: offsets were added since
}

// Add adds an offset that is above all earlier ones.
func (t *Tally) Add(off record.Offset) {
	if base := off >> blockBits << blockBits; len(t.blocks) == 0 || t.blocks[len(t.blocks)-1].base != base {
		t.blocks = append(t.blocks, tallyBlock{base: base, offsets: roaring.New()})
	}
	b := &t.blocks[len(t.blocks)-1]
	b.offsets.Add(uint32(off))
	b.count, b.version = b.count+1, 0
}

// Forget allows to drop the offsets below off.
func (t *Tally) Forget(off record.Offset) {
	for len(t.blocks) > 0 && t.blocks[0].base+1<<blockBits <= off {
		t.blocks[0] = tallyBlock{}
		t.blocks = t.blocks[1:]
	}
}

// Count returns the number of offsets from an offset on that s has not removed. s must be the same in all calls.
func (t *Tally) Count(s *Set, from record.Offset) (n int64) {
	version := s.Version() + 1
	for i := len(t.blocks) - 1; i >= 0 && t.blocks[i].base+1<<blockBits > from; i-- {
		b := &t.blocks[i]
		if b.version != version && b.base < s.End() {
			s.mu.RLock()
			if b.base < s.End() {
				b.offsets.And(s.parts[b.base>>partBits])
			}
			s.mu.RUnlock()
			b.count, b.version = int64(b.offsets.GetCardinality()), version
		}
		if n += b.count; b.base < from {
			n -= int64(b.offsets.Rank(uint32(from - 1)))
		}
	}
	return n
}
