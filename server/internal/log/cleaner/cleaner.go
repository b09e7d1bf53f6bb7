// Package cleaner runs the passes of package compact over the replicas of this broker, one at a time.
//
// # The cleaner
//
// Each broker cleans its own replicas, one at a time (log/cleaner). log/compact decides when a pass is due, and which
// records stay. A pass maps the hash of each new key to its newest offset, and then rewrites the sealed segments from
// the oldest on. Offsets never change: batches lose records, and empty batches fill the holes. The headers that dedup
// needs stay, and so does the last record. A tombstone goes in a later pass than the older records of its key, and only
// when all replicas have made that pass. For a stream, the rule is its set of removed offsets. compact/space.go starts
// passes earlier as the disk fills, and skips the rewrites that do not fit.
//
// A pass ends at the stable offset. It drops aborted batches, and makes committed ones ordinary. Their markers then go
// as tombstones do, so no replica can get a transactional batch without its marker.
package cleaner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/compact"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// Limits bound the resources of the cleaner.
type Limits struct {
	Memory int64 // bytes for the keys of a pass
	Rate   int64 // bytes per second that are read and written together; 0: no limit
}

// Job is a partition that is cleaned, with its present settings.
type Job struct {
	Partition *commitlog.Partition
	Rules     compact.Rules
	Clock     *ageclock.Clock // for the age of tombstones; may be nil
	Disk      *datadir.Dir    // on whose disk the log is; nil: that is unknown
	IDWindow  time.Duration   // records with message ids stay this long, because a restart reads the ids from them
	// IsCopy is set if the log is or was that of a standby, whose erasures are left to the cleaner.
	IsCopy bool
}

// Totals describe the work since the start.
type Totals struct {
	Passes, Failures      int64
	ReadBytes, FreedBytes int64
	DirtyBytes            int64 // of all logs now
}

// Cleaner is safe for concurrent use.
type Cleaner struct {
	log     *slog.Logger
	memory  atomic.Int64
	limiter *rate.Limiter
	wake    chan struct{} // one slot; signals a request

	passes, failures, read, freed atomic.Int64

	mu    sync.Mutex
	tasks map[*commitlog.Partition]*task // guarded by mu
}

// task is the state of one partition. Guarded by Cleaner.mu, except where noted.
type task struct {
	status    answer.Cleaning
	requests  int // counts the calls of Request
	served    int // the requests before the last complete pass
	hasLog    bool
	notBefore time.Time // after a failure
	failures  int       // in a row

	planner  compact.Planner // used only by Run
	idsSaved record.Offset   // end of the records whose ids are saved; used only by Run

	erasures backup.Erasures  // the last list that was seen; used only by Run
	unerased offsetrange.List // the erasures that remain to do; used only by Run
}

// New returns a Cleaner that does nothing before Run.
func New(log *slog.Logger, l Limits) *Cleaner {
	c := &Cleaner{log: log, limiter: rate.NewLimiter(rate.Inf, rateBurst), wake: make(chan struct{}, 1), tasks: make(map[*commitlog.Partition]*task)}
	c.Tune(l)
	return c
}

// Tune changes the limits. The memory applies from the next pass on.
func (c *Cleaner) Tune(l Limits) {
	c.memory.Store(l.Memory)
	limit := rate.Inf
	if l.Rate > 0 {
		limit = rate.Limit(l.Rate)
	}
	c.limiter.SetLimit(limit)
}

func (c *Cleaner) taskLocked(p *commitlog.Partition) *task {
	if c.tasks[p] == nil {
		c.tasks[p] = &task{}
	}
	return c.tasks[p]
}

// Request makes the cleaner do all the work that a partition has, as soon as possible.
func (c *Cleaner) Request(p *commitlog.Partition) {
	c.mu.Lock()
	t := c.taskLocked(p)
	t.requests, t.notBefore, t.status.Error = t.requests+1, time.Time{}, ""
	c.mu.Unlock()
	c.hurry()
}

func (c *Cleaner) hurry() {
	select {
	case c.wake <- struct{}{}:
	default: // a signal is pending already
	}
}

// Status returns the state of this broker's replica, or false if it has none that the cleaner has seen.
func (c *Cleaner) Status(p *commitlog.Partition) (answer.Cleaning, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.tasks[p]
	if t == nil {
		return answer.Cleaning{}, false
	}
	s := t.status
	switch {
	case s.Error != "":
		s.State = answer.CleaningFailed
	case s.State == answer.CleaningRunning:
	case t.requests > t.served:
		s.State = answer.CleaningWaiting
	default:
		s.State = answer.CleaningIdle
	}
	return s, t.hasLog || s.State != answer.CleaningIdle
}

// FurthestBehind returns the state of a partition, given those of its replicas.
func FurthestBehind(replicas []answer.Cleaning) answer.Cleaning {
	if len(replicas) == 0 {
		return answer.Cleaning{State: answer.CleaningIdle}
	}
	order := []string{answer.CleaningIdle, answer.CleaningWaiting, answer.CleaningRunning, answer.CleaningFailed}
	furthest := slices.MaxFunc(replicas, func(a, b answer.Cleaning) int {
		return cmp.Or(slices.Index(order, a.State)-slices.Index(order, b.State), cmp.Compare(a.DirtyBytes, b.DirtyBytes), cmp.Compare(b.LastPass, a.LastPass))
	})
	furthest.Postponed = slices.ContainsFunc(replicas, func(c answer.Cleaning) bool { return c.Postponed })
	return furthest
}

// Problems describes the logs whose last pass has failed.
func (c *Cleaner) Problems() (all []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, t := range c.tasks {
		if t.status.Error != "" {
			all = append(all, fmt.Sprintf("%s is not cleaned: %s", p.Address(), t.status.Error))
		}
	}
	slices.Sort(all)
	return all
}

// Totals returns the numbers for monitoring.
func (c *Cleaner) Totals() Totals {
	sum := Totals{Passes: c.passes.Load(), Failures: c.failures.Load(), ReadBytes: c.read.Load(), FreedBytes: c.freed.Load()}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.tasks {
		sum.DirtyBytes += t.status.DirtyBytes
	}
	return sum
}

const (
	lookPause = time.Second
	// The pause after a failure doubles up to retryPauseMax, because each attempt may read the whole log.
	retryPause    = 5 * time.Second
	retryPauseMax = 10 * time.Minute
	// After a lack of space, the pause grows only by retryFactor times the duration of the attempt.
	retryFactor = 10
)

// Run cleans until ctx ends. all lists the partitions to clean. job returns false for one that is no longer cleaned.
func (c *Cleaner) Run(ctx context.Context, all func() []*commitlog.Partition, job func(*commitlog.Partition) (Job, bool)) {
	for {
		select {
		case <-backoff.NextTick(lookPause):
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		for _, p := range c.queue(all) {
			if j, ok := job(p); ok && ctx.Err() == nil {
				c.visit(ctx, j, func() bool { now, ok := job(p); return ok && !j.mayLoseMore(now) })
			}
		}
	}
}

// mayLoseMore reports whether j may remove records that the newer settings keep.
func (j Job) mayLoseMore(newer Job) bool {
	return (j.Rules.Removed == nil) != (newer.Rules.Removed == nil) || j.Rules.Lag < newer.Rules.Lag || j.Rules.Tombstones < newer.Rules.Tombstones
}

// queue returns the partitions for one round, those with a request first. It forgets all others.
func (c *Cleaner) queue(all func() []*commitlog.Partition) (first []*commitlog.Partition) {
	c.mu.Lock()
	stale := maps.Clone(c.tasks) // before the list is made, so that a request for a new partition stays
	c.mu.Unlock()
	list := all()
	c.mu.Lock()
	defer c.mu.Unlock()
	var rest []*commitlog.Partition
	for _, p := range list {
		delete(stale, p)
		if t := c.taskLocked(p); t.requests > t.served {
			first = append(first, p)
		} else if time.Now().After(t.notBefore) {
			rest = append(rest, p)
		}
	}
	for p := range stale {
		delete(c.tasks, p)
	}
	return append(first, rest...)
}

// visit looks at one partition, and runs a pass if one is due. holds reports whether the job's rules still apply.
func (c *Cleaner) visit(ctx context.Context, j Job, holds func() bool) {
	c.mu.Lock()
	t := c.taskLocked(j.Partition)
	requests, force := t.requests, t.requests > t.served
	c.mu.Unlock()
	w := &work{Job: j, cleaner: c, task: t, holds: holds}
	begin := time.Now()
	more, err := w.run(ctx, force)
	err = cmp.Or(err, w.eraseCopies(ctx))

	c.mu.Lock()
	t.status.State, t.hasLog = "", !errors.Is(err, commitlog.ErrNoReplica) && !errors.Is(err, commitlog.ErrNotCleanable)
	failed := false
	switch {
	case !t.hasLog:
		t.status, t.served = answer.Cleaning{}, requests
	case ctx.Err() != nil, errors.Is(err, logio.ErrMoved), errors.Is(err, storage.ErrOffsetOutOfRange):
		// A trim, a repair or new settings have ended the pass. The next round starts over.
	case errors.Is(err, txnstate.ErrRebuilding): // the partition reports it if that fails
	case err != nil:
		failed, t.status.Error, t.served = true, err.Error(), requests
		t.notBefore = time.Now().Add(min(retryPause<<min(t.failures, 10), retryPauseMax))
		if w.space.Size > 0 && isLackOfSpace(err) { // publishers may wait for the next attempt
			t.notBefore = time.Now().Add(min(retryPause+retryFactor*time.Since(begin), retryPauseMax))
		}
		t.failures++
	case more:
		t.requests++
		c.hurry()
	default:
		t.served, t.failures, t.status.Error = requests, 0, ""
	}
	c.mu.Unlock()
	if failed {
		c.failures.Add(1)
		c.log.Warn("log was not cleaned; will retry", "partition", j.Partition.Address(), "err", err)
	}
}
