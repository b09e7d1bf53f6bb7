package kafkalog

import "bytes"

// Filler is the byte with which releases up to 0.4.0 extend the active segment in advance. It remains after a crash. No batch
// begins with it, and no file system puts it where bytes were lost.
const Filler = 0xff

// IsFiller reports whether b consists of filler only.
func IsFiller(b []byte) bool { return bytes.Count(b, []byte{Filler}) == len(b) }
