// Package mirror copies the topics of Kafka, the streams of JetStream or a Trunkline cluster, with their offsets. It runs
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
// The files whose names begin with kafka, jetstream or trunkline implement the interfaces in source.go, and keep their own
// description of each topic. A further kind of source needs such an implementation, and a case in openSource.
package mirror

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// sourceTimeout is the deadline of a request to the source.
	sourceTimeout = 10 * time.Second
	// Copying lasts copyShare times as long as the last check, within these bounds.
	copyTimeMin = time.Second
	copyTimeMax = 10 * time.Second
	copyShare   = 4
)

// Config is what the server passes to the process of a mirror.
type Config struct {
	bridge.Mirror
	Server string `json:"server"`
}

// Start starts a mirror, which connects in the background. The caller must close it.
func Start(c Config, dialer nats.Dialer, log *slog.Logger) (bridge.Bridge, error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	options := nats.Options{Config: c.Connection(), Dialer: dialer, Logger: log}
	options.Config.Server = c.Server
	return nats.StartTask(options, c.Describe().Flows[0], func(ctx context.Context, session nats.Session) error {
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		from, err := openSource(ctx, &c.Mirror, dialer, session.Dial, fail)
		if err != nil {
			return err
		}
		defer from.close()
		r := &runner{config: &c.Mirror, log: log, source: from, target: newTarget(session, c.BytesPerSecond())}
		defer r.target.close()
		for err == nil {
			if own, ok := from.(roundSource); ok {
				err = own.round(ctx, r)
			} else {
				err = r.round(ctx)
			}
		}
		return cmp.Or(context.Cause(ctx), err)
	}), nil
}

// runner is a mirror while its process holds the lock.
type runner struct {
	config *bridge.Mirror
	log    *slog.Logger
	source source
	target *target
	topics []*topic // ordered by name
	speed  speed
}

func (r *runner) round(ctx context.Context) error {
	begin := time.Now()
	if err := r.listTopics(ctx, begin); err != nil {
		return err
	}
	r.check(ctx)
	if _, err := r.send(ctx, r.report(), begin); err != nil {
		return err
	}
	until := time.Now().Add(min(max(copyShare*time.Since(begin), copyTimeMin), copyTimeMax))
	r.source.copy(ctx, r.readyLogs(), until)
	return backoff.Sleep(ctx, time.Until(until))
}

// check gives the copies everything of their sources but new records. It follows listTopics.
func (r *runner) check(ctx context.Context) {
	each(r.topics, func(t *topic) { t.recognize(ctx) })
	each(r.topics, func(t *topic) { t.prepare(ctx, r.config.Name) })
	each(logsOf(r.activeTopics()), func(l *copiedLog) { l.open(ctx, r.source) })
	each(r.activeTopics(), func(t *topic) { t.update(ctx) })
	each(r.readyLogs(), func(l *copiedLog) { l.fail(l.followStart(ctx)) })
	r.source.follow(ctx, r.activeTopics())
}

// send sends the report of a check, and returns whether a promotion waits for a confirmed check.
func (r *runner) send(ctx context.Context, report mirroring.Report, begin time.Time) (isAwaited bool, _ error) {
	report.CheckedSeconds = time.Since(begin).Seconds()
	if err := r.target.step(ctx, mirroring.StepReport, report, &isAwaited); err != nil {
		return false, err
	}
	r.target.session.Running()
	return isAwaited, nil
}

// listTopics pairs the source's topics with their copies. The source is described after begin.
func (r *runner) listTopics(ctx context.Context, begin time.Time) error {
	var copies []mirroring.Copy
	if err := r.target.step(ctx, mirroring.StepList, r.config.Name, &copies); err != nil {
		return err
	}
	described, err := r.source.describe(ctx)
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
	known := make(map[string]*topic)
	for _, t := range r.topics {
		known[t.local.Name] = t
	}
	r.topics = nil
	for _, name := range slices.Sorted(maps.Keys(local)) {
		t := known[name]
		if t == nil || t.local.ID != local[name].ID {
			t = &topic{target: r.target, isSelected: r.config.Topics.Selects(name)}
		}
		t.beginCheck(local[name], described[name], begin)
		r.topics = append(r.topics, t)
	}
	return nil
}

func (r *runner) activeTopics() []*topic {
	return slices.DeleteFunc(slices.Clone(r.topics), func(t *topic) bool { return t.err != nil || t.isPromoted() })
}

func (r *runner) readyLogs() []*copiedLog {
	return slices.DeleteFunc(logsOf(r.activeTopics()), func(l *copiedLog) bool { return !l.isVerified })
}

func logsOf(topics []*topic) (all []*copiedLog) {
	for _, t := range topics {
		all = append(all, t.logs...)
	}
	return all
}

// each calls do for all items, as many at a time as the target has connections.
func each[T any](items []T, do func(T)) {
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
