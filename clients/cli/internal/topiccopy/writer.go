package topiccopy

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

const (
	// requestBytes bounds a batch that the copy builds: enough to keep a disk busy.
	requestBytes = 1 << 20
	// joinedBytesMax is the size from which a stored batch is worth a request of its own. An idempotent producer sends
	// one batch per request, so smaller batches are joined.
	joinedBytesMax = requestBytes / 4
	// patience bounds how long a request is tried: long enough for a restart of a server.
	patience = 2 * time.Minute
)

// retryPauses separate the tries of a request.
var retryPauses = backoff.Backoff{Min: 50 * time.Millisecond, Max: 2 * time.Second}

// writer writes batches to the destination.
type writer struct {
	copy     *Copy
	result   *Result
	producer int64
	limit    int // bytes of a batch, unless it has only one record
	next     map[trunkline.PartitionID]trunkline.Offset
	reader   codec.Reader
	pending  record.Builder // records of one partition that are not sent yet
	packing  record.Codec   // of the pending records
	// makeRoom lifts the message.bytes of the destination, which the source may have lowered after a record; may be nil.
	makeRoom func() error
}

// newWriter returns a writer for the destination, which must exist.
func newWriter(ctx context.Context, c *Copy, r *Result) (*writer, error) {
	producer, err := c.To.NewProducerID(ctx)
	if err != nil {
		return nil, err
	}
	there, err := c.To.TopicInfo(ctx, c.Destination)
	if err != nil {
		return nil, err
	}
	w := &writer{copy: c, result: r, producer: producer, limit: c.To.Info().MaxPayload, next: make(map[trunkline.PartitionID]trunkline.Offset)}
	if limit, err := strconv.Atoi(fmt.Sprint(there.Settings[messageKey])); err == nil { // a user may be unable to see it
		w.limit = min(w.limit, limit)
	}
	if quota := bulk.QuotaOf(ctx, c.To); quota > 0 { // a batch must not outlast the login's token
		w.limit = min(w.limit, int(quota))
	}
	w.pending.Reset(nil)
	return w, nil
}

// write copies the batches of one partition, in order.
func (w *writer) write(ctx context.Context, b *trunkline.Batches) error {
	for rest := b.Bytes; len(rest) > 0; {
		batch := record.Batch(rest[:record.Batch(rest).Size()]) // the consumer has walked over them
		rest = rest[len(batch):]
		if err := batch.Check(); err != nil {
			return fmt.Errorf("%s/%d@%d: %w: %w; trunkline log repair copies the valid records",
				b.Topic, b.Partition, batch.BaseOffset(), trunkline.ErrCorrupt, err)
		}
		if err := w.add(ctx, batch, b); err != nil {
			return err
		}
	}
	return w.flush(ctx, b.Partition)
}

// add sends a large batch as it is stored, and adds the records of any other batch to the pending records.
func (w *writer) add(ctx context.Context, b record.Batch, of *trunkline.Batches) error {
	if b.Control() {
		return nil
	}
	isSentAsStored := len(b) >= joinedBytesMax && w.isPlain(b, of)
	if isSentAsStored || b.Codec() != w.packing {
		if err := w.flush(ctx, of.Partition); err != nil {
			return err
		}
	}
	if isSentAsStored {
		return w.send(ctx, of.Partition, b)
	}
	w.packing = b.Codec() // a record may fit only if it is compressed
	return w.addRecords(ctx, b, of)
}

// isPlain reports whether a producer may send a batch as it is stored, and all of it is wanted.
func (w *writer) isPlain(b record.Batch, of *trunkline.Batches) bool {
	return b.BaseOffset() >= of.From && (of.End < 0 || b.NextOffset() <= of.End) && b.Count() == b.LastDelta()+1 && b.Count() > 0 && len(b) <= w.limit &&
		!b.Transactional() && !b.AppendTime()
}

// addRecords adds the wanted records of a batch to the pending records, and sends each batch that becomes full.
func (w *writer) addRecords(ctx context.Context, b record.Batch, of *trunkline.Batches) error {
	w.reader.Reset(b, int(codec.BatchLimit(len(b))))
	defer w.reader.Close()
	var rec record.Record
	for {
		o, ok := w.reader.Next(&rec)
		if !ok {
			break
		}
		if o < of.From || of.End >= 0 && o >= of.End {
			continue
		}
		if w.pending.Size()+record.EncodedBound(&rec) > min(requestBytes, w.limit) {
			if err := w.flush(ctx, of.Partition); err != nil {
				return err
			}
		}
		w.pending.Append(&rec)
	}
	if err := w.reader.Err(); err != nil {
		return fmt.Errorf("%s/%d@%d: %w: %w", of.Topic, of.Partition, b.BaseOffset(), trunkline.ErrCorrupt, err)
	}
	return nil
}

// flush sends the pending records as one batch.
func (w *writer) flush(ctx context.Context, id trunkline.PartitionID) error {
	if w.pending.Count() == 0 {
		return nil
	}
	packer, err := codec.NewPacker(w.packing)
	if err != nil {
		return err
	}
	packed, err := packer.Pack(w.pending.Finish(0, -1))
	if err != nil {
		return err
	}
	w.pending.Reset(nil)
	return w.send(ctx, id, packed)
}

// errForeign is the error for records at the destination that the copy did not write.
var errForeign = errors.New("somebody else publishes to the destination")

// send writes a batch exactly once. The server recognises a retry by its sequence number, even if the first attempt
// arrives after the retry.
func (w *writer) send(ctx context.Context, id trunkline.PartitionID, b record.Batch) error {
	where := fmt.Sprintf("%s/%d", w.copy.Destination, id)
	next := w.next[id]
	end := time.Now().Add(patience)
	for try := 1; ; try++ {
		// The destination was empty, so the offset of a batch is also its sequence number.
		ack, err := w.copy.To.ProduceNumbered(ctx, where, b, w.producer, int64(next))
		if err == nil && ack.Offset != next {
			return fmt.Errorf("%s@%d: %w", where, next, errForeign)
		}
		if err == nil {
			break
		}
		if errors.Is(err, trunkline.ErrTooLarge) && w.makeRoom != nil && w.makeRoom() == nil {
			w.makeRoom = nil
			continue
		}
		if !mayPass(err) || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
		if err := retryPauses.Wait(ctx, try); err != nil {
			return err
		}
	}
	w.next[id] = next + trunkline.Offset(b.Count())
	w.result.Records += int64(b.Count())
	w.result.Bytes += int64(len(b))
	if w.copy.Progress != nil {
		w.copy.Progress(w.result.Records)
	}
	return nil
}

// mayPass reports whether a request is worth a retry: the failure is temporary, or its outcome is unknown. A full disk
// is not considered temporary.
func mayPass(err error) bool {
	if server, ok := errors.AsType[*trunkline.ServerError](err); ok {
		return server.OutcomeUnknown() || server.Retriable() && server.Code != errcode.StorageFull
	}
	_, cut := errors.AsType[*trunkline.LinkError](err)
	return (cut || errors.Is(err, trunkline.ErrUnavailable)) && !errors.Is(err, trunkline.ErrClosed)
}
