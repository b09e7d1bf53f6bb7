package coordinator

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// A sender watches its logs, so each publish wakes it. A consumer whose filter rarely matches shares a subjectWatch with
// the others instead, which wakes it only for its own subjects.
//
// A sender checks its members and partitions every second, unless it is at rest: no record is due, and its members
// and partitions need no checks. Then only the following events concern it, and each of them wakes it.
//
//	a new record, a truncation or a new leader      the watch of the log, or the subjectWatch
//	a request, a subscriber, or a lifted refusal    Consumer.Progress
//	a member joins or leaves, or a deletion         Consumer.Start, leaveLocked, Consumer.Fence
//	a partition gets another owner                  Consumer.Assign, Consumer.Revoke
//	other settings, a pause, or a new partition     alterLocked, openTopicsLocked
//	a seek or a redrive                             moveLocked, Consumer.Assign, or the redrive itself
//	the end of an ack wait, a delay or cacheTime    the timer, see updateLocked
//	a report about a record, or its removal         applyAllLocked, the watch of the log
//	a transaction reserves or releases records      stageAcksLocked, ackReservedLocked, releaseReservedLocked
//	progress to store, or a failure to store it     changedLocked, storeLocked
//
// A fence, a suspension and an unreadable log matter only when a record is due, which ends the rest. The position passes the
// records of other subjects when it is needed (passUnselectedLocked), and after passTime if it is stored.

const (
	// restTime is how long a sender stays at rest without an event.
	restTime = 30 * time.Second
	// passTime is how long a stored position may stay before new records of other subjects. A later term cannot know the
	// subjects of deleted records, so it would count these records as skipped.
	passTime = time.Second
)

// A subjectWatch delays a delivery by one more goroutine, so a consumer watches the log itself while most records match.
const (
	// scoreDirect is the logWatch.score from which a consumer watches the log itself.
	scoreDirect = 2
	// scoreMax makes such a consumer return to the subjectWatch after three misses in a row.
	scoreMax = scoreDirect + 2
	// missGap is the number of passed records before a selected record, from which that read counts as a miss.
	missGap = 3
)

// logWatch is how a running sender watches one log.
type logWatch struct {
	score  int            // recent reads with a selected record, minus the misses
	filter string         // with which it uses the subjectWatch; empty: it watches the log itself
	waiter *subjectWaiter // nil without a filter
	stop   func()         // nil: it does not watch
}

// noteRead counts a read, or a pass over records without reading them.
func (w *logWatch) noteRead(isHit bool) {
	if isHit {
		w.score = min(w.score+1, scoreMax)
	} else {
		w.score = max(w.score-1, 0)
	}
}

// watchLocked makes new records of an open partition wake the goroutine. The caller looks for earlier ones afterwards.
func (s *sender) watchLocked(p *sharedPartition) {
	filter := ""
	if s.api.name != "" && p.watch.score < scoreDirect && p.records.Open() == 0 { // a removal of open records must wake it
		filter = s.filter.Text
	}
	if p.watch.stop != nil && p.watch.filter == filter {
		return
	}
	if p.watch.stop != nil {
		defer p.watch.stop() // last, because a broker stops following a remote log without watchers
	}
	p.watch.filter = filter
	p.watch.waiter = nil
	log := p.log
	if filter != "" {
		p.watch.waiter = &subjectWaiter{patterns: s.filter.Patterns, wake: s.signal, isStored: !s.group.meta.Volatile}
		p.watch.stop = s.group.env.watchSubjects(log, p.watch.waiter)
		return
	}
	log.Watch(s.wake)
	p.watch.stop = func() { log.Unwatch(s.wake) }
	if p.records.Open() > 0 && s.isFullLocked() { // a trim since updateLocked has not woken the goroutine
		s.signal()
	}
}

// end ends the watch, if there is one.
func (w *logWatch) end() {
	if w.stop != nil {
		w.stop()
	}
	*w = logWatch{}
}

// mayRestLocked reports whether a sender without work can rest. With open records, it first stores its progress, because each
// acknowledgement would wake it until then, and saveAtRest would drop their deadline.
func (s *sender) mayRestLocked() bool {
	for _, m := range s.consumers {
		if m.needsChecks() {
			return false
		}
	}
	return s.members.IsSettled() && (s.saving.due.IsZero() || s.openRecordsLocked() == 0)
}

// needsChecks reports whether a member keeps its sender from resting. A share session always does, because no event reports
// that its broker has lost a partition. The group's lock must be held.
func (m *Consumer) needsChecks() bool {
	if m.isShareSession || m.revoked != 0 {
		return true
	}
	return m.waiter == nil && (m.silent || m.left || m.receiver.Unconfirmed() > 0)
}

// needsChecksLocked reports whether a partition without a due record keeps its sender from resting. It does if open records, also
// of other partitions, hold its new records up, unless awaitsRoomLocked is true. Whether a member can get a suspect depends on
// the time.
func (p *sharedPartition) needsChecksLocked(awaitsRoom bool) bool {
	isHeldUp := p.records.Next() < p.log.ReadBound() && !awaitsRoom
	return isHeldUp || p.records.HasWaitingKeys() || p.records.HasSuspects()
}

// awaitsRoomLocked reports whether a consumer is at max_ack_pending, and the end of each open record will wake it. A trim at
// another broker or in the S3 bucket may wake no reader.
func (s *sender) awaitsRoomLocked() bool {
	mayMissTrim := func(p *sharedPartition) bool {
		return p.records.Open() > 0 && (p.log == nil || p.log.IsRemote() || p.log.IsTiered())
	}
	return s.isFullLocked() && !slices.ContainsFunc(s.parts.list, mayMissTrim)
}

// passUnselectedLocked moves the position over the records for which the subjectWatch has not woken the sender. It does so only
// if the goroutine would read them now, because a later filter may select them.
func (s *sender) passUnselectedLocked(p *sharedPartition) {
	if p.watch.waiter == nil || p.watch.filter != s.filter.Text || !s.followsLocked(p.name) {
		return
	}
	for _, r := range s.group.env.watches.takeUnselected(p.watch.waiter, p.truncations) {
		next := p.records.Next()
		end := min(r.To, p.log.ReadBound())
		if r.From <= next && next < end && s.isAskedLocked() {
			p.records.Pass(end, false)
			p.watch.noteRead(false)
			s.changedLocked(p, time.Now())
		}
	}
}

// isAskedLocked reports whether a client waits for a record, and would get it now.
func (s *sender) isAskedLocked() bool {
	if !s.positions.isStartStoredLocked() || time.Now().Before(s.api.pauseEnd) || s.group.isFrozenLocked() {
		return false
	}
	for _, m := range s.consumers {
		if m.started && !m.left && (m.waiter == nil || m.waiter.Wants()) {
			return true
		}
	}
	return false
}

// subjectWaiter waits for records whose subjects match a pattern.
type subjectWaiter struct {
	patterns []string // immutable
	wake     func()   // immutable; must not block
	isStored bool     // immutable; the waiter is also woken within passTime after other records

	// Guarded by subjectWatches.mu.
	watch   *subjectWatch
	from    record.Offset // the watch has found no record for the waiter from here on
	earlier group.Range   // offsets without such a record before the waiter was woken; empty after takeUnselected
}

// unselectedLocked returns the newest offsets at which the watch has found no record for the waiter.
func (waiter *subjectWaiter) unselectedLocked() group.Range {
	return group.Range{From: max(waiter.from, waiter.watch.seen.From), To: waiter.watch.seen.To}
}

// subjectWatches has a subjectWatch for each log with waiters.
type subjectWatches struct {
	mu    sync.Mutex
	byLog map[*commitlog.Partition]*subjectWatch
}

// subjectWatch reads the subjects of a log's new records once for all waiters.
type subjectWatch struct {
	stop func()

	// Guarded by subjectWatches.mu. Only the watch's goroutine changes logScan.
	waiters patterntree.Tree[*subjectWaiter]
	stored  map[*subjectWaiter]bool // the waiters with isStored
	logScan
}

// logScan is how far a subjectWatch has read its log.
type logScan struct {
	seen        group.Range // offsets whose subjects were all compared with the waiters
	truncations uint64      // the log's number of truncations when these offsets were read
}

// scanFromEnd returns a scan that begins after the records that a log has now.
func scanFromEnd(log *commitlog.Partition) logScan {
	truncations := log.Truncations() // first, so that a later truncation is noticed
	end := log.ReadBound()
	return logScan{group.Range{From: end, To: end}, truncations}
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
	waiter.watch = w
	waiter.from = w.seen.To
	for _, pattern := range waiter.patterns {
		w.waiters.Add(pattern, waiter)
	}
	if waiter.isStored {
		put(&w.stored, waiter, true)
	}
	return func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		for _, pattern := range waiter.patterns {
			w.waiters.Remove(pattern, waiter)
		}
		delete(w.stored, waiter)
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
	scan := scanFromEnd(log)
	w := &subjectWatch{logScan: scan, stop: func() {
		cancel()
		log.Unwatch(changed)
	}}
	env.tasks.Go(func() { env.runSubjectWatch(ctx, w, log, changed) })
	return w
}

func (env *environment) runSubjectWatch(ctx context.Context, w *subjectWatch, log *commitlog.Partition, changed <-chan struct{}) {
	var pass <-chan time.Time // nil: the log has not changed since the stored positions were moved
	for {
		select {
		case <-changed:
			subjects, next := env.scanSubjects(ctx, log, w.logScan)
			for waiter := range env.watches.advance(w, next, subjects) {
				waiter.wake()
			}
			if pass == nil {
				pass = time.After(passTime)
			}
		case <-pass:
			pass = nil
			env.watches.wakeStored(w)
		case <-ctx.Done():
			return
		}
	}
}

// scanSubjects continues a scan, and returns the subjects of the new records. It returns ">" if some of them are unknown.
func (env *environment) scanSubjects(ctx context.Context, log *commitlog.Partition, scan logScan) ([]string, logScan) {
	subjects, next, ok := env.subjects.Of(log).Recent(ctx, scan.seen.To)
	isTrimmed := scan.seen.To < log.Log().LogStart() // records may have been deleted before they were indexed
	if !ok || isTrimmed || scan.truncations != log.Truncations() {
		return []string{">"}, scanFromEnd(log)
	}
	scan.seen.To = next
	return subjects, scan
}

// wakeStored wakes the waiters that must store their positions after the records of other subjects.
func (all *subjectWatches) wakeStored(w *subjectWatch) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for waiter := range w.stored {
		if waiter.from < w.seen.To {
			waiter.wake()
		}
	}
}

// advance moves a watch over records with these subjects, and returns the waiters that select one of them.
func (all *subjectWatches) advance(w *subjectWatch, to logScan, subjects []string) map[*subjectWaiter]bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	found := make(map[*subjectWaiter]bool)
	for _, subject := range subjects {
		w.waiters.Collect(subject, found)
	}
	for waiter := range found {
		switch {
		case to.truncations != w.truncations:
			waiter.earlier = group.Range{}
		case waiter.earlier.From >= waiter.earlier.To:
			waiter.earlier = waiter.unselectedLocked()
		}
		waiter.from = to.seen.To
	}
	w.logScan = to
	return found
}

// takeUnselected returns ascending ranges without a record for a waiter, in a log with this number of truncations.
func (all *subjectWatches) takeUnselected(waiter *subjectWaiter, truncations uint64) (ranges [2]group.Range) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if waiter.watch.truncations == truncations {
		ranges = [2]group.Range{waiter.earlier, waiter.unselectedLocked()}
	}
	waiter.earlier = group.Range{}
	return ranges
}
