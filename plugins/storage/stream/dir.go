package stream

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/reopen"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
)

// flightBytes limits the total size of the write groups that are being sent to one store. This is enough for one write
// group for each of 64 busy partitions. Further write groups wait.
const flightBytes = 64 << 20

// Options configure a Dir.
type Options struct {
	Instance string // identifies this core process; new at each start
	Logger   *slog.Logger
}

// Dir is the core's client for a storage plugin that receives records through a socket and shares no files with the
// core. All methods are safe for concurrent use.
type Dir struct {
	instance string
	log      *slog.Logger
	flight   *semaphore.Weighted
	kills    logdir.KillLimiter

	mu         sync.Mutex
	current    *instance     // nil: there is no plugin
	changed    chan struct{} // closed and replaced when current changes
	desc       storage.Description
	logs       logdir.Logs[*Log]
	unanswered map[storage.Partition]unansweredOpen // opens that had no answer
}

// instance is a running plugin.
type instance struct {
	client *Client
	kill   func(reason error)
}

// NewDir returns a Dir without a plugin; see Attach.
func NewDir(o Options) *Dir {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return &Dir{
		instance: o.Instance, log: o.Logger, flight: semaphore.NewWeighted(flightBytes),
		changed: make(chan struct{}), logs: make(logdir.Logs[*Log]), unanswered: make(map[storage.Partition]unansweredOpen),
	}
}

// reopenParallel is the number of partitions opened concurrently.
const reopenParallel = 32

// Attach makes p the plugin of this store and opens every log at p. A log that cannot be opened goes offline, and Run
// retries it. An error means that p cannot be used; the logs then wait for the next plugin.
func (d *Dir) Attach(ctx context.Context, p *logdir.Plugin) error {
	up := &instance{client: NewClient(p.Store), kill: p.Kill}
	desc, err := up.client.Describe(ctx)
	if err != nil {
		return fmt.Errorf("describe the store: %w", err)
	}
	d.mu.Lock()
	clear(d.unanswered)
	d.desc = desc
	logs := make([]*Log, 0, len(d.logs))
	for l := range d.logs.All() {
		logs = append(logs, l)
	}
	d.mu.Unlock()
	if err := d.reopenAll(ctx, up, logs); err != nil {
		up.client.Hangup()
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.current = up
	d.signalLocked()
	return nil
}

func (d *Dir) reopenAll(ctx context.Context, up *instance, logs []*Log) error {
	var all errgroup.Group
	all.SetLimit(reopenParallel)
	for _, l := range logs {
		all.Go(func() error {
			if !l.beginAttempt(up, true) {
				return nil
			}
			err := l.reopen(ctx, up)
			l.finishAttempt(up, err)
			if errors.Is(err, errReplaced) {
				return err
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// Detach reports that the plugin has ended. Appends and reads wait for the next Attach.
func (d *Dir) Detach() {
	d.mu.Lock()
	up := d.current
	d.current = nil
	d.signalLocked()
	d.mu.Unlock()
	if up != nil {
		up.client.Hangup()
	}
}

func (d *Dir) signalLocked() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// replace kills a plugin process after a call with an unknown outcome. The next process shows the outcome when it opens
// the log.
func (d *Dir) replace(up *instance, reason error) {
	d.mu.Lock()
	if d.current == up {
		d.current = nil
		d.signalLocked()
	}
	d.mu.Unlock()
	up.kill(reason)
	up.client.Hangup()
}

// waitForPlugin waits for a plugin and returns logio.ErrNoStore when ctx ends.
func (d *Dir) waitForPlugin(ctx context.Context) (*instance, error) {
	for {
		d.mu.Lock()
		up, changed := d.current, d.changed
		d.mu.Unlock()
		if up != nil {
			return up, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", logio.ErrNoStore, context.Cause(ctx))
		}
	}
}

// Run retries logs that are offline, until ctx ends.
func (d *Dir) Run(ctx context.Context) error {
	var attempts reopen.Runner
	attempts.Run(ctx, func(time.Time) { d.retryAll(ctx, &attempts) })
	return nil
}

// Description returns the description of the attached store.
func (d *Dir) Description() storage.Description {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.desc
}

// Healthy returns nil, because failures concern single partitions or the plugin.
func (d *Dir) Healthy() error { return nil }

// Open opens the partition at the plugin. It waits for a plugin until ctx ends.
func (d *Dir) Open(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (*Log, *storage.Cut, error) {
	l := &Log{dir: d, part: part, set: o.Bounded(), opt: o, callMu: make(chan struct{}, 1)}
	wait := ctx
	if o.Wait > 0 {
		var cancel context.CancelFunc
		wait, cancel = context.WithTimeout(ctx, o.Wait)
		defer cancel()
	}
	for try := 1; ; try++ {
		up, err := d.waitForPlugin(wait)
		if err != nil {
			return nil, nil, fmt.Errorf("open %s: %w", part, err)
		}
		if err := d.killUnanswered(part, up); err != nil {
			return nil, nil, fmt.Errorf("open %s: %w", part, err)
		}
		cut, err := l.open(ctx, up)
		if err == nil {
			if d.add(l, up) {
				return l, cut, nil
			}
			continue // the plugin was replaced: open the log at the next one
		}
		open := leavesOpen(err)
		if open && d.killUnanswered(part, up) == nil { // kill the process, so that the next attempt asks a new one
			d.replace(up, err)
		}
		if !open || try >= openTries || ctx.Err() != nil || d.isCurrent(up) {
			return nil, nil, fmt.Errorf("open %s: %w", part, err)
		}
		d.log.Warn("opening of the partition failed; retrying", "partition", part.Address(), "err", err)
	}
}

// openTries is the number of attempts to open a partition if the plugin's process ends during each of them.
const openTries = 4

// add registers l for the next Attach. It returns false if up has been replaced.
func (d *Dir) add(l *Log, up *instance) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current != up {
		return false
	}
	d.logs.Add(l.part, l)
	return true
}

func (d *Dir) remove(l *Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.logs.Remove(l.part, l)
}

// Delete deletes the partition, whether it is open or not.
func (d *Dir) Delete(ctx context.Context, part storage.Partition) error {
	d.mu.Lock()
	for _, l := range d.logs[part] {
		l.refuseAppends(logio.ErrClosed)
	}
	delete(d.logs, part)
	d.mu.Unlock()
	up, err := d.waitForPlugin(ctx)
	if err != nil {
		return err
	}
	if known := d.unansweredAt(part, up); known != nil { // the plugin may still be opening the partition
		d.replace(up, known)
		if up, err = d.waitForPlugin(ctx); err != nil {
			return err
		}
	}
	if err := up.client.Delete(ctx, part); err != nil {
		return fmt.Errorf("delete %s: %w", part, err)
	}
	d.kills.Record(part, nil)
	return nil
}

// Adoptable describes the Kafka data that can be adopted for a topic.
func (d *Dir) Adoptable(ctx context.Context, topic string) (storage.Adoption, error) {
	up, err := d.waitForPlugin(ctx)
	if err != nil {
		return storage.Adoption{}, err
	}
	return up.client.Adoptable(ctx, topic)
}

// Close stops every log. The caller has stopped all writers and readers.
func (d *Dir) Close() error {
	d.mu.Lock()
	for l := range d.logs.All() {
		l.refuseAppends(logio.ErrClosed)
	}
	clear(d.logs)
	d.mu.Unlock()
	d.Detach()
	return nil
}
