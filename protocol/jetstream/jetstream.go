// Package jetstream writes the answers that a JetStream client expects for a publish, as JSON, and checks the headers
// that ask for more than an append.
//
// It has no I/O. It writes JSON by hand, because there is one acknowledgement per record.
package jetstream

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// seqOffsetBits is where a sequence number's partition begins. With 2,048 partitions it stays below 2^53, which a
// JSON number still holds exactly.
const seqOffsetBits = 42

// APILevel makes libraries offer times to live for messages and keys, and atomic batches.
const APILevel = 2

// Ack is the position and durability of a record.
type Ack struct {
	Topic      string
	Partition  partition.ID
	Offset     record.Offset
	Durability string
	Duplicate  bool   // an earlier record has the same id, and this is its position
	Batch      *Batch // that ends with the record; may be nil
}

// AppendStream appends the stream's name of a topic: a stream's name has no dots.
func AppendStream(dst []byte, topic string) []byte {
	for i := range len(topic) {
		c := topic[i]
		if c == '.' {
			c = '_'
		}
		dst = append(dst, c)
	}
	return dst
}

// Sequence is a record's one number in its topic, from 1 on in partition 0.
func Sequence(p partition.ID, off record.Offset) uint64 {
	return uint64(p)<<seqOffsetBits | uint64(off+1)
}

// PartitionOf returns the partition of a sequence.
func PartitionOf(sequence uint64) partition.ID { return partition.ID(sequence >> seqOffsetBits) }

// OffsetOf returns the offset of a sequence in its partition. It is -1 for a sequence that no record has.
func OffsetOf(sequence uint64) record.Offset { return record.Offset(sequence&(1<<seqOffsetBits-1)) - 1 }

// AppendAck appends the acknowledgement of a record. Topic and Durability need no escapes, because they are a valid
// topic name and a word.
func AppendAck(dst []byte, a Ack) []byte {
	dst = append(dst, `{"stream":"`...)
	dst = AppendStream(dst, a.Topic)
	dst = append(dst, `","seq":`...)
	dst = strconv.AppendUint(dst, Sequence(a.Partition, a.Offset), 10)
	dst = append(dst, `,"partition":`...)
	dst = strconv.AppendInt(dst, int64(a.Partition), 10)
	dst = append(dst, `,"offset":`...)
	dst = strconv.AppendInt(dst, int64(a.Offset), 10)
	dst = append(dst, `,"durability":"`...)
	dst = append(dst, a.Durability...)
	dst = append(dst, '"')
	if a.Duplicate {
		dst = append(dst, `,"duplicate":true`...)
	}
	if a.Batch != nil {
		id, _ := json.Marshal(a.Batch.ID) // cannot fail for a string
		dst = append(dst, `,"batch":`...)
		dst = append(dst, id...)
		dst = append(dst, `,"count":`...)
		dst = strconv.AppendInt(dst, int64(a.Batch.Count), 10)
	}
	return append(dst, '}')
}

// Refusal is an error with the number that JetStream gives it.
type Refusal struct {
	HTTP    int
	ErrCode int
	Err     *errcode.Error
}

// Refuse gives an error JetStream's numbers.
func Refuse(e *errcode.Error) Refusal {
	row, ok := errcode.Lookup(e.Code)
	if !ok {
		return Refusal{HTTP: 500, ErrCode: codeFailed, Err: e}
	}
	r := Refusal{HTTP: row.HTTP, ErrCode: row.JetStream, Err: e}
	if n := Number(e); n != 0 {
		r.ErrCode = n
	}
	return r
}

// AppendError appends the answer for a record that was not written.
func AppendError(dst []byte, r Refusal) []byte {
	type fault struct {
		Code        int    `json:"code"`
		ErrCode     int    `json:"err_code"`
		Description string `json:"description"`
	}
	description := string(r.Err.Code) + ": " + r.Err.Text()
	if strings.HasPrefix(r.Err.What, wrongLastText) { // programs read the revision of a key from this text, so it has no code and no hint
		description = r.Err.What
	}
	text, _ := json.Marshal(struct { // cannot fail: numbers and a string
		Error fault `json:"error"`
	}{fault{r.HTTP, r.ErrCode, description}})
	return append(dst, text...)
}
