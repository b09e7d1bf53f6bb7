package trunkline

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Offset is a record's place in its partition; the first is 0.
type Offset = record.Offset

// PartitionID numbers a partition of a topic, from 0.
type PartitionID = partition.ID

// Header is one header of a record. Names may repeat, and keep their case. Blanks at the start and end of a value can
// be lost.
type Header struct {
	Name  string
	Value []byte
}

// Message is a record to publish. A nil Key means no key and a nil Value means null. Neither is the same as empty.
type Message struct {
	Key     []byte
	Value   []byte
	Headers []Header
	// Timestamp is the record's time, stored in milliseconds. If it is the zero time, the record gets the server's
	// time, or from a Producer the time of the client's machine.
	Timestamp time.Time
}

// Record is a record from a log. The caller may keep it (but see ReuseRecords) and must not change its bytes. A kept
// record also keeps the other data of its request in memory, up to WithFetchBytes; its Clone does not.
type Record struct {
	Topic     string
	Partition PartitionID
	Offset    Offset
	Timestamp time.Time // UTC, milliseconds
	Key       []byte    // nil if the record has no key
	Value     []byte    // nil if the value is null
	Headers   []Header
}

// Clone returns a copy that shares no memory with r or with the other records of its request. Use it to keep a few of
// many records, and to keep any record with ReuseRecords.
func (r *Record) Clone() *Record {
	c := *r
	c.Key, c.Value, c.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range c.Headers {
		c.Headers[i].Value = bytes.Clone(c.Headers[i].Value)
	}
	return &c
}

// recordJSON is the protocol's JSON form of a record. Exactly one of value and value_base64 is set.
type recordJSON struct {
	Topic       string              `json:"topic"`
	Partition   PartitionID         `json:"partition"`
	Offset      Offset              `json:"offset"`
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

// NoTimestamp is Kafka's value for a record without a timestamp.
const NoTimestamp = timestamp.None

// MarshalJSON writes the protocol's JSON form of a record. Text is written as text, other bytes in value_base64 and
// key_base64, and null as null. headers contains the values of the headers by name. This form loses the order of
// different names, null values, and bytes that are not UTF-8. If the record has any of these, header_list also contains
// each header in order.
func (r *Record) MarshalJSON() ([]byte, error) {
	out := recordJSON{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset,
		Headers: make(map[string][]string, len(r.Headers)),
	}
	if ms := r.Timestamp.UnixMilli(); ms != NoTimestamp {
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
		out.Headers[h.Name] = append(out.Headers[h.Name], string(h.Value))
	}
	if !fitMap(r.Headers) {
		if out.HeaderList, err = headerList(r.Headers); err != nil {
			return nil, err
		}
	}
	return json.Marshal(out)
}

// fitMap reports whether a map of texts, sorted by name, represents the headers exactly.
func fitMap(headers []Header) bool {
	for i := range headers {
		h := &headers[i]
		if h.Value == nil || !utf8.Valid(h.Value) || !utf8.ValidString(h.Name) || i > 0 && h.Name < headers[i-1].Name {
			return false
		}
	}
	return true
}

func headerList(headers []Header) ([]headerJSON, error) {
	list := make([]headerJSON, len(headers))
	for i := range headers {
		var err error
		if list[i].Name, list[i].NameBase64, err = textOrBase64([]byte(headers[i].Name)); err != nil {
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
