package line

import (
	"github.com/trunkline-mq/trunkline/protocol/internal/headerblock"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// TimeLayout is the format of times: RFC 3339 in UTC with milliseconds. Timestamps of records can be in any year; use
// package timestamp for them.
const TimeLayout = timestamp.Layout

// HeaderFields says which fields of a record a header block has set.
type HeaderFields struct {
	Key       bool
	Timestamp bool
	NullValue bool
}

// HeaderOptions selects what AppendHeaders adds.
type HeaderOptions struct {
	Timestamp bool // a Timestamp: line
	Library   bool // for a NATS library: headers that another one published come as it wrote them
	Untrimmed bool // a value with white space at an end, which readers would trim, is sent in base64
}

// ParseHeaders reads a NATS header block, "NATS/1.0", lines, an empty line, into r: key and timestamp where it carries
// them, a nil value for "Null-Value: true", and every other line appended to r.Headers as it came. The bytes in r alias
// block, but for a key in base64. Set r.Value to the payload before: a null value next to a payload is refused. After an
// error, an *errcode.Error with BAD_HEADERS, r is partly filled.
func ParseHeaders(block []byte, r *record.Record) (HeaderFields, error) {
	fields, err := headerblock.ParseHeaders(block, r)
	return HeaderFields(fields), err
}

// ParseLibraryHeaders is ParseHeaders for a block of a NATS library, which may use the names of a record's fields for something
// else. A field that can be read is set; it is no error if one cannot. A header that AppendHeaders would not write again from
// the fields is kept in r.Headers as well, for other libraries. With hasKey, r has its key already.
func ParseLibraryHeaders(block []byte, r *record.Record, hasKey bool) error {
	return headerblock.ParseLibraryHeaders(block, r, hasKey)
}

// HeaderKey returns the key in a header block without checking the block, or nil. It is for callers that need the key
// before the publish is handled; ParseHeaders has the final word. A key in base64 is decoded, other keys alias block.
func HeaderKey(block []byte) []byte {
	return headerblock.HeaderKey(block)
}

// NeedsHeaders reports whether r has anything that a MSG without a header block would lose, its timestamp aside.
func NeedsHeaders(r *record.Record) bool {
	return headerblock.NeedsHeaders(r)
}

// AppendHeaders appends r's header block and returns how many headers it had to leave out: their names are no tokens, or
// are those of the fields above, which a reader would take for them. A value with CR, LF or bytes that are not UTF-8
// goes out in base64 under <name>-Base64.
func AppendHeaders(dst []byte, r *record.Record, opt HeaderOptions) (block []byte, leftOut int) {
	return headerblock.AppendHeaders(dst, r, headerblock.HeaderOptions(opt))
}

// IsHeaderName reports whether a header block can contain this name.
func IsHeaderName(name []byte) bool {
	return headerblock.IsHeaderName(name)
}
