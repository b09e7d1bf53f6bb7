package streams

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// advisoriesMax limits the advisories that wait in a backlog, as when a consumer gives up all its pending records at once.
// Further advisories are dropped with a warning.
const advisoriesMax = 100_000

// advisories sends the advisories of a broker in their order. It is safe for concurrent use.
type advisories struct {
	topics *broker.Table
	router *live.Router
	log    *slog.Logger

	unsent   *backlog
	unstored *backlog // a stalled topic does not delay the subscribers
}

func newAdvisories(o Options) *advisories {
	return &advisories{o.Broker.Topics(), o.Router, o.Logger, newBacklog(o.Logger), newBacklog(o.Logger)}
}

// add queues an advisory, if a client subscribes to its subject or a topic records it. It does not block. build returns the
// value for the JSON.
func (q *advisories) add(name string, build func(context.Context) any) {
	subject := []byte(name)
	isChange := access.IsChangeAdvisory(subject)
	isValid := address.ValidSubject(name) && !address.HasWildcard(name) // a queue group may have any name
	if isChange && !isValid || !q.router.HasReceiver(subject) && q.recorder(subject) == nil {
		return
	}
	q.unsent.add(func(ctx context.Context) {
		text, _ := json.Marshal(build(ctx)) // cannot fail for the types of advisories
		q.router.PublishOnce(&live.Cache{}, &live.Message{Subject: subject, Payload: text})
		q.unstored.add(func(ctx context.Context) { q.store(ctx, subject, text) })
	})
}

// recorder returns the topic that records an advisory, or nil.
func (q *advisories) recorder(subject []byte) *broker.Topic {
	t, pattern := q.topics.Recorder(subject)
	if t == nil || t.Set.Mirror != "" { // a copy has the advisories of its source
		return nil
	}
	if covered, _ := access.ParseAdvisory(access.Topic(pattern)); covered.IsDelivery && access.IsChangeAdvisory(subject) {
		return nil // the topic's creator needed no permission for the consumers
	}
	return t
}

// run sends the advisories until ctx ends. It then stores the remaining ones, if their topic has room.
func (q *advisories) run(ctx context.Context) {
	var storing sync.WaitGroup
	storing.Go(func() { q.unstored.run(ctx) })
	q.unsent.run(ctx)
	storing.Wait()
	q.unstored.drain(ctx)
}

// store appends an advisory to the topic that records its subject, if there is one.
func (q *advisories) store(ctx context.Context, subject, text []byte) {
	t := q.recorder(subject)
	if t == nil {
		return
	}
	r := record.Record{Timestamp: time.Now().UnixMilli(), Value: text}
	jetstream.SetSubject(&r, subject)
	done := recording{q.log, string(subject)}
	id, err := t.Choose(ctx, r.Key)
	var to *commitlog.Partition
	if err == nil {
		to, err = t.Partition(id)
	}
	if err == nil {
		err = to.Publish(ctx.Done(), &r, done)
	}
	done.Resolved(commitlog.Outcome{Err: err})
}

// recording gets the outcome of storing an advisory.
type recording struct {
	log     *slog.Logger
	subject string
}

// Resolved logs a failure.
func (r recording) Resolved(o commitlog.Outcome) {
	if o.Err != nil {
		r.log.Warn("an advisory was not recorded", "subject", r.subject, "err", o.Err)
	}
}

// backlog runs the work for advisories in its order. It is safe for concurrent use.
type backlog struct {
	log  *slog.Logger
	wake chan struct{} // one element: waiting is not empty

	mu      sync.Mutex
	waiting []func(context.Context)
	dropped int
}

func newBacklog(log *slog.Logger) *backlog { return &backlog{log: log, wake: make(chan struct{}, 1)} }

// add does not block.
func (b *backlog) add(work func(context.Context)) {
	b.mu.Lock()
	if len(b.waiting) < advisoriesMax {
		b.waiting = append(b.waiting, work)
	} else {
		b.dropped++
	}
	b.mu.Unlock()
	wake.Raise(b.wake)
}

// run works until ctx ends.
func (b *backlog) run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-b.wake:
		case <-ctx.Done():
		}
		b.drain(ctx)
	}
}

func (b *backlog) drain(ctx context.Context) {
	b.mu.Lock()
	all, dropped := b.waiting, b.dropped
	b.waiting, b.dropped = nil, 0
	b.mu.Unlock()
	if dropped > 0 {
		b.log.Warn("advisories were dropped, because too many were waiting", "advisories", dropped)
	}
	for _, work := range all {
		work(ctx)
	}
}
