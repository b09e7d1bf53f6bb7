package request

import (
	"errors"
	"fmt"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// CheckBatches validates a client's batches before they are written. They must be complete and undamaged, have
// consecutive offsets, and use no transactions. It returns the number of offsets that they need.
func CheckBatches(b []byte, messageBytes int) (int32, *errcode.Error) {
	if len(b) == 0 {
		return 0, errcode.New(errcode.BadBatch, "PRODUCE carries no batch", "send at least one record batch")
	}
	var n int64
	for at := 0; at < len(b); {
		size, err := record.SizeOf(b[at:])
		if err == nil && size > len(b)-at {
			err = errors.New("it is cut off")
		}
		if err == nil && size > messageBytes {
			return 0, errcode.New(errcode.TooLarge, fmt.Sprintf("batch of %d bytes exceeds the topic's message.bytes of %d", size, messageBytes),
				"send smaller batches, or raise the limit with TOPIC ALTER <topic> message.bytes=<size>")
		}
		if err != nil {
			return 0, badBatch(at, err)
		}
		batch := record.Batch(b[at : at+size])
		if err := checkBatch(batch); err != nil {
			return 0, badBatch(at, err)
		}
		if batch.Epoch() == record.KeepOffsets { // only RESTORE may ask for that
			batch.SetEpoch(-1)
		}
		if err := sequence.Validate(batch, size == len(b)); err != nil {
			return 0, err
		}
		n += int64(batch.LastDelta()) + 1
		if n > max(64*int64(len(b)), unpackedMax)/recordBytesMin {
			return 0, badBatch(at, fmt.Errorf("%d records are more than its bytes can hold", n))
		}
		at += size
	}
	return int32(n), nil
}

// CheckBatches does not decompress batches, so it limits the number of records that their headers claim. Batches may
// decompress to 64 times their size, or to 64 MiB if that is more. The smallest possible record has 7 bytes. This limit
// keeps offsets far from an overflow.
const (
	unpackedMax    = 64 << 20
	recordBytesMin = 7
)

// keyReaders keeps the memory of the codecs between the calls of CheckKeys.
var keyReaders = sync.Pool{New: func() any { return new(codec.Reader) }}

// CheckKeys refuses batches for a compacted topic unless each record has a key. They must have passed CheckBatches.
func CheckKeys(topic string, b []byte) *errcode.Error {
	records := keyReaders.Get().(*codec.Reader)
	defer keyReaders.Put(records)
	var r record.Record
	for at := 0; at < len(b); {
		size := record.Batch(b[at:]).Size()
		records.Reset(b[at:at+size], record.BatchBytesMax)
		for _, ok := records.Next(&r); ok; _, ok = records.Next(&r) {
			if r.Key == nil {
				return setting.KeyRequired(topic)
			}
		}
		if err := records.Err(); err != nil { // the cleaner would stop at it
			return badBatch(at, err)
		}
		at += size
	}
	return nil
}

func badBatch(at int, err error) *errcode.Error {
	return errcode.Wrap(errcode.BadBatch, err, fmt.Sprintf("the batch at byte %d of the payload: %v", at, err),
		"send Kafka record batches of magic 2")
}

func checkBatch(b record.Batch) error {
	if err := b.Check(); err != nil {
		return err
	}
	switch {
	case b.Count() < 1 || b.Count() != b.LastDelta()+1:
		return fmt.Errorf("%d records with a last offset delta of %d", b.Count(), b.LastDelta())
	case b.MaxTimestamp() < 0:
		return setMaxTimestamp(b)
	case b.Codec() != 0:
		return nil // only consumers decompress the records
	}
	var r record.Record
	it := record.NewIterator(b)
	for want := b.BaseOffset(); ; want++ {
		off, ok := it.Next(&r)
		if !ok {
			return it.Err()
		}
		if off != want {
			return fmt.Errorf("record %d has offset delta %d", want-b.BaseOffset(), off-b.BaseOffset())
		}
		if r.Timestamp > b.MaxTimestamp() {
			return setMaxTimestamp(b)
		}
	}
}

// setMaxTimestamp is checkBatch for a batch whose largest timestamp is too low. Some libraries send -1, and reads by
// time would miss the batch.
func setMaxTimestamp(b record.Batch) error {
	var r record.Record
	var records codec.Reader
	records.Reset(b, int(codec.BatchLimit(len(b))))
	defer records.Close()
	latest := b.MaxTimestamp()
	for want := b.BaseOffset(); ; want++ {
		off, ok := records.Next(&r)
		if !ok {
			b.SetMaxTimestamp(latest)
			return records.Err()
		}
		if off != want {
			return fmt.Errorf("record %d has offset delta %d", want-b.BaseOffset(), off-b.BaseOffset())
		}
		latest = max(latest, r.Timestamp)
	}
}
