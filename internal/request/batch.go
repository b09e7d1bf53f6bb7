package request

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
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
	return checkBatches(b, messageBytes, "")
}

// CheckBatchesFor is CheckBatches with the settings of a topic. If that is compacted, each record needs a key.
func CheckBatchesFor(b []byte, topic string, set *setting.Topic) (int32, *errcode.Error) {
	if !set.IsCompacted() {
		topic = ""
	}
	return checkBatches(b, set.MessageBytes, topic)
}

// CheckOpened is CheckBatchesFor for one batch, whose records it also checks if they are compressed.
func CheckOpened(ctx context.Context, b record.Batch, topic string, set *setting.Topic) (int32, *errcode.Error) {
	limit := set.KafkaBatchBytes()
	if b.Codec() == record.CodecNone || len(b) > limit || b.Check() != nil { // checkBatches reports the last two
		if !set.IsCompacted() {
			topic = ""
		}
		return checkBatches(b, limit, topic)
	}
	var err error
	for _, lane := range lanes {
		select {
		case lane.turns <- struct{}{}:
		case <-ctx.Done():
			return 0, errcode.New(errcode.StorageUnavailable, "too many compressed batches wait for their check", "nothing was written; try again")
		}
		err = checkUnpacked(b, set.IsCompacted(), max(lane.recordMax, limit), lane.total)
		if <-lane.turns; !errors.Is(err, codec.ErrTooLarge) {
			break
		}
	}
	if errors.Is(err, errNoKey) {
		return 0, setting.KeyRequired(topic)
	} else if err != nil {
		return 0, badBatch(0, err)
	}
	return checkBatches(b, limit, "")
}

// lanes limit the memory and the processors for compressed batches. Large ones are checked one at a time, so that they
// delay no usual one.
var lanes = []struct {
	turns            chan struct{}
	recordMax, total int // bytes
}{
	{make(chan struct{}, runtime.GOMAXPROCS(0)), 1 << 20, 8 << 20},
	{make(chan struct{}, 1), 16 << 20, math.MaxInt},
}

// checkBatches requires keys unless the name of the compacted topic is empty.
func checkBatches(b []byte, messageBytes int, compacted string) (int32, *errcode.Error) {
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
		if err := checkBatch(batch, compacted != ""); errors.Is(err, errNoKey) {
			return 0, setting.KeyRequired(compacted)
		} else if err != nil {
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

func badBatch(at int, err error) *errcode.Error {
	return errcode.Wrap(errcode.BadBatch, err, fmt.Sprintf("the batch at byte %d of the payload: %v", at, err),
		"send Kafka record batches of magic 2")
}

var errNoKey = errors.New("a record has no key")

func checkBatch(b record.Batch, keyed bool) error {
	if err := b.Check(); err != nil {
		return err
	}
	switch {
	case b.Count() < 1 || b.Count() != b.LastDelta()+1:
		return fmt.Errorf("%d records with a last offset delta of %d", b.Count(), b.LastDelta())
	case b.MaxTimestamp() < 0 || keyed && b.Codec() != 0:
		return checkUnpacked(b, keyed, int(codec.BatchLimit(len(b))), math.MaxInt)
	case b.Codec() != 0:
		return nil // only consumers decompress the records
	case !keyed && b.IsUsual():
		return nil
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
		if r.Timestamp > b.MaxTimestamp() || keyed && r.Key == nil {
			return checkUnpacked(b, keyed, int(codec.BatchLimit(len(b))), math.MaxInt)
		}
	}
}

// readers keeps the memory of the codecs between the calls of checkUnpacked.
var readers = sync.Pool{New: func() any { return new(codec.Reader) }}

// checkUnpacked is checkBatch that also reads compressed records. It raises a largest timestamp that is too low: some
// libraries send -1, and reads by time would miss the batch. recordMax and total limit the bytes that it reads.
func checkUnpacked(b record.Batch, keyed bool, recordMax, total int) error {
	var r record.Record
	records := readers.Get().(*codec.Reader)
	defer readers.Put(records)
	records.Reset(b, recordMax)
	latest := b.MaxTimestamp()
	for want := b.BaseOffset(); ; want++ {
		off, ok := records.Next(&r)
		if !ok {
			if latest > b.MaxTimestamp() {
				b.SetMaxTimestamp(latest)
			}
			return records.Err()
		}
		if total -= record.EncodedBound(&r); total < 0 {
			return codec.ErrTooLarge
		}
		if off != want {
			return fmt.Errorf("record %d has offset delta %d", want-b.BaseOffset(), off-b.BaseOffset())
		}
		if keyed && r.Key == nil {
			return errNoKey
		}
		latest = max(latest, r.Timestamp)
	}
}
