// Package ageclock protects the ages that a broker computes from stored times: those of tiered objects, of tombstones
// and of the messages of streams. It compares the wall clock with a retention.Clock, which it saves for the next process.
//
// Stored times pass to other brokers, so they cannot be readings of that clock alone, as those of a store are. Instead,
// a record gets the later time of both clocks, and its age counts up to the earlier one.
package ageclock

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// Options configure a Clock.
type Options struct {
	Source    retention.Source // nil: the machine's clock
	FS        vfs.FS
	Path      string
	StorePath string // the clock of the filelog store, which is only read; may be empty
	Logger    *slog.Logger
}

// Clock is safe for concurrent use. A nil Clock shows the wall clock, without protection.
type Clock struct {
	opt    Options
	steady *retention.Clock
	behind time.Duration // for how long the wall clock has been far behind; only for Run
	isNew  atomic.Bool   // nothing has confirmed the wall clock yet, so no stored time counts as old
}

// state is the content of the file. Durations are in nanoseconds.
type state struct {
	Version int           `json:"version"`
	Time    time.Duration `json:"time"`
	Ahead   time.Duration `json:"ahead"`
	Behind  time.Duration `json:"behind"`
	IsNew   bool          `json:"new,omitempty"`
}

const (
	version   = 1
	saveEvery = time.Minute
)

// Open continues the clock of the previous process. Without a usable file, it continues the clock of the store, or
// else the clock is new.
func Open(o Options) *Clock {
	if o.Source == nil {
		o.Source = retention.System()
	}
	c := &Clock{opt: o, steady: retention.New(o.Source)}
	var saved state
	text, err := vfs.ReadFile(o.FS, o.Path)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err == nil && saved.Version == version {
		c.steady.Resume(retention.Hands{Time: saved.Time, Apart: saved.Ahead})
		c.behind = saved.Behind
		c.isNew.Store(saved.IsNew)
		return c
	}
	if !errors.Is(err, fs.ErrNotExist) {
		o.Logger.Warn("the saved time is unusable, and is replaced", "file", o.Path, "err", err)
	}
	if hands, ok := readStoreClock(o.FS, o.StorePath); ok {
		c.steady.Resume(hands)
		return c
	}
	c.steady.Begin()
	c.isNew.Store(true)
	c.save() // before the store saves the same unconfirmed time
	return c
}

// Wall returns the wall clock, without a monotonic reading.
func (c *Clock) Wall() time.Time {
	if c == nil {
		return time.Now().Round(0)
	}
	return c.opt.Source.Wall().Round(0)
}

// Early returns the time up to which an age counts.
func (c *Clock) Early() time.Time {
	if c != nil && c.isNew.Load() {
		return time.Unix(0, 0)
	}
	return time.Unix(0, min(c.steadyNanos(), c.Wall().UnixNano()))
}

// Late returns the time to store for something that happens now.
func (c *Clock) Late() time.Time { return time.Unix(0, max(c.steadyNanos(), c.Wall().UnixNano())) }

// LateAt returns the time to store for an earlier result of time.Now.
func (c *Clock) LateAt(t time.Time) time.Time {
	age := time.Since(t)
	return c.Late().Add(-age)
}

func (c *Clock) steadyNanos() int64 {
	if c == nil {
		return time.Now().UnixNano()
	}
	return int64(c.steady.Hands().Time)
}

// Run confirms a new clock, and then saves the clock until ctx ends.
func (c *Clock) Run(ctx context.Context, survey Survey) error {
	if c == nil || !c.confirm(ctx, survey) {
		return nil
	}
	if gap := c.Late().Sub(c.Early()); gap > retention.GapMax {
		c.opt.Logger.Info("the wall clock is far from the saved time; retention accepts it after 24 hours", "difference", gap.Round(time.Second))
	}
	c.save()
	for backoff.AwaitTick(ctx, saveEvery) {
		c.followBack()
		c.save()
	}
	return nil
}

// followBack accepts a wall clock that stays behind. Otherwise all stored times would be in the future.
func (c *Clock) followBack() {
	if c.Late().Sub(c.Wall()) <= retention.GapMax {
		c.behind = 0
		return
	}
	c.behind += saveEvery
	if c.behind >= retention.GapWait {
		c.steady.Begin()
		c.behind = 0
	}
}

func (c *Clock) save() {
	hands := c.steady.Hands()
	text, _ := json.Marshal(state{version, hands.Time, hands.Apart, c.behind, c.isNew.Load()}) // numbers: this cannot fail
	err := vfs.ReplaceFile(c.opt.FS, c.opt.Path, text, vfs.ReplaceOptions{Mode: vfs.Synced, SyncDirs: 1, Incomplete: c.opt.Path + vfs.NewSuffix})
	if err != nil { // an older time only delays retention after the next start
		c.opt.Logger.Debug("the time was not saved; will retry", "file", c.opt.Path, "err", err)
	}
}
