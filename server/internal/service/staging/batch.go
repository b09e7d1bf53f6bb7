package staging

import (
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// Message is a message of an atomic batch. With OnlyEnds or a Refusal, the fields after these are not needed.
type Message struct {
	jetstream.BatchPart
	Refusal    *errcode.Error // why the stream would not store the message
	Record     *record.Record // with its subject
	Conditions commitlog.Conditions
	Partition  partition.ID
	BytesMax   int // of the encoded batch
}

func (m *Message) exceedsCount() bool {
	if m.OnlyEnds {
		return m.Sequence > messagesMax+1
	}
	return m.Sequence > messagesMax
}

func tooManyMessages() *errcode.Error {
	return jetstream.BatchTooLarge(messagesMax, "messages", "send smaller batches")
}

// Batch has the messages of one atomic batch.
type Batch struct {
	Partition  partition.ID
	Conditions []commitlog.Conditions // of each record

	key      key
	sequence uint64 // of the last message
	records  record.Builder
	subjects []msgid.ID // hash of each record's subject
	// refusal is that of the first refused message. The commit reports it, because clients expect no answer to most
	// other messages.
	refusal *errcode.Error

	budget   *budget.Budget
	borrowed int // bytes
	timer    *time.Timer
	deadline time.Time
}

// add returns an error if the batch ends without being written.
func (b *Batch) add(m *Message) *errcode.Error {
	b.sequence++
	switch {
	case m.Fault != nil:
		return m.Fault
	case m.Sequence != b.sequence, m.OnlyEnds && m.Sequence == 1:
		return jetstream.BatchIncomplete()
	case m.exceedsCount():
		return tooManyMessages()
	}
	if b.refusal == nil && !m.OnlyEnds {
		b.refusal = b.keep(m)
		if b.refusal != nil {
			b.Free()
		}
	}
	if m.Commits {
		return b.refusal
	}
	return nil
}

// memoryFactor covers a record, its conditions, the spare capacity of buffers, and the copy that Encode makes.
const memoryFactor = 3

// keep checks a message against the earlier ones, and copies it.
func (b *Batch) keep(m *Message) *errcode.Error {
	switch {
	case m.Refusal != nil:
		return m.Refusal
	case m.Partition != b.Partition:
		return errcode.New(errcode.NotSupported,
			fmt.Sprintf("the atomic batch has messages for partitions %d and %d of %s", b.Partition, m.Partition, b.key.Topic),
			"give them the same subject or the same header Key, or use a stream with one partition")
	case b.hasID(m.Conditions.ID):
		return jetstream.DuplicateInBatch()
	}
	if err := jetstream.CheckInBatch(m.Record, m.Sequence == 1, b.hasSubject); err != nil {
		return err
	}
	bytes := memoryFactor * record.EncodedBound(m.Record)
	if !b.budget.Borrow(bytes) {
		return budget.ErrFull
	}
	b.borrowed += bytes
	b.records.Append(m.Record)
	if b.records.Size() > m.BytesMax {
		return jetstream.BatchTooLarge(m.BytesMax, "bytes", "send smaller batches, or raise the stream's max_msg_size above that")
	}
	b.Conditions = append(b.Conditions, m.Conditions)
	b.subjects = append(b.subjects, msgid.Of(jetstream.Subject(m.Record, "")))
	return nil
}

func (b *Batch) hasID(id msgid.ID) bool {
	return id != (msgid.ID{}) && slices.ContainsFunc(b.Conditions, func(c commitlog.Conditions) bool { return c.ID == id })
}

func (b *Batch) hasSubject(subject []byte) bool {
	return slices.Contains(b.subjects, msgid.Of(subject))
}

// ID returns the client's name for the batch.
func (b *Batch) ID() string { return b.key.id }

// Encode returns the records as they are stored. All get the time of the commit, so that times rise along the stream.
func (b *Batch) Encode(commitMS int64) record.Batch {
	const endMarkBytes = 32
	var out record.Builder
	out.Reset(make([]byte, 0, b.records.Size()+endMarkBytes))
	var r record.Record
	it := record.NewIterator(b.records.Finish(0, 0))
	for left := b.records.Count(); left > 0; left-- {
		it.Next(&r)
		r.Timestamp = commitMS
		if left == 1 {
			jetstream.MarkBatchEnd(&r)
		}
		out.Append(&r)
	}
	return out.Finish(0, 0)
}

// Free drops the records, and returns their memory to the budget.
func (b *Batch) Free() {
	b.budget.Repay(b.borrowed)
	b.borrowed = 0
	b.records = record.Builder{}
	b.Conditions = nil
	b.subjects = nil
}
