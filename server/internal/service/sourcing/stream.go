package sourcing

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// retries are the pauses after failures.
var retries = backoff.Backoff{Min: 20 * time.Millisecond, Max: time.Second, Jitter: 0.2}

// stream is one configuration of a stream with sources.
type stream struct {
	runner *Runner
	topic  *broker.Topic // has that configuration
	cancel context.CancelFunc
	done   chan struct{}             // closed when it writes no more
	term   atomic.Pointer[[]*source] // nil: this broker does not run them

	wasPaused bool // it must be replaced; guarded by Runner.mu

	storing iolock.Mutex // held while changes are stored
	mu      sync.Mutex
	pending *flowChanges // nil: no change waits
}

// flowChanges are stored together, so that an origin with many partitions needs few changes of the metadata.
type flowChanges struct {
	all      []bridging.Change
	isStored bool  // guarded by stream.storing
	err      error // likewise
}

func newStream(r *Runner, t *broker.Topic) *stream {
	return &stream{runner: r, topic: t, done: make(chan struct{})}
}

// inactive returns why the sources of a topic do not run, or nil.
func inactive(t *broker.Topic) *errcode.Error {
	switch {
	case t.Set.Mirror != "" || t.IsAttached() || t.Meta.Closed || t.Set.Restoring:
		return errcode.New(errcode.TopicMirrored, "the source is inactive, because the stream is read-only", "it continues when the stream accepts messages")
	case t.Set.Stream.Config.Sealed:
		return errcode.New(errcode.StreamSealed, "the source is inactive, because the stream is sealed", "remove the source")
	}
	return nil
}

// run runs the sources whenever this broker leads the stream. earlier may be nil.
func (s *stream) run(ctx context.Context, earlier *stream) {
	defer close(s.done)
	if earlier != nil {
		<-earlier.done
	}
	for failures := 1; ctx.Err() == nil; {
		t := s.topic.Current()
		if inactive(t) != nil {
			select {
			case <-t.Altered():
			case <-ctx.Done():
			}
			continue
		}
		p, err := t.Partition(0)
		if err != nil {
			_ = retries.Wait(ctx, failures) // the loop ends with ctx
			failures++
			continue
		}
		failures = 1
		s.runTerm(ctx, p)
	}
}

// runTerm returns when the leader has changed, or the sources have become inactive.
func (s *stream) runTerm(ctx context.Context, p *commitlog.Partition) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first := p.Leadership()
	if first.Leads {
		sources := s.newSources(p, first.Since)
		for _, one := range sources {
			tasks.Go(func() { one.run(ctx) })
		}
		s.term.Store(&sources)
		defer s.term.Store(nil)
	}
	for ctx.Err() == nil {
		now := p.Leadership()
		t := s.topic.Current()
		open, _ := t.Open(0)
		if now.Leads != first.Leads || now.Since != first.Since || inactive(t) != nil || open != nil && open != p {
			return
		}
		select {
		case <-now.Changed:
		case <-t.Altered():
		case <-ctx.Done():
		}
	}
}

func (s *stream) newSources(p *commitlog.Partition, epoch record.Epoch) (all []*source) {
	stored := setting.ParseSources(s.topic.Meta.Stream)
	for _, c := range stored.Config.All {
		all = append(all, &source{
			stream: s, config: c, key: c.Key(), to: p, epoch: epoch, isMigrated: slices.Contains(stored.Migrated, c.Key()),
		})
	}
	return all
}

// sources returns nil unless this broker runs them.
func (s *stream) sources() []*source {
	if all := s.term.Load(); all != nil {
		return *all
	}
	return nil
}

var errReplaced = errcode.New(errcode.StorageUnavailable, "the stream has changed", "the source continues by itself")

// current returns the newest version of the topic, unless its sources have changed or are inactive.
func (s *stream) current() (*broker.Topic, *errcode.Error) {
	t := s.topic.Current()
	if !bytes.Equal(t.Meta.Stream, s.topic.Meta.Stream) {
		return nil, errReplaced
	}
	return t, inactive(t)
}

// store changes a flow, unless it was replaced.
func (s *stream) store(ctx context.Context, c bridging.Change) error {
	s.mu.Lock()
	if s.pending == nil {
		s.pending = new(flowChanges)
	}
	own := s.pending
	own.all = append(own.all, c)
	s.mu.Unlock()

	s.storing.Lock()
	defer s.storing.Unlock()
	if !own.isStored {
		s.mu.Lock()
		s.pending = nil
		s.mu.Unlock()
		own.err = s.runner.broker.StoreSources(ctx, s.topic, own.all)
		own.isStored = true
	}
	return own.err
}
