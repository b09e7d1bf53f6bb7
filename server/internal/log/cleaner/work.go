package cleaner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/compact"
)

const (
	// callTime limits a roll, and the opening of a segment.
	callTime = 30 * time.Second
	// commitTime is how long a pass waits until the records that it has sealed are committed.
	commitTime, commitPause = 2 * time.Second, 10 * time.Millisecond
	// rateBurst is the number of bytes between two waits for the rate.
	rateBurst = 256 << 10
)

// work is one visit of a partition. It is the compact.Log of its pass.
type work struct {
	Job
	cleaner *Cleaner
	task    *task
	holds   func() bool
	own     *commitlog.LocalReplica
	first   *commitlog.LocalReplica // from which the producers were taken
	space   compact.Space           // at the beginning, so without a borrowed reserve
	unpaid  int                     // bytes that the rate has not counted yet
}

// run cleans the log if that is due.
func (w *work) run(ctx context.Context, force bool) (more bool, _ error) {
	w.space = w.spaceNow()
	plan, _, err := w.look(force)
	if err != nil {
		return false, err
	}
	due := plan.Run || w.task.failures > 0 // only Run changes failures
	if due || w.Partition.Writes().HasFailed() {
		w.borrowReserve(ctx)
	}
	if !due {
		return false, nil
	}
	w.show(func(s *answer.Cleaning) { s.State = answer.CleaningRunning })
	producers, err := w.prepare(ctx, plan.Roll)
	if err != nil {
		return false, err
	}
	_, state, err := w.look(false)
	if err == nil {
		err = w.saveIDs(ctx)
	}
	if err != nil {
		return false, err
	}
	isAborted, err := w.aborted()
	if err != nil {
		return false, err
	}
	begin := time.Now()
	more, err = w.task.planner.Run(ctx, &compact.Pass{
		LogState: *state, Log: w, Producers: producers, Thorough: plan.Thorough || !plan.Run, Clock: w.Clock.Late,
		Room:      func() int64 { return w.spaceNow().Room() },
		KeysMax:   max(1, int(w.cleaner.memory.Load()/compact.KeyBytes)),
		IsAborted: isAborted,
	})
	if err != nil {
		return false, err
	}
	w.cleaner.passes.Add(1)
	w.cleaner.log.Debug("log was cleaned", "partition", w.Partition.Address(), "took", time.Since(begin))
	w.show(func(s *answer.Cleaning) { s.LastPass = timestamp.Milli(time.Now().UnixMilli()).String() })
	_, _, err = w.look(false)
	return more, err
}

// aborted returns compact.Pass.IsAborted.
func (w *work) aborted() (func(record.Offset) bool, error) {
	if !w.Partition.UsesTransactions() || w.Rules.Removed != nil {
		return nil, nil
	}
	all, err := w.own.Aborted()
	return all.Contains, err
}

// look returns the log as it is now, and the plan for it.
func (w *work) look(force bool) (plan compact.Plan, _ *compact.LogState, err error) {
	if w.own, err = w.Partition.LocalReplica(); err != nil {
		return plan, nil, err
	}
	o := w.own
	v := &compact.LogState{
		Rules: w.Rules, Space: w.space, Now: time.Now(), Start: o.Log().LogStart(),
		Limit: o.Limit, PurgeLimit: o.PurgeLimit, Cleaned: o.Progress.Cleaned, Reach: o.Progress.Reach,
	}
	v.ClockLag = v.Now.Sub(w.Clock.Early())
	for _, s := range o.Segments() {
		v.Segments = append(v.Segments, compact.Segment(s))
	}
	if len(v.Segments) == 0 {
		return plan, nil, commitlog.ErrNoReplica
	}
	for _, p := range o.Progress.Passes {
		v.Horizons = append(v.Horizons, compact.TombstoneHorizon(p))
	}
	if v.Cleaned > v.Segments[len(v.Segments)-1].Base { // an operator has replaced the files
		v.Cleaned, v.Horizons = 0, nil
	}
	if o.HoldsIDs() && !w.savesIDs() {
		v.Lag = max(v.Lag, w.IDWindow)
	}
	plan = w.task.planner.Plan(v, force)
	isPostponed := v.Lag > w.Rules.Lag && w.task.planner.HasYoungWork(v)
	w.show(func(s *answer.Cleaning) {
		s.DirtyBytes = plan.DirtyBytes
		s.Postponed = isPostponed
	})
	return plan, v, nil
}

func (w *work) show(change func(*answer.Cleaning)) {
	w.cleaner.mu.Lock()
	defer w.cleaner.mu.Unlock()
	change(&w.task.status)
	w.task.hasLog = true
}

// prepare seals the active segment if roll is true, and returns the producers whose headers must stay.
func (w *work) prepare(ctx context.Context, roll bool) (p compact.Producers, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	first := w.own
	spans, end, err := first.Producers(ctx)
	if err == nil && roll {
		err = first.Roll(ctx)
	}
	for until := time.Now().Add(commitTime); err == nil && roll && !w.isSealedCommitted() && time.Now().Before(until); {
		if err = backoff.Sleep(ctx, commitPause); err == nil {
			w.own, err = w.Partition.LocalReplica()
		}
	}
	if err != nil {
		return p, err
	}
	p = compact.Producers{Oldest: make(map[int64]record.Offset, len(spans)), End: end}
	for id, s := range spans {
		p.Oldest[id] = s.Oldest
		if s.Newest >= w.own.Committed { // after a truncation, its earlier batches would count
			p.Oldest[id] = 0
		}
	}
	w.first = first
	return p, nil
}

func (w *work) isSealedCommitted() bool {
	all := w.own.Segments()
	return len(all) == 0 || all[len(all)-1].Base <= w.own.Limit
}

// Scan implements compact.Log. It stops at damage.
func (w *work) Scan(ctx context.Context, from, end record.Offset, visit func(record.Batch) error) error {
	if from >= end {
		return nil
	}
	opening := &commitlog.Deadline{Parent: ctx, Limit: callTime}
	defer opening.Cancel()
	r, err := w.own.Log().Reader(opening, from)
	if err != nil {
		return err
	}
	defer r.Idle()
	for {
		b, err := r.Next(ctx, end) // the log limits its calls of the store
		if errors.Is(err, logio.ErrEnd) {
			return nil
		} else if err != nil {
			return err
		}
		if err := visit(b); err != nil {
			return err
		}
		if err := w.pay(ctx, len(b)); err != nil {
			return err
		}
		w.cleaner.read.Add(int64(len(b)))
	}
}

// pay waits until the rate allows more bytes. It also ends a pass whose topic was altered or deleted.
func (w *work) pay(ctx context.Context, bytes int) error {
	for w.unpaid += bytes; w.unpaid >= rateBurst; w.unpaid -= rateBurst {
		if err := w.cleaner.limiter.WaitN(ctx, rateBurst); err != nil {
			return err
		}
		if !w.holds() {
			return logio.ErrMoved
		}
	}
	return nil
}

// Begin implements compact.Log.
func (w *work) Begin(reach, purged record.Offset) error {
	if !w.own.Continues(w.first) {
		return logio.ErrMoved
	}
	if err := w.own.Begin(reach, purged); err != nil || purged == 0 {
		return err
	}
	return w.own.ForgetAborted(purged)
}

// Replace implements compact.Log.
func (w *work) Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error {
	before := w.bytesIn(base, next)
	err := w.own.Replace(ctx, base, next, func(out io.Writer) error {
		err := write(paidWriter{w.yielding(out), w})
		if err == nil && !w.holds() {
			return logio.ErrMoved
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("rewrite the offsets %d to %d: %w", base, next-1, err)
	}
	w.cleaner.freed.Add(max(0, before-w.bytesIn(base, next)))
	return nil
}

func (w *work) bytesIn(base, next record.Offset) (n int64) {
	for _, s := range w.own.Segments() {
		if base <= s.Base && s.Base < next {
			n += s.Bytes
		}
	}
	return n
}

// paidWriter adds the written bytes to those for which the next read waits.
type paidWriter struct {
	io.Writer
	work *work
}

func (w paidWriter) Write(b []byte) (int, error) {
	w.work.unpaid += len(b)
	return w.Writer.Write(b)
}

// Finish implements compact.Log.
func (w *work) Finish(cleaned record.Offset, horizons []compact.TombstoneHorizon) error {
	var passes []commitlog.Pass
	for _, m := range horizons {
		passes = append(passes, commitlog.Pass(m))
	}
	return w.own.Finish(cleaned, passes)
}
