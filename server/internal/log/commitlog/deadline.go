package commitlog

import (
	"context"
	"sync"
	"time"
)

// Deadline is a context with a time limit that begins at its first use. An append needs it only if it must wait for the
// storage plugin, and a timer for every append would cost more than its write.
type Deadline struct {
	Parent context.Context
	Limit  time.Duration

	once   sync.Once
	ctx    context.Context
	cancel context.CancelFunc
}

func (d *Deadline) begin() context.Context {
	d.once.Do(func() { d.ctx, d.cancel = context.WithTimeout(d.Parent, d.Limit) })
	return d.ctx
}

// Deadline implements context.Context.
func (d *Deadline) Deadline() (time.Time, bool) { return d.begin().Deadline() }

// Done implements context.Context.
func (d *Deadline) Done() <-chan struct{} { return d.begin().Done() }

// Err implements context.Context.
func (d *Deadline) Err() error { return d.begin().Err() }

// Value implements context.Context.
func (d *Deadline) Value(key any) any { return d.begin().Value(key) }

// Cancel ends the context.
func (d *Deadline) Cancel() {
	d.once.Do(func() { d.ctx = cancelled })
	if d.cancel != nil {
		d.cancel()
	}
}

var cancelled = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()
