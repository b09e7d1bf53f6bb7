package logdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/internal/retention"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Expire deletes old segments by their age and by the size of the log. The plugin proposes which ones. Records at or
// above the high watermark, the parameter limit, are kept. Expire returns the log start.
func (l *Log) Expire(ctx context.Context, age time.Duration, bytes int64, limit record.Offset) (record.Offset, error) {
	l.use.trims.Add(1)
	defer l.use.trims.Add(-1)
	if l.opt.IsKept() {
		return l.LogStart(), nil
	}
	start, err := ExpireProposed(ctx, l, limit, func() (record.Offset, error) {
		start, err := l.propose(ctx, age, bytes, limit)
		if kept := l.keepNewest(ctx, Retention{Time: age, Bytes: bytes}); err == nil && start > kept {
			start, err = l.propose(ctx, age, -1, limit)
			start = max(start, kept)
		}
		return start, err
	})
	switch {
	case err != nil:
		return start, fmt.Errorf("retention of %s: %w", l.part, err)
	case l.holdsTrimmed():
		return l.Trim(ctx, start)
	}
	return start, nil
}

// IsTrimming reports whether a call of Trim or Expire is in progress.
func (l *Log) IsTrimming() bool { return l.use.trims.Load() > 0 }

// ConfirmStart asks the plugin for the log start if a trim has ended without an answer, because that trim may still raise it.
func (l *Log) ConfirmStart(ctx context.Context) error {
	if !l.use.isStartUnsure.Load() {
		return nil
	}
	_, err := l.Trim(ctx, l.LogStart())
	return err
}

// IsKept reports whether retention is paused.
func (o *OpenOptions) IsKept() bool { return o.KeepAll != nil && o.KeepAll() }

// ExpireProposed calls propose to get a new log start, and trims l to it. It returns the log start. A proposal that is
// not above the current log start has no effect. A proposal above limit, the high watermark, is an error.
func ExpireProposed(ctx context.Context, l interface {
	Stats() logio.Stats
	Trim(ctx context.Context, to record.Offset) (record.Offset, error)
}, limit record.Offset, propose func() (record.Offset, error)) (record.Offset, error) {
	proposed, err := propose()
	start := l.Stats().LogStart
	switch {
	case err != nil, proposed <= start:
		return start, err
	case proposed > limit:
		return start, fmt.Errorf("%w: log start %d is proposed, above the high watermark %d", storage.ErrBadAnswer, proposed, limit)
	}
	return l.Trim(ctx, proposed)
}

// CheckTrimmed returns an error if a store's answer is impossible for a log with this end.
func CheckTrimmed(t storage.Trimmed, end record.Offset) error {
	if t.LogStart > end || t.First > t.LogStart {
		return fmt.Errorf("%w: log start %d, first segment %d, end %d", storage.ErrBadAnswer, t.LogStart, t.First, end)
	}
	return nil
}

// propose asks the plugin which log start the retention settings require.
func (l *Log) propose(ctx context.Context, age time.Duration, bytes int64, limit record.Offset) (start record.Offset, err error) {
	// Only sealed segments expire. Stores other than filelog are asked anyway, because they may keep the rule.
	isFilelog := l.dir.journal.opt.Dir != ""
	if s := l.Stats(); isFilelog && s.Segments == 1 && s.Down == nil {
		return s.LogStart, nil
	}
	err = l.callPlugin(ctx, func(p *Plugin) error {
		start, err = p.Store.Expire(ctx, storage.ExpireRequest{
			Partition: l.part, Instance: l.dir.instance, RetentionTime: age, RetentionBytes: bytes, Limit: limit,
		})
		return err
	})
	return start, err
}

// keepNewest returns the offset from which size-based retention must not delete records yet, whatever the store proposes.
// A log on disk keeps what Retention.Keeps says, and one in memory its newest batch while its store has room.
//
// A segment that was written under a higher limit can be much longer than the rule allows now. Then only its oldest
// records are deleted; shrinkOversized frees their space.
func (l *Log) keepNewest(ctx context.Context, r Retention) record.Offset {
	const none = math.MaxInt64
	inMemory := l.dir.pinned()
	if r.Bytes < 0 {
		return none
	}
	hasRoom := l.dir.Healthy() == nil
	longest, _ := r.Segment(none, 0)
	segments := l.Segments()
	var left int64
	for _, s := range segments {
		left += s.Bytes
	}
	for _, s := range segments {
		left -= s.Bytes
		if !r.Keeps(left) {
			continue
		}
		if !inMemory || left == 0 && hasRoom || s.Bytes > longest && l.hasSeveralBatches(ctx, s) {
			return l.surplusEnd(ctx, s, left, r)
		}
	}
	return none
}

// surplusEnd returns the end of the oldest batches of a segment that a log above its maximum size does not need to keep
// r.Bytes. later is the size of the later segments. It returns the segment's base if there are none, or after an error.
func (l *Log) surplusEnd(ctx context.Context, s SegmentInfo, later int64, r Retention) record.Offset {
	if s.Bytes+later <= r.BytesMax() {
		return s.Base
	}
	from := max(s.Base, l.LogStart())
	first, err := l.Extent(ctx, from, s.Next, 1)
	if err != nil {
		return s.Base
	}
	first.Release()
	readable := s.Bytes - first.position + later
	surplus := readable - max(r.Bytes, 1)
	if readable <= r.BytesMax() || first.Size > surplus {
		return s.Base
	}
	oldest, err := l.Extent(ctx, from, s.Next, surplus)
	if err != nil {
		return s.Base
	}
	defer oldest.Release()
	return oldest.Next
}

func (l *Log) hasSeveralBatches(ctx context.Context, s SegmentInfo) bool {
	first, err := l.Extent(ctx, max(s.Base, l.LogStart()), l.End(), 1) // returns exactly one batch
	if err != nil {
		return false
	}
	defer first.Release()
	return first.Size < s.Bytes
}

// holdsTrimmed reports whether a sealed segment is below the log start because a trim could not delete it.
func (l *Log) holdsTrimmed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.segments) > 1 && l.segments[0].next <= l.start.offset
}

// Trim deletes all records below an offset, which must not be above the confirmed end. It returns the new log start,
// which may be higher. On return, the new start is durable, and all segments below it are deleted, except after a
// failed roll. Readers below the new start get an error.
func (l *Log) Trim(ctx context.Context, to record.Offset) (record.Offset, error) {
	l.use.trims.Add(1)
	defer l.use.trims.Add(-1)
	if to > l.End() {
		return 0, fmt.Errorf("trim %s to %d, beyond its end: %w", l.part, to, storage.ErrOffsetOutOfRange)
	}
	if l.opt.CheckTrim != nil {
		err := l.opt.CheckTrim(ctx, to)
		if err != nil {
			return 0, fmt.Errorf("trim %s: %w", l.part, err)
		}
	}
	if l.opt.BeforeTrim != nil {
		l.opt.BeforeTrim(ctx, to)
	}
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	// After an error, Trim still raises the log start. RollAged and Expire free the space later.
	if err := l.sealBelow(ctx, to); err != nil {
		l.dir.log.Warn("trimmed segment is not deleted yet; will retry", "partition", l.part.Address(), "err", err)
	}
	var done storage.Trimmed
	err := l.callPlugin(ctx, func(p *Plugin) error {
		var err error
		request := storage.TrimRequest{Partition: l.part, Instance: l.dir.instance, LogStart: to}
		done, err = p.Store.Trim(context.WithoutCancel(ctx), request) // an abandoned call would end the plugin's process
		switch {
		case err == nil:
			l.use.isStartUnsure.Store(false)
			return nil
		case errors.Is(err, storage.ErrFull), errors.Is(err, storage.ErrNotOpen):
			return err
		}
		l.use.isStartUnsure.Store(true)
		if failed := l.callFailed(ctx, p, err); failed != nil {
			return failed
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("trim %s: %w", l.part, err)
	}
	start, err := l.applyTrim(done)
	if err != nil {
		return 0, err
	}
	if err := l.shrinkOversized(ctx, start); err != nil {
		l.dir.log.Warn("trimmed records keep their disk space until their whole segment is deleted", "partition", l.part.Address(), "err", err)
	}
	return start, nil
}

// shrinkBytesMax limits the copy that shrinkOversized makes, because the trim waits for it.
const shrinkBytesMax = 64 << 20

// shrinkOversized rewrites the first segment without the batches below start, if the log is above its size limit. While the
// disk has room, that must at least halve the segment. On a full disk, the copy must fit into the store's reserve.
func (l *Log) shrinkOversized(ctx context.Context, start record.Offset) error {
	l.mu.Lock()
	isOversized := l.set.Retention != nil && l.bytesLocked() > l.set.Retention.BytesMax()
	l.mu.Unlock()
	if !isOversized || !l.Compacts() {
		return nil
	}
	segments := l.Segments()
	if len(segments) < 2 || segments[0].Base >= start {
		return nil
	}
	first := segments[0]
	oldest, err := l.Extent(ctx, start, first.Next, 1)
	if err != nil {
		return err
	}
	oldest.Release()
	keptBytes := first.Bytes - oldest.position
	isWorthwhile := keptBytes <= first.Bytes/2 || l.dir.Healthy() != nil
	if keptBytes > shrinkBytesMax || !isWorthwhile {
		return nil
	}
	return l.Replace(ctx, first.Base, first.Next, func(w io.Writer) error {
		kept, err := l.Extent(ctx, start, first.Next, first.Bytes)
		if err != nil {
			return err
		}
		defer kept.Release()
		if kept.position+kept.Size != first.Bytes { // the segment is damaged, or was replaced meanwhile
			return logio.ErrMoved
		}
		return copyBatches(w, kept)
	})
}

// copyBatches writes the batches of an extent, each with one call.
func copyBatches(w io.Writer, e *Extent) error {
	var batch []byte
	for at := e.position; at < e.position+e.Size; at += int64(len(batch)) {
		h, err := e.header(at)
		if err != nil {
			return err
		}
		batch = slices.Grow(batch[:0], int(h.Size()))[:h.Size()]
		if _, err := e.file.ReadAt(batch, at); err != nil {
			return err
		}
		if _, err := w.Write(batch); err != nil {
			return err
		}
	}
	return nil
}

// sealBelow rolls the active segment if all its records will be trimmed, because only sealed segments can be deleted.
// Appends wait until it returns.
func (l *Log) sealBelow(ctx context.Context, to record.Offset) error {
	if !l.endsBelow(to) {
		return nil
	}
	if err := l.pauseAppends(ctx); err != nil {
		return err
	}
	defer l.resumeAppends()
	if !l.endsBelow(to) { // records were appended in the meantime
		return nil
	}
	return l.roll(ctx, ctx)
}

func (l *Log) endsBelow(to record.Offset) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 { // the log was deleted or is offline
		return false
	}
	active := l.activeLocked()
	return active.size > 0 && active.next <= to
}

func (l *Log) applyTrim(done storage.Trimmed) (record.Offset, error) {
	l.mu.Lock()
	if err := CheckTrimmed(done, l.confirmed); err != nil {
		l.mu.Unlock()
		return 0, err
	}
	l.start = logStart{offset: max(l.start.offset, done.LogStart)}
	start := l.start.offset
	gone := 0
	for gone < len(l.segments)-1 && l.segments[gone].base < done.First {
		gone++
	}
	removed := l.segments[:gone]
	l.segments = append([]*segment(nil), l.segments[gone:]...)
	l.reportChangeLocked()
	l.mu.Unlock()
	for _, s := range removed {
		l.dir.files.forget(s)
	}
	return start, nil
}

// endTrim applies a trim that a plugin has stored without an answer. a is the answer of the next plugin.
func (l *Log) endTrim(a storage.Opened) error {
	if a.LostStart || a.LogStart <= l.LogStart() {
		return nil
	}
	first := a.Lease.Base
	if len(a.Sealed) > 0 {
		first = a.Sealed[0].Base
	}
	_, err := l.applyTrim(storage.Trimmed{LogStart: a.LogStart, First: min(first, a.LogStart)})
	return err
}

// Aged reports whether the active segment must end even if no new record arrives. Either it has reached its maximum age, or
// its records may be deleted, which is possible only after it has ended.
func (l *Log) Aged() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refusalLocked() != nil || len(l.segments) == 0 { // Aged is also called for deleted logs
		return false
	}
	active := l.activeLocked()
	if active.size == 0 {
		return false
	}
	return active.next <= l.start.offset || l.set.SegmentTime > 0 && time.Since(active.first) >= l.set.SegmentTime ||
		l.set.Retention != nil && l.set.Retention.Expired(active.size, active.size, time.Since(active.last))
}

// Retention limits what a log keeps. All stores use the same rule.
type Retention = retention.Rule

// LimitRetention sets a function that returns the high watermark. Retention after a roll keeps the records from there
// on. Append and Roll call limit without locks. Without a limit, the high watermark is the end of the log.
func (l *Log) LimitRetention(limit func() record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retentionLimit = limit
}

// expireRolled applies size-based retention right after a roll. Until the next regular check, a fast writer would
// exceed the maximum size by far. If expireRolled fails, the regular check deletes the segments.
func (l *Log) expireRolled(ctx context.Context) {
	l.mu.Lock()
	r := l.set.Retention
	limit := l.retentionLimit
	end := l.confirmed
	due := r != nil && len(l.segments) > 1 && r.Expired(l.bytesLocked(), l.segments[0].size, 0)
	l.mu.Unlock()
	if !due {
		return
	}
	if limit != nil {
		end = min(end, limit())
	}
	if _, err := l.Expire(ctx, r.Time, r.Bytes, end); err != nil {
		l.dir.log.Debug("retention after a roll", "partition", l.part.Address(), "err", err)
	}
}
