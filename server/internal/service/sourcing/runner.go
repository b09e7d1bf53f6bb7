package sourcing

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// Runner runs the sources of the streams that this broker leads. It is safe for concurrent use.
type Runner struct {
	broker  *broker.Broker
	log     *slog.Logger
	cycles  atomic.Pointer[knownCycles]
	closed  chan struct{} // closed when the context of Run has ended
	resumed chan struct{} // one element: a pause has ended

	searching sync.Mutex // held during a search for cycles

	mu       sync.Mutex
	streams  map[string]*stream // by topic id
	isPaused bool
}

// NewRunner returns a Runner that works while Run runs.
func NewRunner(b *broker.Broker, log *slog.Logger) *Runner {
	r := &Runner{broker: b, log: log, closed: make(chan struct{}), resumed: make(chan struct{}, 1)}
	b.Peers().Calls().Register(callStatus.Handler(r.ownStatus))
	return r
}

// scanPause is the least time between two scans of all topics.
const scanPause = 100 * time.Millisecond

// Run follows the changes of topics until ctx ends.
func (r *Runner) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer close(r.closed)
	for {
		changed := r.broker.Topics().NextChange()
		r.scan(ctx, &tasks)
		_ = backoff.Sleep(ctx, scanPause) // the select ends the loop
		select {
		case <-changed:
		case <-r.resumed:
		case <-ctx.Done():
			return
		}
	}
}

// scan starts a task for each stream with sources, and replaces the task when the configuration has changed.
func (r *Runner) scan(ctx context.Context, tasks *sync.WaitGroup) {
	topics := r.broker.Topics().All()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isPaused {
		return
	}
	before := r.streams
	r.streams = make(map[string]*stream)
	for _, t := range topics {
		if !t.Set.Stream.HasSources() {
			continue
		}
		s := before[t.Meta.ID]
		if s == nil || s.wasPaused || !bytes.Equal(s.topic.Meta.Stream, t.Meta.Stream) {
			earlier := s
			s = newStream(r, t)
			own, cancel := context.WithCancel(ctx)
			s.cancel = cancel
			tasks.Go(func() { s.run(own, earlier) })
		}
		r.streams[t.Meta.ID] = s
	}
	for id, s := range before {
		if r.streams[id] != s {
			s.cancel()
		}
	}
}

// Pause ends all sources until Resume, so that they store their state before this broker hands its partitions over.
func (r *Runner) Pause(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastPassedTime)
	defer cancel()
	r.mu.Lock()
	r.isPaused = true
	streams := r.streams
	for _, s := range streams {
		s.wasPaused = true
		s.cancel()
	}
	r.mu.Unlock()
	for _, s := range streams {
		select {
		case <-s.done:
		case <-ctx.Done():
		}
	}
}

// Resume starts the sources of the streams that this broker still leads.
func (r *Runner) Resume() {
	r.mu.Lock()
	r.isPaused = false
	r.mu.Unlock()
	select {
	case r.resumed <- struct{}{}:
	default:
	}
}

// knownCycles are the cycles in one version of the table of topics.
type knownCycles struct {
	version uint64
	all     []Cycle
}

func (r *Runner) currentCycles() []Cycle {
	topics := r.broker.Topics()
	version := topics.Version()
	if known := r.cycles.Load(); known != nil && known.version >= version {
		return known.all
	}
	r.searching.Lock()
	defer r.searching.Unlock()
	if known := r.cycles.Load(); known == nil || known.version < version {
		version = topics.Version() // before the topics
		r.cycles.Store(&knownCycles{version, NewGraph(Nodes(topics.All())).Cycles()})
	}
	return r.cycles.Load().all
}

// CycleRefusal returns an error if a source of a topic is a part of a cycle. The empty key stands for its republishing.
// Requests refuse a cycle, but a restore, a mirror or a change of subjects can still close one.
func (r *Runner) CycleRefusal(topic, sourceKey string) *errcode.Error {
	all := r.currentCycles()
	i := slices.IndexFunc(all, func(c Cycle) bool { return c.SourceKey == sourceKey && c.Holder == address.Fold(topic) })
	if i < 0 {
		return nil
	}
	return all[i].Err()
}
