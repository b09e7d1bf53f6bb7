package topiccopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

const (
	// requestBytes bounds a request, unless one batch is larger: enough to keep a disk busy.
	requestBytes = 1 << 20
	// patience bounds how long a request is tried: long enough for a restart of a server.
	patience           = 2 * time.Minute
	pauseMin, pauseMax = 50 * time.Millisecond, 2 * time.Second
)

// writer writes batches to the destination.
type writer struct {
	copy   *Copy
	result *Result
	limit  int // bytes of a request, unless it has only one record
	next   map[trunkline.PartitionID]trunkline.Offset
	reader codec.Reader
	// makeRoom lifts the message.bytes of the destination, which the source may have lowered after a record; may be nil.
	makeRoom func() error
}

func newWriter(c *Copy, r *Result) *writer {
	return &writer{copy: c, result: r, limit: c.To.Info().MaxPayload, next: make(map[trunkline.PartitionID]trunkline.Offset)}
}

// request holds the batches to send together.
type request struct {
	bytes   []byte
	records int64
}

// write copies the batches of one partition, in order.
func (w *writer) write(ctx context.Context, b *trunkline.Batches) error {
	var now request
	send := func() error {
		r := now
		now = request{}
		return w.send(ctx, b.Partition, r)
	}
	for rest := b.Bytes; len(rest) > 0; {
		batch := record.Batch(rest[:record.Batch(rest).Size()]) // the consumer has walked over them
		rest = rest[len(batch):]
		if err := batch.Check(); err != nil {
			return fmt.Errorf("%s/%d@%d: %w: %w; trunkline log repair copies the valid records", b.Topic, b.Partition, batch.BaseOffset(), trunkline.ErrCorrupt, err)
		}
		if w.isPlain(batch, b) {
			if len(now.bytes) > 0 && len(now.bytes)+len(batch) > min(requestBytes, w.limit) {
				if err := send(); err != nil {
					return err
				}
			}
			now.bytes, now.records = append(now.bytes, batch...), now.records+int64(batch.Count())
			continue
		}
		if err := send(); err != nil {
			return err
		}
		if err := w.rewrite(ctx, batch, b); err != nil {
			return err
		}
	}
	return send()
}

// isPlain reports whether a producer may send a batch as it is stored, and all of it is wanted.
func (w *writer) isPlain(b record.Batch, of *trunkline.Batches) bool {
	return b.BaseOffset() >= of.From && (of.End < 0 || b.NextOffset() <= of.End) && b.Count() == b.LastDelta()+1 && b.Count() > 0 && len(b) <= w.limit &&
		!b.Control() && !b.Transactional() && !b.AppendTime()
}

// rewrite sends the records of a batch in batches of their own.
func (w *writer) rewrite(ctx context.Context, b record.Batch, of *trunkline.Batches) error {
	if b.Control() {
		return nil
	}
	packer, err := codec.NewPacker(b.Codec()) // a record may fit only if it is compressed
	if err != nil {
		return err
	}
	var (
		builder record.Builder
		rec     record.Record
	)
	send := func() error {
		if builder.Count() == 0 {
			return nil
		}
		r := request{records: int64(builder.Count())}
		packed, err := packer.Pack(builder.Finish(0, -1))
		if err != nil {
			return err
		}
		r.bytes = bytes.Clone(packed)
		builder.Reset(nil)
		return w.send(ctx, of.Partition, r)
	}
	builder.Reset(nil)
	w.reader.Reset(b, int(codec.BatchLimit(len(b))))
	defer w.reader.Close()
	for {
		o, ok := w.reader.Next(&rec)
		if !ok {
			break
		}
		if o < of.From || of.End >= 0 && o >= of.End {
			continue
		}
		if builder.Count() > 0 && builder.Size()+record.EncodedBound(&rec) > min(requestBytes, w.limit) {
			if err := send(); err != nil {
				return err
			}
		}
		builder.Append(&rec)
	}
	if err := w.reader.Err(); err != nil {
		return fmt.Errorf("%s/%d@%d: %w: %w", of.Topic, of.Partition, b.BaseOffset(), trunkline.ErrCorrupt, err)
	}
	return send()
}

// errForeign is the error for records at the destination that the copy did not write.
var errForeign = errors.New("somebody else publishes to the destination")

// send writes a request exactly once. If the outcome is unknown, it looks at the end of the log.
func (w *writer) send(ctx context.Context, id trunkline.PartitionID, r request) error {
	if r.records == 0 {
		return nil
	}
	where, next := fmt.Sprintf("%s/%d", w.copy.Destination, id), w.next[id]
	after := next + trunkline.Offset(r.records)
	end, open := time.Now().Add(patience), false
	for rest, pause := r, pauseMin; ; pause = min(2*pause, pauseMax) {
		var err error
		if open {
			rest, err = w.unwritten(ctx, id, next, r)
		}
		if err == nil && rest.records > 0 {
			var ack trunkline.Ack
			ack, err = w.copy.To.ProduceBatches(ctx, where, rest.bytes)
			if at := after - trunkline.Offset(rest.records); err == nil && ack.Offset != at {
				return fmt.Errorf("%s@%d: %w", where, at, errForeign)
			}
			open = open || errors.Is(err, trunkline.ErrOutcomeUnknown)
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
		if err := backoff.Sleep(ctx, pause); err != nil {
			return err
		}
	}
	w.next[id] = after
	w.result.Records += r.records
	w.result.Bytes += int64(len(r.bytes))
	if w.copy.Progress != nil {
		w.copy.Progress(w.result.Records)
	}
	return nil
}

// unwritten returns the part of a request with an unknown outcome that is not in the log, which ended at next before the
// request. A server that was killed may have written only the first batches.
func (w *writer) unwritten(ctx context.Context, id trunkline.PartitionID, next trunkline.Offset, r request) (request, error) {
	where := fmt.Sprintf("%s/%d", w.copy.Destination, id)
	info, err := w.copy.To.TopicInfo(ctx, w.copy.Destination)
	if err != nil {
		return r, err
	}
	if int(id) >= len(info.Partitions) {
		return r, fmt.Errorf("%s: %w", where, trunkline.ErrNotFound)
	}
	p := info.Partitions[id]
	if p.Error != "" || p.Log == nil || p.End > p.HighWatermark { // the followers may still confirm the request
		return r, fmt.Errorf("%s: %w", where, trunkline.ErrUnavailable)
	}
	written := int64(p.HighWatermark - next)
	for written > 0 && r.records > 0 {
		batch := record.Batch(r.bytes[:record.Batch(r.bytes).Size()])
		written -= int64(batch.Count())
		r.bytes, r.records = r.bytes[len(batch):], r.records-int64(batch.Count())
	}
	if written != 0 {
		return r, fmt.Errorf("%s@%d: %w", where, next, errForeign)
	}
	return r, nil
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
