package group

import (
	"bytes"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Headers of a dead letter, in addition to those of the record.
const (
	HeaderCause    = "Dead-Letter-Cause"
	HeaderAttempts = "Dead-Letter-Attempts"
	HeaderSource   = "Dead-Letter-Source" // address of the record
	HeaderGroup    = "Dead-Letter-Group"
	// HeaderID is the last header. It has the record's timestamp, the id of its topic, an offset and a signature, with dots
	// between them.
	HeaderID = "Dead-Letter-Id"
)

// causeBytesMax limits a cause with the reason of a client, so that the largest record still fits into a batch.
const causeBytesMax = 4096

// Headers returns the headers that the dead letter of a record has in addition.
func (f *Failure) Headers(source, group string) []record.Header {
	return []record.Header{
		{Key: []byte(HeaderCause), Value: []byte(f.Cause[:min(len(f.Cause), causeBytesMax)])},
		{Key: []byte(HeaderAttempts), Value: []byte(strconv.Itoa(f.Attempts))},
		{Key: []byte(HeaderSource), Value: []byte(source)}, {Key: []byte(HeaderGroup), Value: []byte(group)},
	}
}

// LetterID returns the value of HeaderID, or nil if the last header is another one.
func LetterID(r *record.Record) []byte {
	if n := len(r.Headers); n > 0 && string(r.Headers[n-1].Key) == HeaderID {
		return r.Headers[n-1].Value
	}
	return nil
}

// HasLetterTime reports whether a record has the timestamp in its HeaderID. A letter that is published again has a new one.
func HasLetterTime(r *record.Record) bool {
	timestamp, _, ok := bytes.Cut(LetterID(r), []byte("."))
	return ok && string(timestamp) == strconv.FormatInt(r.Timestamp, 10)
}

// Seal lets the server recognise its own dead letters in a topic. It is stored with the topic.
type Seal struct {
	Key string `json:"key"` // secret; empty: all records with the headers count as letters
	// From has the end of each partition when an existing topic got the seal. Earlier letters need no signature.
	From  map[partition.ID]record.Offset `json:"from,omitempty"`
	Marks []RedrivePosition              `json:"marks,omitempty"`
}

// RedrivePosition is how far a deleted group had redriven the letters of a partition. A new group of its name
// continues there.
type RedrivePosition struct {
	Group     string        `json:"group"` // hash of the name
	Partition partition.ID  `json:"partition"`
	Next      record.Offset `json:"next"`
	Waiting   Ranges        `json:"waiting,omitempty"`
}
