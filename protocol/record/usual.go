package record

// IsUsual reports whether a checked batch has only the most common kind of valid records: uncompressed, without headers,
// with consecutive offsets, and not after MaxTimestamp. It is several times as fast as an Iterator, which has to
// decide about all other batches.
func (b Batch) IsUsual() bool {
	base, latest := b.BaseTimestamp(), b.MaxTimestamp()
	if b.Codec() != CodecNone || base < 0 || latest < base || b.Count() != b.LastDelta()+1 {
		return false
	}
	// The numbers stay in zigzag form: 2n stands for n, 1 for null, and other odd ones are negative.
	at, deltas, ageMax := uint(HeaderBytes), 2*uint(b.Count()), 2*uint(min(latest-base, 1<<20))
	for want := uint(0); want < deltas; want += 2 {
		length, next := short(b, at)
		at = next + length>>1
		age, next := short(b, next+1) // after the attributes
		if (length|age)&1 != 0 || age > ageMax {
			return false
		}
		delta, next := short(b, next)
		if delta != want {
			return false
		}
		key, next := short(b, next)
		if key&1 != 0 && key != 1 {
			return false
		}
		value, next := short(b, next+key>>1)
		if next += value >> 1; value&1 != 0 && value != 1 || at != next+1 || next >= uint(len(b)) || b[next] != 0 {
			return false
		}
	}
	return at == uint(len(b))
}

// short returns the varint at a position, and the position after it. If the varint has more than three bytes, or
// begins in the last two bytes of b, short returns 3. No field may have that value.
func short(b []byte, at uint) (zigzag, next uint) {
	if at < uint(len(b))-2 {
		if zigzag = uint(b[at]); zigzag < 1<<7 {
			return zigzag, at + 1
		}
		if zigzag += uint(b[at+1])<<7 - 1<<7; zigzag < 1<<14 {
			return zigzag, at + 2
		}
		if zigzag += uint(b[at+2])<<14 - 1<<14; zigzag < 1<<21 {
			return zigzag, at + 3
		}
	}
	return 3, at
}
