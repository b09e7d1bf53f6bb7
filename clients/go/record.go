package trunkline

import (
	"bytes"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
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

// Header returns the value of the first header with the name, which is case-sensitive. ok is false only if there is no
// such header, so an empty or null value differs from a missing header. Headers has all values of a repeated name.
func (r *Record) Header(name string) (value []byte, ok bool) {
	for _, h := range r.Headers {
		if h.Name == name {
			return h.Value, true
		}
	}
	return nil, false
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

// NoTimestamp is Kafka's value for a record without a timestamp.
const NoTimestamp = timestamp.None

// MarshalJSON writes the protocol's JSON form of a record. Text is written as text, other bytes in value_base64 and
// key_base64, and null as null. headers contains the values of the headers by name. This form loses the order of
// different names, null values, and bytes that are not UTF-8. If the record has any of these, header_list also contains
// each header in order.
func (r *Record) MarshalJSON() ([]byte, error) {
	out := recordjson.Record{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset,
		Record: record.Record{Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value},
	}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, record.Header{Key: append([]byte{}, h.Name...), Value: h.Value})
	}
	return out.MarshalJSON()
}
