package compact

import (
	"hash/maphash"
	"math/bits"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// KeyBytes is the most memory that a pass needs for one key, including the smaller table while it grows.
const KeyBytes = 64

// keyTable maps keys to their newest offsets, by open addressing. Go's map was rejected, because its two cache misses
// for each record were half the time of a pass.
type keyTable struct {
	seeds     [2]maphash.Seed
	slots     []keySlot
	used, max int
}

// keySlot has a hash of 128 bits with random seeds, because a record is lost if its key collides with another one.
type keySlot struct {
	hash [2]uint64
	next record.Offset // after the record; 0: the slot is free
}

func newKeyTable(keysMax int) keyTable {
	t := keyTable{seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, max: keysMax}
	t.grow()
	return t
}

func (t *keyTable) entry(key []byte, o record.Offset) keySlot {
	return keySlot{[2]uint64{maphash.Bytes(t.seeds[0], key), maphash.Bytes(t.seeds[1], key)}, o + 1}
}

// find returns the slot of a key, or the free one in which it belongs.
func (t *keyTable) find(hash [2]uint64) *keySlot {
	for i, _ := bits.Mul64(hash[0], uint64(len(t.slots))); ; i++ {
		if i == uint64(len(t.slots)) {
			i = 0
		}
		if s := &t.slots[i]; s.next == 0 || s.hash[0] == hash[0] && s.hash[1] == hash[1] {
			return s
		}
	}
}

// add stores entries until there is no room for a new key, and returns their number. With many entries in one call, the
// processor waits for several slots at once.
func (t *keyTable) add(entries []keySlot) int {
	for i, e := range entries {
		s := t.find(e.hash)
		if s.next == 0 {
			if t.used == t.max {
				return i
			}
			t.used++
			if 2*t.used > len(t.slots) && t.grow() {
				s = t.find(e.hash)
			}
		}
		*s = e
	}
	return len(entries)
}

// grow doubles the table, unless it has its largest size. Then three quarters of its slots may be used.
func (t *keyTable) grow() bool {
	old, n := t.slots, min(max(2*len(t.slots), 1024), t.max+t.max/3+1)
	if n == len(old) {
		return false
	}
	t.slots = make([]keySlot, n)
	for _, s := range old {
		if s.next != 0 {
			*t.find(s.hash) = s
		}
	}
	return true
}

// has reports whether a key is in the table.
func (t *keyTable) has(key []byte) bool { return t.used > 0 && t.find(t.entry(key, 0).hash).next != 0 }

// offsets returns the newest offsets of all keys, in ascending order.
func (t *keyTable) offsets() []record.Offset {
	all := make([]record.Offset, 0, t.used)
	for _, s := range t.slots {
		if s.next != 0 {
			all = append(all, s.next-1)
		}
	}
	slices.Sort(all)
	return all
}
