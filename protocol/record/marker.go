package record

import (
	"encoding/binary"
	"fmt"
)

// Marker ends the transaction of a producer in one log. It is a control batch with one record, whose integers are
// big-endian:
//
//	key:   version = 0 (2) · 0 for an abort, 1 for a commit (2)
//	value: version = 0 (2) · coordinator epoch (4)
type Marker struct {
	ProducerID    int64
	ProducerEpoch int16
	Commit        bool
	// CoordinatorEpoch never falls among the markers of a producer. Trunkline stores the transaction's serial in it.
	CoordinatorEpoch int32
}

const markerKeyBytes, markerValueBytes = 4, 6

// Batch encodes the marker with a time in milliseconds.
func (m Marker) Batch(timestamp int64) Batch {
	r := Record{Timestamp: timestamp, Key: make([]byte, markerKeyBytes), Value: make([]byte, markerValueBytes)}
	if m.Commit {
		r.Key[3] = 1
	}
	binary.BigEndian.PutUint32(r.Value[2:], uint32(m.CoordinatorEpoch))
	var builder Builder
	builder.Reset(make([]byte, 0, HeaderBytes+EncodedBound(&r)))
	builder.Append(&r)
	b := builder.header(0, 1, -1)
	binary.BigEndian.PutUint16(b[attributesAt:], attributeTransactional|attributeControl)
	binary.BigEndian.PutUint64(b[producerIDAt:], uint64(m.ProducerID))
	binary.BigEndian.PutUint16(b[producerEpochAt:], uint16(m.ProducerEpoch))
	binary.BigEndian.PutUint32(b[crcAt:], checksum(b))
	return b
}

// Marker decodes a control batch. If b is cut off after the key, the coordinator epoch is 0.
func (b Batch) Marker() (Marker, error) {
	rest := b[HeaderBytes:]
	var keyBytes int64
	for field := range 5 { // length, attributes, timestamp delta, offset delta, length of the key
		v, n := binary.Varint(rest)
		if field == 1 {
			n = min(1, len(rest)) // no varint, but a byte
		}
		if n <= 0 {
			return Marker{}, ErrRecord
		}
		keyBytes = v
		rest = rest[n:]
	}
	if keyBytes < markerKeyBytes || len(rest) < markerKeyBytes {
		return Marker{}, ErrRecord
	}
	kind := binary.BigEndian.Uint16(rest[2:])
	if kind > 1 {
		return Marker{}, fmt.Errorf("%w: a marker of type %d", ErrRecord, kind)
	}
	m := Marker{ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(), Commit: kind == 1}
	rest = rest[min(keyBytes, int64(len(rest))):]
	if size, n := binary.Varint(rest); size >= markerValueBytes && len(rest) >= n+markerValueBytes {
		m.CoordinatorEpoch = int32(binary.BigEndian.Uint32(rest[n+2:]))
	}
	return m, nil
}

// CertainlyEnds reports whether m ends a transaction of an epoch, although batches before m are lost: no other marker fits
// in between. previous is the CoordinatorEpoch before that transaction. continues is true if the producer has records
// of that epoch after the loss.
func (m Marker) CertainlyEnds(epoch int16, previous int32, continues bool) bool {
	isNextSerial := m.CoordinatorEpoch-1 <= previous
	hasOwnEpoch := m.Commit && m.ProducerEpoch == epoch+1
	return isNextSerial || continues && hasOwnEpoch
}

// SetTransactional makes the batch a part of a transaction, or an ordinary one. It adjusts the checksum as SetProducer
// does.
func (b Batch) SetTransactional(on bool) {
	before := checksum(b[:HeaderBytes])
	attributes := b.Attributes() &^ attributeTransactional
	if on {
		attributes |= attributeTransactional
	}
	binary.BigEndian.PutUint16(b[attributesAt:], uint16(attributes))
	b.adjustChecksum(before)
}
