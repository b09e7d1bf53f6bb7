package record

// IsUsual reports whether a checked batch has only the most common kind of valid records: uncompressed, without headers,
// with consecutive offsets, and not after MaxTimestamp. It is more than twice as fast as an Iterator, which has to
// decide about all other batches.
func (b Batch) IsUsual() bool {
	base, latest := b.BaseTimestamp(), b.MaxTimestamp()
	if b.Codec() != CodecNone || base < 0 || latest < base || b.Count() != b.LastDelta()+1 {
		return false
	}
	at, count := HeaderBytes, int(b.Count())
	for i := range count {
		length, body := short(b, at)
		age, next := short(b, body+1) // after the attributes
		delta, next := short(b, next)
		key, next := short(b, next)
		value, next := short(b, next+max(key, 0))
		next += max(value, 0)
		if at = body + length; at != next+1 || at > len(b) || b[next] != 0 || delta != i || int64(age) > latest-base || min(key, value) < -1 {
			return false
		}
	}
	return at == len(b)
}

// short returns a number of at most three bytes, and the position after it. For others that position is the end of b.
func short(b []byte, at int) (v, next int) {
	for u, shift := 0, 0; shift < 21 && uint(at) < uint(len(b)); shift += 7 {
		u |= int(b[at]&0x7f) << shift
		if at++; b[at-1] < 0x80 {
			return u>>1 ^ -(u & 1), at
		}
	}
	return 0, len(b)
}
