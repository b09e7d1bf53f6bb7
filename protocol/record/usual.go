package record

import "encoding/binary"

// IsUsual reports whether a checked batch has only the most common kind of valid records: uncompressed, without headers,
// with consecutive offsets, and not after MaxTimestamp. It is several times as fast as an Iterator, which has to
// decide about all other batches.
func (b Batch) IsUsual() bool {
	base, latest := b.BaseTimestamp(), b.MaxTimestamp()
	if b.Codec() != CodecNone || base < 0 || latest < base || b.Count() != b.LastDelta()+1 {
		return false
	}
	// The numbers stay in zigzag form: 2n stands for n, 1 for null, and other odd ones are negative.
	at, deltas, ageMax := HeaderBytes, 2*int(b.Count()), 2*int(min(latest-base, 1<<20))
	for want := 0; want < deltas; want += 2 {
		w := word(b, at)
		length, n := short(w)
		age, m := short(w >> ((8*n + 8) & 63)) // after the attributes
		next := at + n + 1 + m
		at += n + length>>1
		w = word(b, next)
		delta, n := short(w)
		key, m := short(w >> (8 * n & 63))
		next += n + m + key>>1
		value, n := short(word(b, next))
		next += n + value>>1
		if at != next+1 || uint(next) >= uint(len(b)) || b[next] != 0 || delta != want || age > ageMax ||
			(length|age)&1 != 0 || key&1 != 0 && key != 1 || value&1 != 0 && value != 1 {
			return false
		}
	}
	return at == len(b)
}

// word returns the eight bytes from at on. Those after the end of b are zero.
func word(b []byte, at int) (w uint64) {
	if at+8 <= len(b) {
		return binary.LittleEndian.Uint64(b[at:])
	}
	for i := len(b) - 1; i >= at; i-- {
		w = w<<8 | uint64(b[i])
	}
	return w
}

// short returns the varint in the low bytes of w, and its size. For one of more than three bytes it returns 3, which
// no field may have.
func short(w uint64) (zigzag, size int) {
	switch {
	case w&0x80 == 0:
		return int(w & 0x7f), 1
	case w&0x8000 == 0:
		return int(w&0x7f | w>>1&0x3f80), 2
	case w&0x800000 == 0:
		return int(w&0x7f | w>>1&0x3f80 | w>>2&0x1fc000), 3
	}
	return 3, 3
}
