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
	DecodedKey, DecodedValue Decoded
}

// Decoded is a key or value that was read with its schema. It is zero if the bytes name no schema, or were not decoded.
type Decoded struct {
	JSON     []byte // on one line; nil after an error
	SchemaID int    // 0 if the record names its schema by GUID
	GUID     string // empty if the record names its schema by id
	InHeader bool   // a header names the schema; also set with an error
	Type     string // AVRO, PROTOBUF or JSON
	Message  string // full name of a Protobuf message
	Name     string // full name of the Protobuf message or the Avro type; may be empty
	Schema   *Schema
	Decimals DecimalForms
	Err      error
}

// DecimalForms is the set of the forms that the Protobuf decimals of a key or value have. Both forms have the same JSON.
type DecimalForms uint8

// The forms of a Protobuf decimal.
const (
	WithPrecision DecimalForms = 1 << iota
	WithoutPrecision
)

// Schema describes a registered schema. It is immutable.
type Schema struct {
	Subject  string          // with its context; empty if the registry has not named it
	Sources  []Source        // the references, and then the schema itself
	Branches map[string]bool // names with which the JSON can wrap the value of an Avro union
}

// A Source is the text of a schema, with the name under which other schemas refer to it.
type Source struct{ Name, Text string }

// Branches returns the Branches of the schema, or nil.
func (d *Decoded) Branches() map[string]bool {
	if d.Schema == nil {
		return nil
	}
	return d.Schema.Branches
}

// Or returns the JSON, or else the raw bytes.
func (d *Decoded) Or(raw []byte) []byte {
	if d.JSON == nil {
		return raw
	}
	return d.JSON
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
