package headerblock

import (
	"bytes"
	"encoding/base64"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// ParseLibraryHeaders implements line.ParseLibraryHeaders.
func ParseLibraryHeaders(block []byte, r *record.Record, hasKey bool) error {
	_, err := parseHeaders(block, r, HeaderFields{Key: hasKey}, true)
	return err
}

// takeOrKeep sets the field that a header names if it can, and keeps the header unless the field says all of it.
func (f *HeaderFields) takeOrKeep(name, value []byte, r *record.Record) {
	keep := true
	switch string(name) {
	case headerKey:
		if !f.Key {
			f.Key = true
			r.Key = value
			keep = !isPlain(value)
		}
	case headerKeyBase64:
		if key, err := base64.StdEncoding.DecodeString(string(value)); err == nil && !f.Key {
			f.Key = true
			r.Key = key
		}
	case headerTimestamp:
		if at, ok := timestamp.Parse(value); ok && !f.Timestamp {
			f.Timestamp = true
			r.Timestamp = int64(at)
		}
	case headerNullValue:
		if len(r.Value) == 0 && string(value) == "true" && !f.NullValue {
			f.NullValue = true
			keep = false
		}
	}
	if keep {
		r.Headers = append(r.Headers, record.Header{Key: name, Value: value})
	}
}

// keptKey reports whether the header that a NATS library gave the key in is among r.Headers.
func keptKey(r *record.Record) bool {
	for i := range r.Headers {
		switch h := &r.Headers[i]; string(h.Key) {
		case headerKey:
			if !isPlain(r.Key) && bytes.Equal(h.Value, r.Key) {
				return true
			}
		case headerKeyBase64:
			if key, err := base64.StdEncoding.DecodeString(string(h.Value)); err == nil && bytes.Equal(key, r.Key) {
				return true
			}
		}
	}
	return false
}

// keptTimestamp is keptKey for the timestamp.
func keptTimestamp(r *record.Record) bool {
	for i := range r.Headers {
		if h := &r.Headers[i]; string(h.Key) == headerTimestamp {
			if at, ok := timestamp.Parse(h.Value); ok && int64(at) == r.Timestamp {
				return true
			}
		}
	}
	return false
}

// isVisible reports whether b can be a header's name for NATS libraries, which allow spaces within a name.
func isVisible(b []byte) bool {
	for _, c := range b {
		if c < ' ' || c >= 0x7f || c == ':' {
			return false
		}
	}
	return len(b) > 0 && b[0] != ' ' && b[len(b)-1] != ' '
}

// isLine reports whether a value can be sent in a header line unchanged.
func isLine(value []byte) bool { return !bytes.ContainsAny(value, "\r\n") && utf8.Valid(value) }
