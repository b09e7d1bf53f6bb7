package group

import (
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Headers of a dead letter, in addition to those of the record.
const (
	HeaderCause    = "Dead-Letter-Cause"
	HeaderAttempts = "Dead-Letter-Attempts"
	HeaderSource   = "Dead-Letter-Source" // address of the record
	HeaderGroup    = "Dead-Letter-Group"
)

// causeBytesMax limits a cause with the reason of a client, so that the largest record still fits into a batch.
const causeBytesMax = 4096

// Headers returns the headers that the dead letter of a record has in addition.
func (f *Failure) Headers(source, group string) []record.Header {
	return []record.Header{
		{Key: []byte(HeaderCause), Value: []byte(f.Cause[:min(len(f.Cause), causeBytesMax)])}, {Key: []byte(HeaderAttempts), Value: []byte(strconv.Itoa(f.Attempts))},
		{Key: []byte(HeaderSource), Value: []byte(source)}, {Key: []byte(HeaderGroup), Value: []byte(group)},
	}
}
