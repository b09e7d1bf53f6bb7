package jetstream

import (
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// AppliesOnce reports whether a header is an expectation, or belongs to an atomic batch or a schedule. Such a header must not
// take effect again in a copy of its message.
func AppliesOnce(h record.Header) bool {
	return means(expectationHeaders, h.Key) || means(batchHeaders, h.Key) || means(scheduleHeaders, h.Key)
}

// Republished describes the stored original of a republished message (ADR-28).
type Republished struct {
	Stream, Subject []byte
	Sequence        uint64
	LastSequence    uint64 // of the previous message with this subject; 0: there is none
	Time            time.Time
	HeadersOnly     bool
}

var (
	originHeader      = []byte("Nats-Stream")
	sequenceHeader    = []byte("Nats-Sequence")
	timeHeader        = []byte("Nats-Time-Stamp")
	predecessorHeader = []byte("Nats-Last-Sequence")
	sizeHeader        = []byte("Nats-Msg-Size")
)

// RepublishedBytes is enough room for the values that Apply formats.
const RepublishedBytes = 128

// Apply appends the description to the headers of r, and removes the value if only headers are wanted. The new headers
// refer to room.
func (o *Republished) Apply(r *record.Record, room *[RepublishedBytes]byte) {
	free := room[:0]
	add := func(name, value []byte) {
		r.Headers = append(r.Headers, record.Header{Key: name, Value: value})
		free = value[len(value):]
	}
	r.Headers = append(r.Headers, record.Header{Key: originHeader, Value: o.Stream}, record.Header{Key: subjectHeader, Value: o.Subject})
	add(sequenceHeader, strconv.AppendUint(free, o.Sequence, 10))
	add(timeHeader, o.Time.AppendFormat(free, time.RFC3339Nano))
	add(predecessorHeader, strconv.AppendUint(free, o.LastSequence, 10))
	if o.HeadersOnly {
		add(sizeHeader, strconv.AppendInt(free, int64(len(r.Value)), 10))
		r.Value = free
	}
}
