package stream

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/storeframe"
)

// Log is one partition's log in a store without files. Only one goroutine appends. Any number of goroutines may read
// the records that Append has confirmed. Log returns the errors of package logdir.
type Log struct {
	dir    *Dir
	part   storage.Partition
	opt    logdir.OpenOptions // immutable
	callMu chan struct{}      // a lock whose holder may call the plugin about this partition

	mu         sync.Mutex // never held during I/O
	set        logdir.Settings
	start      record.Offset
	end        record.Offset // end of the confirmed records
	stored     record.Offset // end of the records that the store has, as far as known. Invariant: end <= stored
	runs       []run         // in order, without gaps; the last one grows
	lease      storage.LeaseEpoch
	at         *instance // the plugin instance at which the log is open
	sending    bool      // an append is in progress. Until it ends, only it may move end
	refusal    error     // why appends are refused, or nil
	pluginEnds int       // number of plugin processes in a row that ended while they opened this log
	retry      retryState
}

// run describes a part of the log, as a segment does in a store with files. Retention and lookups by time need its size
// and timestamps.
type run struct {
	base, next   record.Offset
	size         int64
	maxTimestamp int64
	since        time.Time
	index        []place // ascending, about indexBytes apart; without the start of the run
	unindexed    int64   // bytes since the last place
}

// place is the start of a write group in a run. latest is the largest timestamp among the earlier records of the run.
type place struct {
	offset record.Offset
	latest int64
}

// indexBytes is the distance between index entries of a run. A lookup by time reads at most that much and one write
// group.
const indexBytes = 1 << 20

// grow appends r to the run.
func (g *run) grow(r run) {
	if g.unindexed += r.size; g.unindexed > indexBytes {
		g.index = append(g.index, place{r.base, g.maxTimestamp})
		g.unindexed = r.size
	}
	g.next, g.size, g.maxTimestamp = r.next, g.size+r.size, max(g.maxTimestamp, r.maxTimestamp)
}

// firstSince returns an offset at or below the first record of the run that is not older than ms.
func (g *run) firstSince(ms int64) record.Offset {
	i := sort.Search(len(g.index), func(i int) bool { return g.index[i].latest >= ms })
	if i == 0 {
		return g.base
	}
	return g.index[i-1].offset
}

func (l *Log) openRequest() storage.OpenRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	return storage.OpenRequest{
		Partition: l.part, Instance: l.dir.instance, Epoch: l.opt.Epoch, SegmentBytes: l.set.SegmentBytes, Ceiling: -1,
	}
}

// open opens the log for the first time.
func (l *Log) open(ctx context.Context, up *instance) (*storage.Cut, error) {
	r := l.openRequest()
	r.Create, r.Adopt = l.opt.Create, l.opt.Adopt
	o, err := l.dir.callOpen(ctx, up, r)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end = o.Lease.Next
	l.installLocked(o, up)
	return o.Cut, nil
}

// installLocked replaces the log's state by the store's answer.
func (l *Log) installLocked(o storage.Opened, up *instance) {
	l.start, l.stored, l.lease, l.at, l.refusal = o.LogStart, o.Lease.Next, o.Lease.Epoch, up, nil
	l.runs = l.runs[:0]
	for _, s := range o.Sealed {
		l.growLocked(run{base: s.Base, next: s.Next, size: s.Size, maxTimestamp: s.MaxTimestamp})
	}
}

// growLocked adds r to the last run. If that run is large or old enough, it starts a new one, like a roll in a store
// with files.
func (l *Log) growLocked(r run) {
	n := len(l.runs)
	if n > 0 {
		last := &l.runs[n-1]
		young := l.set.SegmentTime == 0 || last.since.IsZero() || time.Since(last.since) < l.set.SegmentTime
		if last.size+r.size <= l.set.SegmentBytes && young {
			last.grow(r)
			return
		}
	}
	r.unindexed = r.size
	l.runs = append(l.runs, r)
}

// reopen opens the log at the next process. All confirmed records must exist there. Records above them are a write
// group with an unknown outcome. If an append is in progress it repeats that write group; otherwise the write group
// becomes part of the log.
func (l *Log) reopen(ctx context.Context, up *instance) error {
	l.mu.Lock()
	if errors.Is(l.refusal, logio.ErrClosed) {
		l.mu.Unlock()
		return nil
	}
	l.mu.Unlock()
	o, err := l.dir.callOpen(ctx, up, l.openRequest())
	if l.pluginEnded(ctx, err) {
		return fmt.Errorf("re-open %s: %w: %w", l.part, errReplaced, err)
	}
	if err == nil && o.Lease.Next < l.End() {
		err = fmt.Errorf("%w: log ends at %d, acknowledged up to %d", logdir.ErrLostRecords, o.Lease.Next, l.End())
	}
	if err != nil {
		err = fmt.Errorf("re-open %s: %w", l.part, err)
		l.refuseAppends(err)
		return err
	}
	if o.Cut != nil {
		l.dir.log.Warn("recovery truncated the end of a partition", "partition", l.part.Address(), "offset", int64(o.Cut.Offset),
			"bytes", o.Cut.Bytes, "reason", o.Cut.Reason)
	}
	l.mu.Lock()
	if errors.Is(l.refusal, logio.ErrClosed) {
		l.mu.Unlock()
		return nil
	}
	l.installLocked(o, up)
	more := !l.sending && l.end != l.stored
	if more {
		l.end = l.stored
	}
	l.mu.Unlock()
	if more && l.opt.Reopened != nil {
		l.opt.Reopened()
	}
	return nil
}

// errReplaced means that a plugin ended before it had opened a log.
var errReplaced = errors.New("store was replaced meanwhile")

// pluginEnded reports whether the plugin ended during the call. Then the log waits for the next one. If several plugins
// end in a row over the same log, that log goes offline, and the others continue.
func (l *Log) pluginEnded(ctx context.Context, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil || ctx.Err() == nil && !errors.Is(err, storage.ErrGone) {
		l.pluginEnds = 0
		return false
	}
	l.pluginEnds++
	return l.pluginEnds < openTries
}

// refuseAppends makes all further appends fail with cause. A closed log stays closed.
func (l *Log) refuseAppends(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !errors.Is(l.refusal, logio.ErrClosed) {
		l.refusal = cause
	}
}

// Append sends g to the store and returns when the store has confirmed it. Description.Durability says how durable g
// then is. Only one goroutine may append to a log.
//
// After these errors g is certainly not in the log: *logio.FullError, logio.ErrNoStore, logio.ErrClosed, and errors
// that the store returned when the log was opened. After logio.ErrUnknown, g may or may not be in the log. Either no
// store could confirm the outcome until ctx ended, or the store's answer was invalid. An invalid answer takes the log
// offline.
func (l *Log) Append(ctx context.Context, g logio.WriteGroup) error {
	g.Bytes, g.More = g.Joined(), nil
	sum, err := storeframe.Sum(g.Bytes)
	if err != nil {
		return fmt.Errorf("append to %s: %w", l.part, err)
	}
	weight := min(int64(len(g.Bytes)), flightBytes)
	if err := l.dir.flight.Acquire(ctx, weight); err != nil {
		return fmt.Errorf("%w: %w", logio.ErrNoStore, err)
	}
	defer l.dir.flight.Release(weight)
	err = l.send(ctx, g, sum)
	if l.finishAppend(g, err) {
		l.expireFull(ctx)
	}
	return err
}

// finishAppend applies the result of an append and reports whether the log exceeds its maximum size.
func (l *Log) finishAppend(g logio.WriteGroup, err error) (full bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sending = false
	if err != nil {
		l.end = max(l.end, l.stored) // if the store has the records, they are part of the log
		return false
	}
	l.confirmLocked(g)
	return l.set.Retention != nil && l.bytesLocked() > l.set.Retention.BytesMax()
}

// expireFull applies size-based retention right after an append. Until the next regular check, a fast writer would
// exceed the maximum size by far. If expireFull fails, the regular check deletes the records.
func (l *Log) expireFull(ctx context.Context) {
	l.mu.Lock()
	r := l.set.Retention
	l.mu.Unlock()
	if _, err := l.Expire(ctx, r.Time, r.Bytes, l.End()); err != nil {
		l.dir.log.Debug("retention after an append", "partition", l.part.Address(), "err", err)
	}
}

func (l *Log) bytesLocked() (n int64) {
	for _, r := range l.runs {
		n += r.size
	}
	return n
}

// send sends g until a store has answered or ctx ends.
//
// Only one write group per partition is in flight. The partition's writer reads the acknowledgement itself, which needs
// no goroutine and no allocation. If the store acknowledges another write group, only this partition goes offline.
// After a timeout, a broken channel or a failure of the store, the outcome is unknown. Only then the store's process is
// killed.
func (l *Log) send(ctx context.Context, g logio.WriteGroup, sum uint32) error {
	var open error // the last error that left the outcome unknown, or nil
	for {
		up, lease, err := l.ready(ctx, g)
		if err != nil && open != nil {
			return fmt.Errorf("%w: %w; then %w", logio.ErrUnknown, open, err)
		}
		if err != nil {
			return err
		}
		err = up.client.Append(ctx, storage.AppendRequest{
			Partition: l.part, Instance: l.dir.instance, Lease: lease, Epoch: l.opt.Epoch,
			Base: g.Base, Next: g.Next, MaxTimestamp: g.MaxTimestamp, Sum: sum, Bytes: g.Bytes,
		})
		switch {
		case err == nil:
			return nil
		case errors.Is(err, storage.ErrFull):
			return &logio.FullError{Err: err}
		case errors.Is(err, ErrBadAnswer): // the answer does not concern this write group
			l.refuseAppends(err)
			return fmt.Errorf("%w: %w", logio.ErrUnknown, err)
		case errors.Is(err, storage.ErrLeaseStale), errors.Is(err, storage.ErrHeldMismatch):
			// The store has another log than the one that was opened, so its content cannot be trusted.
			l.refuseAppends(err)
			if open != nil {
				return fmt.Errorf("%w: %w; then %w", logio.ErrUnknown, open, err)
			}
			return err
		case errors.Is(err, errNoChannel): // the store was just replaced, and nothing was sent
			l.dir.replace(up, err)
			continue
		}
		open = err
		l.dir.log.Warn("store is replaced after a failed append; retrying", "partition", l.part.Address(), "offset", int64(g.Base), "err", err)
		l.dir.replace(up, err)
	}
}

// ready waits for a plugin at which the log is open, and checks that g continues the log. Until the append has
// finished, only g can be stored above the log's end.
func (l *Log) ready(ctx context.Context, g logio.WriteGroup) (*instance, storage.LeaseEpoch, error) {
	up, err := l.dir.waitForPlugin(ctx)
	if err != nil {
		return nil, 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.refusal != nil:
		return nil, 0, l.refusal
	case g.Base != l.end:
		return nil, 0, fmt.Errorf("group begins at %d, the log ends at %d", g.Base, l.end)
	}
	if e := record.Batch(g.Bytes).Epoch(); e != l.opt.Epoch {
		return nil, 0, fmt.Errorf("group is of leader epoch %d, the log of %d", e, l.opt.Epoch)
	}
	if l.at != up {
		return nil, 0, fmt.Errorf("%w: %s is not open there", logio.ErrNoStore, l.part)
	}
	l.sending = true
	return up, l.lease, nil
}

func (l *Log) confirmLocked(g logio.WriteGroup) {
	if l.stored < g.Next { // otherwise the store already had the write group when the log was opened again
		l.growLocked(run{base: g.Base, next: g.Next, size: int64(len(g.Bytes)), maxTimestamp: g.MaxTimestamp, since: time.Now()})
	}
	l.end, l.stored = g.Next, g.Next
}

// End returns the offset that the next record will get.
func (l *Log) End() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end
}

// Durable returns End, because confirmed records are as durable as the store promises.
func (l *Log) Durable() record.Offset { return l.End() }

// Epoch returns the leader epoch of new batches.
func (l *Log) Epoch() record.Epoch { return l.opt.Epoch }

// LogStart returns the offset of the first record.
func (l *Log) LogStart() record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start
}

// Stats returns the current offsets and size of the log. Segments is the number of runs, which retention treats as
// segments.
func (l *Log) Stats() logio.Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	return logio.Stats{LogStart: l.start, Confirmed: l.end, Segments: max(1, len(l.runs)), Bytes: l.bytesLocked(), Down: l.refusal}
}

// FirstSince returns an offset at or shortly before the first record whose timestamp is at least ms.
func (l *Log) FirstSince(_ context.Context, ms int64) record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.runs {
		if r.maxTimestamp >= ms {
			return max(r.firstSince(ms), l.start)
		}
	}
	return l.end
}

// Alter changes the settings.
func (l *Log) Alter(s logdir.Settings) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.set = s.Bounded()
	return nil
}

// Aged returns false, because there are no segments.
func (l *Log) Aged() bool { return false }

// RollAged does nothing, because there are no segments.
func (l *Log) RollAged(context.Context) error { return nil }

// call runs f with the plugin, one call about this partition at a time.
func (l *Log) call(ctx context.Context, f func(up *instance) error) error {
	select {
	case l.callMu <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("%w: another call for %s is still under way: %w", logio.ErrNoStore, l.part, context.Cause(ctx))
	}
	defer func() { <-l.callMu }()
	up, err := l.dir.waitForPlugin(ctx)
	if err != nil {
		return err
	}
	return f(up)
}

// Expire deletes old records by their age and by the size of the log, but keeps those from offset limit on. The store
// proposes which ones. It returns the log start.
func (l *Log) Expire(ctx context.Context, age time.Duration, bytes int64, limit record.Offset) (record.Offset, error) {
	if l.opt.IsKept() {
		return l.LogStart(), nil
	}
	start, err := logdir.ExpireProposed(ctx, l, limit, func() (start record.Offset, err error) {
		err = l.call(ctx, func(up *instance) error {
			start, err = up.client.Expire(ctx, storage.ExpireRequest{
				Partition: l.part, Instance: l.dir.instance, RetentionTime: age, RetentionBytes: bytes, Limit: limit,
			})
			return err
		})
		return start, err
	})
	if err != nil {
		return start, fmt.Errorf("retention of %s: %w", l.part, err)
	}
	return start, nil
}

// Trim durably deletes all records below an offset. It returns the new log start, which may be higher.
func (l *Log) Trim(ctx context.Context, to record.Offset) (record.Offset, error) {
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
	var done storage.Trimmed
	err := l.call(ctx, func(up *instance) error {
		var err error
		request := storage.TrimRequest{Partition: l.part, Instance: l.dir.instance, LogStart: to}
		done, err = up.client.Trim(context.WithoutCancel(ctx), request) // an abandoned call would end the plugin's process
		if err != nil && !storage.IsAnswer(err) {
			l.dir.replace(up, err)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("trim %s: %w", l.part, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := logdir.CheckTrimmed(done, l.end); err != nil {
		return 0, err
	}
	l.start = max(l.start, done.LogStart)
	for len(l.runs) > 0 && l.runs[0].next <= done.First {
		l.runs = l.runs[1:]
	}
	return l.start, nil
}

// Close returns the lease to the store. Further calls have no effect.
func (l *Log) Close(ctx context.Context) error {
	l.mu.Lock()
	closed, lease, end := errors.Is(l.refusal, logio.ErrClosed), l.lease, l.end
	l.mu.Unlock()
	if closed {
		return nil
	}
	l.refuseAppends(logio.ErrClosed)
	l.dir.remove(l)
	return l.call(ctx, func(up *instance) error {
		return up.client.Close(ctx, storage.CloseRequest{Partition: l.part, Instance: l.dir.instance, Lease: lease, Next: end})
	})
}
