package sourcing

import (
	"bytes"
	"context"
	"log/slog"
	"maps"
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
	streams  map[string]*stream // The keys are topic names.
	changes  broker.ChangeReader
	isPaused bool
}

// NewRunner returns a Runner that works while Run runs.
func NewRunner(b *broker.Broker, log *slog.Logger) *Runner {
	r := &Runner{broker: b, log: log, closed: make(chan struct{}), resumed: make(chan struct{}, 1), streams: make(map[string]*stream)}
	b.Peers().Calls().Register(callStatus.Handler(r.ownStatus))
	return r
}

// scanPause is the least time between two scans, so that a series of updates does not restart a stream's sources for each.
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

// scan updates the tasks of the topics that have changed since the last scan.
func (r *Runner) scan(ctx context.Context, tasks *sync.WaitGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isPaused {
		return
	}
	topics := r.broker.Topics()
	names, isComplete := r.changes.Next(topics)
	if !isComplete {
		names = slices.Concat(slices.Collect(maps.Keys(r.streams)), topics.Names())
	}
	for _, name := range names {
		r.updateLocked(ctx, tasks, name)
	}
}

// updateLocked starts the task of a stream with sources, replaces it when the configuration has changed, or ends it.
func (r *Runner) updateLocked(ctx context.Context, tasks *sync.WaitGroup, name string) {
	t := r.broker.Topics().Lookup([]byte(name))
	hasSources := t != nil && t.Set.Stream.HasSources()
	var earlier *stream
	if hasSources {
		earlier = r.streamOfLocked(t)
	}
	if earlier != nil && !earlier.wasPaused && bytes.Equal(earlier.topic.Meta.Stream, t.Meta.Stream) {
		return
	}
	if outdated := r.streams[name]; outdated != nil {
		outdated.cancel()
		delete(r.streams, name)
	}
	if !hasSources {
		return
	}
	s := newStream(r, t)
	own, cancel := context.WithCancel(ctx)
	s.cancel = cancel
	r.streams[name] = s
	tasks.Go(func() { s.run(own, earlier) })
}

// streamOfLocked returns the stream of a topic, or nil. It never returns that of another topic with the same name.
func (r *Runner) streamOfLocked(t *broker.Topic) *stream {
	if s := r.streams[t.Meta.Name]; s != nil && s.topic.Meta.ID == t.Meta.ID {
		return s
	}
	return nil
}

// Pause ends all sources until Resume, so that they store their state before this broker hands its partitions over.
func (r *Runner) Pause(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastPassedTime)
	defer cancel()
	r.mu.Lock()
	r.isPaused = true
	r.changes = broker.ChangeReader{} // the next scan must replace all streams
	streams := slices.Collect(maps.Values(r.streams))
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
