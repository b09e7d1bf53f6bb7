// Package recordjson writes the protocol's JSON form of a record, for the Go client and the HTTP API.
package recordjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Record is a record with its place.
type Record struct {
	Topic     string
	Partition partition.ID
	Offset    record.Offset
	record.Record
}

// recordJSON is the protocol's JSON form of a record. Exactly one of value and value_base64 is set.
type recordJSON struct {
	Topic       string              `json:"topic"`
	Partition   partition.ID        `json:"partition"`
	Offset      record.Offset       `json:"offset"`
	Timestamp   *timestamp.Milli    `json:"timestamp"` // null if the record has no timestamp
	Key         json.RawMessage     `json:"key,omitempty"`
	KeyBase64   *string             `json:"key_base64,omitempty"`
	Value       json.RawMessage     `json:"value,omitempty"`
	ValueBase64 *string             `json:"value_base64,omitempty"`
	Headers     map[string][]string `json:"headers"`
	HeaderList  []headerJSON        `json:"header_list,omitempty"` // set if Headers cannot represent all headers
}

// headerJSON is a header in header_list. A value of null means that the header has no value.
type headerJSON struct {
	Name        json.RawMessage `json:"name,omitempty"`
	NameBase64  *string         `json:"name_base64,omitempty"`
	Value       json.RawMessage `json:"value,omitempty"`
	ValueBase64 *string         `json:"value_base64,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (r *Record) MarshalJSON() ([]byte, error) {
	out := recordJSON{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset,
		Headers: make(map[string][]string, len(r.Headers)),
	}
	if ms := r.Timestamp; ms != timestamp.None {
		out.Timestamp = new(timestamp.Milli(ms))
	}
	var err error
	if out.Key, out.KeyBase64, err = textOrBase64(r.Key); err != nil {
		return nil, err
	}
	if out.Value, out.ValueBase64, err = textOrBase64(r.Value); err != nil {
		return nil, err
	}
	for _, h := range r.Headers {
		out.Headers[string(h.Key)] = append(out.Headers[string(h.Key)], string(h.Value))
	}
	if !fitMap(r.Headers) {
		if out.HeaderList, err = headerList(r.Headers); err != nil {
			return nil, err
		}
	}
	return json.Marshal(out)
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

func headerList(headers []record.Header) ([]headerJSON, error) {
	list := make([]headerJSON, len(headers))
	for i := range headers {
		var err error
		if list[i].Name, list[i].NameBase64, err = textOrBase64(append([]byte{}, headers[i].Key...)); err != nil {
			return nil, err
		}
		if list[i].Value, list[i].ValueBase64, err = textOrBase64(headers[i].Value); err != nil {
			return nil, err
		}
	}
	return list, nil
}

func textOrBase64(b []byte) (json.RawMessage, *string, error) {
	switch {
	case b == nil:
		return json.RawMessage("null"), nil, nil
	case !utf8.Valid(b):
		s := base64.StdEncoding.EncodeToString(b)
		return nil, &s, nil
	}
	text, err := json.Marshal(string(b))
	return text, nil, err
}
