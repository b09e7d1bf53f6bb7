package txnstate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

var rebuildPauses = backoff.Backoff{Min: 10 * time.Millisecond, Max: 2 * time.Second}

// lastScanTime limits how long a rebuild holds up the writer.
const lastScanTime = 10 * time.Second

// draft is a state that is being rebuilt.
type draft struct {
	*state
	files derived.Rotation
}

// rebuild tries to build the state until that succeeds or ctx ends.
func (t *Tracker) rebuild(ctx context.Context, l Log, report derived.Report[state]) {
	var d draft
	for failures := 1; ; failures++ {
		err := t.build(ctx, l, &d, report)
		if _, isDamage := errors.AsType[*logio.CorruptError](err); isDamage { // the next attempt continues there
			err = fmt.Errorf("%w, so the outcomes of transactions are unknown; unless another replica repairs it, run trunkline log repair", err)
		} else {
			d = draft{}
		}
		if err != nil && ctx.Err() == nil {
			isCurrent := report(nil, err)
			if isCurrent && failures == 1 {
				t.opt.Logger.Warn("transactions of a replica cannot be read; will retry", "partition", t.opt.Name.Address(), "err", err)
			}
		}
		if ctx.Err() == nil {
			t.opt.Rebuilt(err)
		}
		if err == nil || rebuildPauses.Wait(ctx, failures) != nil {
			return
		}
	}
}

// build completes a draft, and makes it the state.
func (t *Tracker) build(ctx context.Context, l Log, d *draft, report derived.Report[state]) error {
	if d.state == nil {
		*d = t.restore(ctx, l)
		if err := t.addEvicted(d.state); err != nil {
			return err
		}
	}
	for range 2 { // the second scan leaves few batches for the last one
		if err := t.catchUp(ctx, l, d); err != nil {
			return err
		}
	}
	t.opt.Writer.Lock()
	defer t.opt.Writer.Unlock()
	short, cancel := context.WithTimeout(ctx, lastScanTime)
	defer cancel()
	if err := t.catchUp(short, l, d); err != nil {
		return err
	}
	isCurrent := ctx.Err() == nil && report(d.state, nil)
	if !isCurrent {
		return context.Canceled
	}
	if n := len(d.Unmarked); n > 0 {
		t.opt.Logger.Error("records count as aborted, because the markers of their transactions may be lost", "partition", t.opt.Name.Address(),
			"from", int64(d.Unmarked[0].From), "to", int64(d.Unmarked[n-1].To), "ranges", n)
	}
	t.files = d.files
	if t.files.SavedBytes == 0 || t.isCheckpointDue() {
		t.Save()
	}
	return nil
}

// catchUp reads the rest of the log.
func (t *Tracker) catchUp(ctx context.Context, l Log, d *draft) error {
	end := l.End()
	stats := l.Stats()
	if stats.Down != nil { // then the log seems to be empty
		return stats.Down
	}
	if end < d.End {
		return logio.ErrMoved
	}
	d.trim(stats.LogStart, t.opt.Deleted(stats.LogStart))
	committed := t.opt.Committed()
	now := time.Now()
	err := l.ScanAll(ctx, d.End, end, func(b record.Batch) {
		d.apply(b, now)
		d.commit(committed)
		d.files.UnsavedBytes += int64(len(b))
	})
	if err == nil {
		d.End = max(d.End, end)
	}
	return err
}
