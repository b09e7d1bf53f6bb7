// Package publish encodes a record as PUB or HPUB.
package publish

import (
	"bytes"
	"strconv"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// NoTimestamp is the Timestamp of a record that is sent without one. It is the zero time.Time in milliseconds.
const NoTimestamp = -62135596800000

// sizeDigits is the number of digits reserved for each size in an HPUB. The sizes are known only after the headers are
// written.
const sizeDigits = 9

// Append appends PUB or HPUB and returns the size of its payload, headers included.
func Append(dst []byte, address string, r *record.Record) ([]byte, int) {
	if r.Key == nil && r.Value != nil && len(r.Headers) == 0 && r.Timestamp == NoTimestamp {
		dst = append(append(dst, "PUB "...), address...)
		dst = strconv.AppendInt(append(dst, ' '), int64(len(r.Value)), 10)
		dst = append(append(dst, "\r\n"...), r.Value...)
		return append(dst, "\r\n"...), len(r.Value)
	}
	dst = append(append(dst, "HPUB "...), address...)
	sizes := len(dst)
	dst = append(dst, "                    \r\n"...) // room for two sizes, each with a blank before it; additional blanks are allowed
	start := len(dst)
	dst = appendHeaders(dst, r)
	header := len(dst) - start
	total := header + len(r.Value)
	putSize(dst[sizes+1:sizes+1+sizeDigits], header)
	putSize(dst[sizes+2+sizeDigits:sizes+2+2*sizeDigits], total)
	dst = append(dst, r.Value...)
	return append(dst, "\r\n"...), total
}

// appendHeaders appends the header block of a record.
func appendHeaders(dst []byte, r *record.Record) []byte {
	fields := record.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp}
	dst, _ = line.AppendHeaders(dst, &fields, line.HeaderOptions{Timestamp: r.Timestamp != NoTimestamp})
	dst = dst[:len(dst)-2] // the empty line that ends the headers
	for i := range r.Headers {
		h := &r.Headers[i]
		dst = append(dst, h.Key...)
		dst = append(dst, ": "...)
		dst = append(dst, h.Value...)
		dst = append(dst, '\r', '\n')
	}
	return append(dst, '\r', '\n')
}

// putSize writes n right-aligned into b, which contains blanks. The caller ensures that n fits.
func putSize(b []byte, n int) {
	for i := len(b) - 1; i >= 0; i-- {
		b[i] = byte('0' + n%10)
		if n /= 10; n == 0 {
			return
		}
	}
}

// Check refuses records that would not arrive unchanged. Call it before any byte is written.
func Check(r *record.Record) error {
	for i := range r.Headers {
		h := &r.Headers[i]
		if !line.IsHeaderName(h.Key) {
			return fault.Invalid("header name %q; use letters, digits and -", string(h.Key))
		}
		switch string(h.Key) {
		case "Key", "Key-Base64", "Timestamp", "Null-Value":
			return fault.Invalid("header %s is a field of the record; set it in the Message", string(h.Key))
		}
		if bytes.IndexByte(h.Value, '\r') >= 0 || bytes.IndexByte(h.Value, '\n') >= 0 {
			return fault.Invalid("header %s has a line end in its value; encode it", string(h.Key))
		}
	}
	return nil
}
