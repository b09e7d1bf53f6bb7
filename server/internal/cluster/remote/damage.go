package remote

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// skipError is damage in the leader's log, with the first offset after it.
type skipError struct {
	error
	resume record.Offset
}

func (e *skipError) Unwrap() error { return e.error }

// resumeOf returns the first offset after the damage that err reports, or 0.
func resumeOf(err error) record.Offset {
	if e, ok := errors.AsType[*skipError](err); ok {
		return e.resume
	}
	return 0
}

func isDamage(err error) bool {
	_, ok := errors.AsType[*logio.CorruptError](err)
	return ok
}

// reader reads from the leader, and can skip the damage that the leader reports.
type reader struct {
	*stream.Reader
	log    *Log
	failed error // result of the last Next
}

// Next implements commitlog.Reader.
func (r *reader) Next(ctx context.Context, end record.Offset) (b record.Batch, _ error) {
	b, r.failed = r.Reader.Next(ctx, end)
	return b, r.failed
}

// Skip implements commitlog.Reader. If the leader has not reported the end of the damage, it skips one record.
func (r *reader) Skip(ctx context.Context) record.Offset {
	if errors.Is(r.failed, errcode.Of(errcode.Corrupt)) {
		r.Idle()
		r.Reader, r.failed = stream.Read(r.log, max(resumeOf(r.failed), r.Offset()+1)), nil
	}
	return r.Reader.Skip(ctx)
}
