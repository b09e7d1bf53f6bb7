package request

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// CheckBatches validates a client's batches before they are written. They must be complete and undamaged, have
// consecutive offsets, and use no transactions. It returns the number of offsets that they need.
func CheckBatches(b []byte, messageBytes int) (int32, *errcode.Error) {
	return BatchRules{BytesMax: messageBytes}.Check(context.Background(), b)
}

// BatchRules are what a topic and a protocol require of batches, beyond CheckBatches.
type BatchRules struct {
	BytesMax int // of one batch, as it is sent
	// LimitsRecords limits each compressed record to 16 MiB or BytesMax. Otherwise only the whole batch is limited.
	LimitsRecords bool
	// AllowsTransactions is set by a caller that checks transactional batches with their coordinator.
	AllowsTransactions bool
	// Record returns why a record is refused; nil: none is. It may get a record twice.
	Record func(*record.Record) *errcode.Error
}

// ErrTooManyHeaders refuses a new record with more than record.HeadersMax headers.
var ErrTooManyHeaders = errcode.New(errcode.TooLarge, fmt.Sprintf("a record has more than %d headers", record.HeadersMax),
	"nothing was written; move the data into the value")

// RecordFault names a refused record.
type RecordFault struct {
	Index int32 // in its batch
	Err   *errcode.Error
}

// RecordFaults is the cause of an error from BatchRules.Record. It lists the first recordFaultsMax refused records of
// a batch.
type RecordFaults []RecordFault

const recordFaultsMax = 10_000

func (f RecordFaults) Error() string { return f[0].Err.Error() }

// Unwrap returns the first error.
func (f RecordFaults) Unwrap() error { return f[0].Err }

// Check works like CheckBatches. ctx limits the wait for the memory in which compressed records are read.
func (rules BatchRules) Check(ctx context.Context, b []byte) (int32, *errcode.Error) {
	if len(b) == 0 {
		return 0, errcode.New(errcode.BadBatch, "PRODUCE carries no batch", "send at least one record batch")
	}
	var n int64
	for at := 0; at < len(b); {
		size, err := record.SizeOf(b[at:])
		if err == nil && size > len(b)-at {
			err = errors.New("it is cut off")
		}
		if err == nil && size > record.BatchBytesMax {
			return 0, errcode.New(errcode.TooLarge, fmt.Sprintf("batch of %d bytes exceeds the limit of 65 MiB for all topics", size), "send smaller batches")
		}
		if err == nil && size > rules.BytesMax {
			return 0, errcode.New(errcode.TooLarge, fmt.Sprintf("batch of %d bytes exceeds the topic's message.bytes of %d", size, rules.BytesMax),
				"send smaller batches, or raise the limit with TOPIC ALTER <topic> message.bytes=<size>")
		}
		if err != nil {
			return 0, badBatch(at, err)
		}
		batch := record.Batch(b[at : at+size])
		if err := checkHeader(batch); err != nil {
			return 0, badBatch(at, err)
		}
		n += int64(batch.LastDelta()) + 1
		if n > max(64*int64(len(b)), unpackedMax)/recordBytesMin {
			return 0, badBatch(at, fmt.Errorf("%d records are more than its bytes can hold", n))
		}
		if err := rules.checkContents(ctx, batch); err != nil {
			return 0, badBatch(at, err)
		}
		if batch.Epoch() == record.KeepOffsets { // only RESTORE may ask for that
			batch.SetEpoch(-1)
		}
		if batch.Transactional() && !rules.AllowsTransactions {
			return 0, errcode.New(errcode.NotSupported, "transactional batches are supported only on the Kafka port",
				"send ordinary records between BEGIN and COMMIT")
		}
		if err := sequence.Validate(batch, size == len(b)); err != nil {
			return 0, err
		}
		at += size
	}
	return int32(n), nil
}

// The batches of a request may together decompress to 64 times their size, or to 64 MiB if that is more. The smallest
// possible record has 7 bytes. The resulting limit on their records keeps offsets far from an overflow.
const (
	unpackedMax    = 64 << 20
	recordBytesMin = 7
)

func badBatch(at int, err error) *errcode.Error {
	if refusal, ok := errors.AsType[*errcode.Error](err); ok {
		return errcode.Wrap(refusal.Code, err, refusal.What, refusal.Hint)
	}
	return errcode.Wrap(errcode.BadBatch, err, fmt.Sprintf("the batch at byte %d of the payload: %v", at, err),
		"send Kafka record batches of magic 2")
}

// checkHeader does not read the records.
func checkHeader(b record.Batch) error {
	if err := b.Check(); err != nil {
		return err
	}
	if b.Count() < 1 || b.Count() != b.LastDelta()+1 {
		return fmt.Errorf("%d records with a last offset delta of %d", b.Count(), b.LastDelta())
	}
	return nil
}

func (rules BatchRules) checkContents(ctx context.Context, b record.Batch) (err error) {
	needsRecords := rules.Record != nil || b.MaxTimestamp() < 0
	switch {
	case b.Codec() == record.CodecNone && !needsRecords && b.IsUsual():
		return nil
	case b.Codec() == record.CodecNone:
		return rules.checkRecords(b, 0, math.MaxInt)
	}
	err = usualLane.run(ctx, func() error { return rules.checkRecords(b, usualRecordBytes, usualBatchBytes) })
	if !errors.Is(err, codec.ErrTooLarge) {
		return err
	}
	recordMax := int(codec.BatchLimit(len(b)))
	if rules.LimitsRecords {
		recordMax = min(max(largeRecordBytes, rules.BytesMax), unpackedMax)
	}
	return largeLane.run(ctx, func() error { return rules.checkRecords(b, recordMax, math.MaxInt) })
}

// checkRecords raises a largest timestamp that is too low: some libraries send -1, and reads by time would miss the
// batch. recordMax and total limit the bytes that it unpacks.
func (rules BatchRules) checkRecords(b record.Batch, recordMax, total int) error {
	var faults RecordFaults
	records := readers.Get().(*batchReader)
	defer readers.Put(records)
	records.Reset(b, recordMax)
	r := &records.record
	latest := b.MaxTimestamp()
	for index := int32(0); len(faults) < recordFaultsMax; index++ {
		off, ok := records.Next(r)
		if !ok {
			break
		}
		total -= record.EncodedBound(r)
		if total < 0 {
			return codec.ErrTooLarge
		}
		if delta := off - b.BaseOffset(); delta != record.Offset(index) {
			return fmt.Errorf("record %d has offset delta %d", index, delta)
		}
		latest = max(latest, r.Timestamp)
		if rules.Record == nil {
			continue
		}
		switch err := rules.Record(r); {
		case err != nil && err.Code == errcode.NotAllowed: // each refusal is audited
			return err
		case err != nil:
			faults = append(faults, RecordFault{index, err})
		}
	}
	switch err := records.Err(); {
	case errors.Is(err, codec.ErrHeaders):
		return ErrTooManyHeaders
	case err != nil:
		return err
	}
	if len(faults) > 0 {
		return faults
	}
	if latest > b.MaxTimestamp() {
		b.SetMaxTimestamp(latest)
	}
	return nil
}
