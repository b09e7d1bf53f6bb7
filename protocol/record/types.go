// Package record implements Kafka's record batch, magic 2. Builder writes records into a batch without an allocation
// per record. Batch checks a batch and reads its records. The package does no I/O.
//
// The format is described at Batch. The source is Kafka's DefaultRecordBatch and DefaultRecord.
package record

// Offset is a record's place in its partition. The first is 0.
type Offset int64

// Epoch is a leader epoch; -1: unknown.
type Epoch int32

// KeepOffsets stands in the place of the epoch while a restored batch is on its way to the log. The leader writes such
// a batch only at the offsets that it has.
const KeepOffsets Epoch = -2

// Header is one header of a record. A nil Value is Kafka's null.
type Header struct {
	Key   []byte
	Value []byte
}

// Record is one record, without the place the log gives it. A nil Key or Value is null, which is not the same as empty.
type Record struct {
	Timestamp int64 // milliseconds since the Unix epoch
	Key       []byte
	Value     []byte
	Headers   []Header
}
