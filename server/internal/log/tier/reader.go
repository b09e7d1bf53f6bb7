package tier

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Reader works like logdir.Reader for the whole log. Aborted batches from the bucket are empty.
type Reader struct {
	log   *Log
	local *logdir.Reader // exactly one of the two is set
	cold  *stream.Reader
	admit func(bytes int) error

	keepsAborted bool
}

// NewReader returns a reader that starts with the batch that contains from.
func (l *Log) NewReader(ctx context.Context, from record.Offset) (*Reader, error) {
	r := &Reader{log: l}
	if err := r.seek(ctx, from); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *Reader) seek(ctx context.Context, off record.Offset) error {
	l := r.log
	if !l.IsCold(off) {
		local, err := l.files.NewReader(ctx, off)
		if err == nil {
			local.SetAdmit(r.admit)
			r.local = local
			r.cold = nil
		}
		if err == nil || !l.FallsBack(off, err) {
			return err
		}
	}
	if off < l.Start() {
		return l.outOfRange(off)
	}
	r.local = nil
	r.cold = stream.Read(coldSource{r}, off)
	return nil
}

// SetAdmit works like the method of logdir.Reader.
func (r *Reader) SetAdmit(admit func(bytes int) error) {
	r.admit = admit
	if r.local != nil {
		r.local.SetAdmit(admit)
	}
}

// KeepAborted leaves the records in aborted batches.
func (r *Reader) KeepAborted() { r.keepsAborted = true }

// Next returns the next batch below end.
func (r *Reader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	for {
		off := r.Offset()
		if r.local != nil {
			b, err := r.local.Next(ctx, end)
			isLost := err == nil && b.Count() == 0 && r.log.IsCold(off)
			hasFailed := err != nil && !errors.Is(err, logio.ErrEnd)
			if needsBucket := isLost || hasFailed && r.log.FallsBack(off, err); !needsBucket {
				return b, err
			}
		} else if b, err := r.cold.Next(ctx, end); !errors.Is(err, errLocal) {
			return b, err
		}
		r.Idle()
		if err := r.seek(ctx, off); err != nil {
			return nil, err
		}
	}
}

// Offset returns the first offset that Next has not delivered.
func (r *Reader) Offset() record.Offset {
	if r.local != nil {
		return r.local.Offset()
	}
	return r.cold.Offset()
}

// Skip continues after the damage that Next has reported.
func (r *Reader) Skip(ctx context.Context) record.Offset {
	if r.local != nil {
		return r.local.Skip(ctx)
	}
	return r.cold.Skip(ctx)
}

// Idle releases the buffer until the next call.
func (r *Reader) Idle() {
	if r.local != nil {
		r.local.Idle()
	} else {
		r.cold.Idle()
	}
}

var errLocal = errors.New("the reader has reached the local log")

// coldSource is the stream.Source for the cold part of a log. It copies, so that a waiting reader keeps no block in memory.
type coldSource struct{ reader *Reader }

func (s coldSource) Partition() storage.Partition { return s.reader.log.name }
func (s coldSource) End() record.Offset           { return s.reader.log.coldEnd(s.reader.Offset()) }
func (s coldSource) HasGaps() bool                { return false }

func (s coldSource) Fetch(ctx context.Context, off record.Offset, limit int64, into []byte) ([]byte, error) {
	end := s.reader.log.coldEnd(off)
	if off >= end {
		return nil, errLocal
	}
	n, err := s.reader.log.borrow(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	defer n.release()
	if len(n.batches) > cap(into) && s.reader.admit != nil {
		if err := s.reader.admit(len(n.batches)); err != nil {
			return nil, err
		}
	}
	if s.reader.keepsAborted || KeepsAborted(ctx) {
		return append(into[:0], n.batches...), nil
	}
	return appendCommitted(into[:0], n.batches, n.trailer), nil
}
