// Package mirror copies the topics of Kafka or the streams of JetStream, with their offsets. It runs
// as a bridge, in a process of its own, and writes to its server with the steps of RESTORE in package mirroring.
//
// # Rounds
//
// A mirror alternates between a check and copying, so that no state needs a lock. A check describes the source, creates
// and changes the copies, verifies that each source log still continues its copy, applies deletions and committed
// offsets, and sends a report to the server. Every check is complete, so a promotion only has to wait for the next
// report. The end of a copied log is the mirror's position, and the server refuses a batch at any other offset.
//
// # Sources
//
// The files whose names begin with kafka or jetstream implement the interfaces in source.go, and keep their own
// description of each topic. A further kind of source needs such an implementation, and a case in openSource.
// Package standby copies a whole Trunkline cluster. It has its own rounds, which use the steps of a Runner.
package mirror

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// SourceTimeout is the deadline of a request to the source.
	SourceTimeout = 10 * time.Second
	// CopyShare is the factor by which copying lasts longer than the last check.
	CopyShare = 4
	// CopyTimeMin is the shortest time of copying between two checks.
	CopyTimeMin = time.Second
	// CopyTimeMax is the longest time of copying between two checks.
	CopyTimeMax = 10 * time.Second
)

// Config is what the server passes to the process of a mirror.
type Config struct {
	bridge.Mirror
	Server string `json:"server"`
}

// Start starts a mirror of Kafka or JetStream, which connects in the background. The caller must close it.
func Start(c Config, dialer nats.Dialer, log *slog.Logger) (bridge.Bridge, error) {
	return StartTask(c, dialer, log, func(ctx context.Context, session nats.Session) error {
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		from, err := openSource(ctx, &c.Mirror, dialer, fail)
		if err != nil {
			return err
		}
		defer from.Close()
		r := NewRunner(&c.Mirror, from, session, log)
		defer r.Target.Close()
		for err == nil {
			err = r.round(ctx)
		}
		return cmp.Or(context.Cause(ctx), err)
	})
}

// StartTask calls run whenever this process has got the mirror's lock, and again after run has failed.
func StartTask(c Config, dialer nats.Dialer, log *slog.Logger, run func(context.Context, nats.Session) error) (bridge.Bridge, error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	options := nats.Options{Config: c.Connection(), Dialer: dialer, Logger: log}
	options.Config.Server = c.Server
	return nats.StartTask(options, c.Describe().Flows[0], run), nil
}

// Runner is a mirror while its process holds the lock.
type Runner struct {
	config *bridge.Mirror
	log    *slog.Logger
	source Source
	Target *Target
	Topics []*Topic // ordered by name
	speed  speed
}

// NewRunner returns the runner for a source. The caller must close its target.
func NewRunner(c *bridge.Mirror, from Source, session nats.Session, log *slog.Logger) *Runner {
	return &Runner{config: c, log: log, source: from, Target: NewTarget(session, c.BytesPerSecond())}
}

func (r *Runner) round(ctx context.Context) error {
	begin := time.Now()
	if err := r.ListTopics(ctx, begin); err != nil {
		return err
	}
	r.Check(ctx)
	if _, err := r.Send(ctx, r.Report(), begin); err != nil {
		return err
	}
	until := time.Now().Add(min(max(CopyShare*time.Since(begin), CopyTimeMin), CopyTimeMax))
	r.source.Copy(ctx, r.ReadyLogs(), until)
	return backoff.Sleep(ctx, time.Until(until))
}

// Check gives the copies everything of their sources but new records. It follows ListTopics.
func (r *Runner) Check(ctx context.Context) {
	Each(r.Topics, func(t *Topic) { t.recognize(ctx) })
	Each(r.Topics, func(t *Topic) { t.prepare(ctx, r.config.Name) })
	Each(LogsOf(r.activeTopics()), func(l *CopiedLog) { l.open(ctx, r.source) })
	Each(r.activeTopics(), func(t *Topic) { t.update(ctx) })
	Each(r.ReadyLogs(), func(l *CopiedLog) { l.Fail(l.followStart(ctx)) })
	r.source.Follow(ctx, r.activeTopics())
}

// Send sends the report of a check, and returns whether a promotion waits for a confirmed check.
func (r *Runner) Send(ctx context.Context, report mirroring.Report, begin time.Time) (isAwaited bool, _ error) {
	report.CheckedSeconds = time.Since(begin).Seconds()
	if err := r.Target.Step(ctx, mirroring.StepReport, report, &isAwaited); err != nil {
		return false, err
	}
	r.Target.session.Running()
	return isAwaited, nil
}

// ListTopics pairs the source's topics with their copies. The source is described after begin.
func (r *Runner) ListTopics(ctx context.Context, begin time.Time) error {
	var copies []mirroring.Copy
	if err := r.Target.Step(ctx, mirroring.StepList, r.config.Name, &copies); err != nil {
		return err
	}
	described, err := r.source.Describe(ctx)
	if err != nil {
		return err
	}
	local := make(map[string]mirroring.Copy)
	for name := range described {
		local[name] = mirroring.Copy{Name: name}
	}
	for _, c := range copies {
		local[c.Name] = c
	}
	known := make(map[string]*Topic)
	for _, t := range r.Topics {
		known[t.Local.Name] = t
	}
	r.Topics = nil
	for _, name := range slices.Sorted(maps.Keys(local)) {
		t := known[name]
		if t == nil || t.Local.ID != local[name].ID {
			t = &Topic{Target: r.Target, IsSelected: r.config.Topics.Selects(name)}
		}
		t.BeginCheck(local[name], described[name], begin)
		r.Topics = append(r.Topics, t)
	}
	return nil
}

func (r *Runner) activeTopics() []*Topic {
	return slices.DeleteFunc(slices.Clone(r.Topics), func(t *Topic) bool { return t.Err != nil || t.IsPromoted() })
}

// ReadyLogs returns the logs to which records may be copied.
func (r *Runner) ReadyLogs() []*CopiedLog {
	return slices.DeleteFunc(LogsOf(r.activeTopics()), func(l *CopiedLog) bool { return !l.IsVerified })
}

// LogsOf returns the logs of all topics.
func LogsOf(topics []*Topic) (all []*CopiedLog) {
	for _, t := range topics {
		all = append(all, t.Logs...)
	}
	return all
}

// Each calls do for all items, as many at a time as the target has connections.
func Each[T any](items []T, do func(T)) {
	var tasks errgroup.Group
	tasks.SetLimit(connectionsMax)
	for _, item := range items {
		tasks.Go(func() error {
			do(item)
			return nil
		})
	}
	_ = tasks.Wait() // no task fails
}
