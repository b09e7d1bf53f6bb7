// Package recordjson reads and writes the protocol's JSON form of a record, for the clients and the HTTP API.
package recordjson

import (
	"bytes"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Record is a record with its place.
type Record struct {
	Topic     string
	Partition partition.ID
	Offset    record.Offset
	record.Record
}

// MarshalJSON implements json.Marshaler.
func (r *Record) MarshalJSON() ([]byte, error) {
	var text bytes.Buffer
	err := r.Encode(&text)
	return text.Bytes(), err
}

// fitMap reports whether a map of texts, sorted by name, represents the headers exactly.
func fitMap(headers []record.Header) bool {
	for i := range headers {
		h := &headers[i]
		if h.Value == nil || !utf8.Valid(h.Value) || !utf8.Valid(h.Key) || i > 0 && bytes.Compare(h.Key, headers[i-1].Key) < 0 {
			return false
		}
	}
	return true
}
