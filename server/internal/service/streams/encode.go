package streams

import (
	"bytes"
	"slices"
	"time"
)

// OpenHeaders prepares a header block, which may be empty, for headers that the server adds. It removes the final empty
// line, and a client's headers with these names, because libraries read the first one. It changes the block in place.
func OpenHeaders(block []byte, names ...string) []byte {
	if len(block) == 0 {
		return append(block, "NATS/1.0\r\n"...)
	}
	kept := block[:0]
	for line := range bytes.Lines(block[:len(block)-len("\r\n")]) {
		name, _, _ := bytes.Cut(line, []byte{':'})
		if !slices.Contains(names, string(name)) {
			kept = append(kept, line...)
		}
	}
	return kept
}

// timeOf converts the timestamp of a record. For one that RFC 3339 cannot express it returns the start of 1970, as reply
// subjects do.
func timeOf(ms int64) time.Time {
	t := time.UnixMilli(ms).UTC()
	if t.Year() < 1 || t.Year() > 9999 {
		return time.UnixMilli(0).UTC()
	}
	return t
}
