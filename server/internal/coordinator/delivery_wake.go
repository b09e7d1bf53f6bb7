package coordinator

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// A sender watches its logs, so each publish wakes it. A consumer whose filter rarely matches shares a subjectWatch with
// the others instead, which wakes it only for its own subjects. It passes over the other records at its next check.

// missesMax is the number of reads in a row without a selected record, after which a consumer uses the subjectWatch.
// That delays a delivery by one more goroutine.
const missesMax = 3

// logWatch is how a running sender watches one log.
type logWatch struct {
	misses int
	filter string // with which it uses the subjectWatch; empty: it watches the log itself
	stop   func() // nil: it does not watch
}

// watchLocked makes new records of an open partition wake the goroutine. The caller looks for earlier ones afterwards.
func (s *sender) watchLocked(p *sharedPartition) {
	filter := ""
	if s.api.name != "" && p.watch.misses >= missesMax && p.records.Open() == 0 { // a removal of open records must wake it
		filter = s.filter.Text
	}
	if p.watch.stop != nil && p.watch.filter == filter {
		return
	}
	if p.watch.stop != nil {
		defer p.watch.stop() // last, because a broker stops following a remote log without watchers
	}
	p.watch.filter = filter
	log := p.log
	if filter != "" {
		p.watch.stop = s.group.env.watchSubjects(log, &subjectWaiter{s.filter.Patterns, s.signal})
		return
	}
	log.Watch(s.wake)
	p.watch.stop = func() { log.Unwatch(s.wake) }
}

// end ends the watch, if there is one.
func (w *logWatch) end() {
	if w.stop != nil {
		w.stop()
	}
	*w = logWatch{}
}

// subjectWaiter waits for records whose subjects match a pattern. It does not change.
type subjectWaiter struct {
	patterns []string
	wake     func() // must not block
}

// subjectWatches has a subjectWatch for each log with waiters.
type subjectWatches struct {
	mu    sync.Mutex
	byLog map[*commitlog.Partition]*subjectWatch
}

// subjectWatch reads the subjects of a log's new records once for all waiters.
type subjectWatch struct {
	stop    func()
	waiters patterntree.Tree[*subjectWaiter] // guarded by subjectWatches.mu
}

// watchSubjects wakes a waiter for each later record that it selects, and perhaps for others, until stop is called.
func (env *environment) watchSubjects(log *commitlog.Partition, waiter *subjectWaiter) (stop func()) {
	all := &env.watches
	all.mu.Lock()
	defer all.mu.Unlock()
	w := all.byLog[log]
	if w == nil {
		w = env.startSubjectWatch(log)
		put(&all.byLog, log, w)
	}
	for _, pattern := range waiter.patterns {
		w.waiters.Add(pattern, waiter)
	}
	return func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		for _, pattern := range waiter.patterns {
			w.waiters.Remove(pattern, waiter)
		}
		if w.waiters.IsEmpty() {
			w.stop()
			delete(all.byLog, log)
		}
	}
}

func (env *environment) startSubjectWatch(log *commitlog.Partition) *subjectWatch {
	ctx, cancel := context.WithCancel(env.ctx)
	changed := make(chan struct{}, 1)
	log.Watch(changed)
	w := &subjectWatch{stop: func() {
		cancel()
		log.Unwatch(changed)
	}}
	truncations := log.Truncations()
	from := log.ReadBound()
	env.tasks.Go(func() {
		for {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
			subjects, next, ok := env.subjects.Of(log).Recent(ctx, from)
			wasTruncated := truncations != log.Truncations()
			if !ok || wasTruncated {
				subjects = []string{">"} // the new subjects are unknown, so wake all waiters
				truncations = log.Truncations()
				next = log.ReadBound()
			}
			from = next
			for waiter := range env.watches.selecting(w, subjects) {
				waiter.wake()
			}
		}
	})
	return w
}

func (all *subjectWatches) selecting(w *subjectWatch, subjects []string) map[*subjectWaiter]bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	found := make(map[*subjectWaiter]bool)
	for _, subject := range subjects {
		w.waiters.Collect(subject, found)
	}
	return found
}
