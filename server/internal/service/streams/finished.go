package streams

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// This file removes the finished jobs of work queues and interest streams, also those after an open one.

// queues is the state of that work. It is safe for concurrent use.
type queues struct {
	mu      sync.Mutex
	swept   map[storage.Partition]*sweep
	waiting map[string][]func() // acknowledgements that wait for a sweep, by topic; a goroutine runs for each key
}

// sweep is the state of a partition at the last removal of its finished jobs. It does not change.
type sweep struct {
	readings    []coordinator.Reading
	end         record.Offset
	truncations uint64
}

// changedSince returns the offsets at which jobs may have finished since an earlier sweep, which may be nil. So a long
// backlog is searched only once.
func (s *sweep) changedSince(last *sweep) (all group.Ranges) {
	everything := group.Ranges{{To: s.end}}
	if last == nil || last.truncations != s.truncations {
		return everything
	}
	before := make(map[string]coordinator.Reading, len(last.readings))
	for _, r := range last.readings {
		before[r.Group] = r
	}
	all = all.Add(group.Range{From: last.end, To: s.end})
	for _, r := range s.readings {
		earlier, isKnown := before[r.Group] // a new group can have finished only the jobs in its Done
		if isKnown && !slices.Equal(earlier.Patterns, r.Patterns) {
			return everything
		}
		delete(before, r.Group)
		for _, done := range r.Done.Without(earlier.Done) {
			all = all.Add(done)
		}
	}
	if len(before) > 0 { // a job may have waited only for a deleted group
		return everything
	}
	return all
}

// removeMax is the number of offsets in one removal.
const removeMax = 1 << 16

// removeFinished removes the finished jobs. first is the offset of the first open one.
func (s *Service) removeFinished(ctx context.Context, j *jobs, first record.Offset) error {
	q, name := &s.queues, j.log.Name
	q.mu.Lock()
	last := q.swept[name]
	q.mu.Unlock()
	now := &sweep{j.groups.All, j.end, j.truncations}
	var batch []record.Offset
	prepared := false
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		if !prepared && j.groups.PrepareTrim(ctx, first) != nil {
			return errNotReady
		}
		err := j.log.RemoveFinished(ctx, batch)
		batch, prepared = nil, true
		return err
	}
	open, next := j.search(), record.Offset(-1)
	for _, r := range now.changedSince(last) {
		for off := j.removed.Next(max(r.From, j.start)); off < min(r.To, j.end); off = j.removed.Next(off + 1) {
			var err error
			if next < off {
				next, _, err = open.Next(ctx, off)
			}
			if err == nil && off < next {
				if batch = append(batch, off); len(batch) == removeMax {
					err = flush()
				}
			}
			if err != nil {
				return err
			}
		}
	}
	if err := flush(); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.swept[name] = now
	return nil
}

// openSwept works like open for a request about messages, which must not find finished jobs.
func (s *Service) openSwept(ctx context.Context, c *service.Client, action service.Action, stream string) (*broker.Topic, *Fault) {
	t, fault := s.open(c, action, stream)
	if fault == nil && t.Set.IsExact() && isQueue(t) {
		s.applyLimits(ctx, t)
	}
	return t, fault
}

// Acknowledged implements coordinator.Streams. If a queue refuses or replaces messages when it is full, the finished jobs
// are removed at once, and before the answer. Otherwise a client would find no room for its next message.
func (s *Service) Acknowledged(topic string, answer func()) {
	t := s.broker.Topics().Lookup([]byte(topic))
	if t == nil || !isQueue(t) || !t.Set.IsExact() || !limitsPublishes(t) {
		answer()
		return
	}
	q := &s.queues
	q.mu.Lock()
	defer q.mu.Unlock()
	all, runs := q.waiting[topic]
	if q.waiting[topic] = append(all, answer); runs {
		return
	}
	s.tasks.Go(func() {
		for all := q.take(topic); len(all) > 0; all = q.take(topic) {
			s.applyLimits(s.ctx, t) // the acknowledgements are stored, so a failure only delays the removal
			for _, answer := range all {
				answer()
			}
		}
	})
}

func limitsPublishes(t *broker.Topic) bool {
	c := &t.Set.Stream.Config
	return c.PerSubject > 0 || c.Discard == "new" && (c.MaxMsgs > 0 || t.Set.RetentionBytes >= 0)
}

// take returns the acknowledgements that wait. Without any, the goroutine of the topic must end.
func (q *queues) take(topic string) []func() {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.waiting[topic]
	if q.waiting[topic] = nil; len(all) == 0 {
		delete(q.waiting, topic)
	}
	return all
}

// forget drops the sweeps of the topics that do not exist any more.
func (q *queues) forget(b *broker.Broker) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.swept, func(p storage.Partition, _ *sweep) bool {
		t := b.Topics().Lookup([]byte(p.Topic))
		return t == nil || t.Meta.ID != p.TopicID
	})
}

// areOpen reports whether it is certain that no finished job matches a pattern. It visits only these jobs and their groups.
func (s *Service) areOpen(ctx context.Context, t *broker.Topic, patterns []string) bool {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	all, fault := present(ctx, t)
	return fault == nil && !slices.ContainsFunc(all, func(p extent) bool { return !s.areOpenIn(ctx, t, p, patterns) })
}

func (s *Service) areOpenIn(ctx context.Context, t *broker.Topic, p extent, patterns []string) bool {
	matching := s.index.Of(p.log).NewReader(patterns)
	var open search
	for from := p.start; from < p.end; {
		off, ok, err := matching.Next(ctx, from)
		if !ok || off >= p.end {
			return err == nil
		}
		if open.jobs == nil {
			j, err := s.openJobs(ctx, t, p, patterns...)
			if err != nil {
				return false
			}
			defer j.release()
			open = j.search()
		}
		if next, _, err := open.Next(ctx, off); err != nil || next != off {
			return false
		}
		from = off + 1
	}
	return true
}

// sweepPatience is how long a change of a queue's readers waits for coordinators that are starting.
const sweepPatience = 3 * time.Second

// sweepPatiently works like applyLimits, but retries while finished jobs could be delivered again.
func (s *Service) sweepPatiently(ctx context.Context, t *broker.Topic) (done bool) {
	deadline := time.Now().Add(sweepPatience)
	for !s.applyLimits(ctx, t) {
		if !s.mayRepeatJobs(t) || time.Now().After(deadline) {
			return false
		}
		if err := backoff.Sleep(ctx, coordinator.LeaderCheck); err != nil {
			return false
		}
	}
	return true
}

// mayRepeatJobs reports whether a work queue may still have jobs that only the progress of its consumers marks as finished.
func (s *Service) mayRepeatJobs(t *broker.Topic) bool {
	if t.Set.Stream.Config.Retention != retentionWork || s.broker.Peers().RetentionPaused() || !s.groups.Reads(t) {
		return false
	}
	for id := range partition.ID(t.Meta.Partitions) {
		log, _ := t.Open(id)
		if log == nil {
			return true
		}
		hasJobs := func(r group.Range) bool { return log.Removed().Live(max(r.From, log.Log().LogStart()), r.To) > 0 }
		readings, certain := s.groups.Readings(t, log)
		if !certain || slices.ContainsFunc(readings, func(r coordinator.Reading) bool { return slices.ContainsFunc(r.Done, hasJobs) }) {
			return true
		}
	}
	return false
}
