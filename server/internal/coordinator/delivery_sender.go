package coordinator

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// sender sends records to the queue subscriptions of a group: each record to any of them, or with share=partitions to
// the owner of its partition. While there are subscriptions, one goroutine reads the log and sends the records, see
// delivery_rounds.go. It alone uses the cursors; everything else is guarded by the group's lock.
type sender struct {
	group     *groupCore
	positions *positionSet
	topics    *topicSet
	native    *nativeMembers

	members   group.Consumers
	consumers map[group.Consumer]*Consumer // also those that have left and have records in their output
	lastID    group.Consumer
	checkAt   time.Time // when members are checked

	wake    chan struct{} // one element: the goroutine has something to do
	running bool

	parts    partitionTable
	filter   groupreader.Filter
	deferred []Ack                     // see deferLocked
	delays   map[entry.LogID]time.Time // with share=partitions: ends of the pauses after -NAK, also for later owners

	api     apiConsumer
	shares  shareSessions
	letters deadLetters
	saving  saving
	replies replies
	counts  counts
}

// saving is the state of storing the progress, see delivery_progress.go.
type saving struct {
	failed   atomic.Bool            // changes were not stored
	due      time.Time              // when changes are stored; zero: there are none
	waiting  []func(*errcode.Error) // for the next changes to be stored
	ahead    storingAhead
	sequence uint64 // value of replies.delivered in the newest entry
	isAtRest bool   // the goroutine makes no checks, so a change must wake it
}

// replies is what deliveries and their reply subjects are made of, see subjectLocked.
type replies struct {
	out       Delivery          // that is being sent
	streams   map[string]string // names of topics by their names in reply subjects
	subjects  jetstream.SubjectWriter
	delivered uint64 // deliveries in this term, or for a JetStream consumer since its creation or reset
	run       int64  // random, see delivery_runs.go
}

// counts are what GROUP INFO and CONSUMER.INFO report.
type counts struct {
	lost      int64 // upper bound of the records that members did not receive
	givenUp   int64 // records that have failed too often
	givenUpAt int64 // when the last one was given up, in milliseconds since the epoch; 0: unknown
	staleAcks int64 // acknowledgements without effect

	deliveredAt, ackedAt time.Time // of the newest delivery and acknowledgement in this term; zero: there was none
}

func newSender(core *groupCore, positions *positionSet, topics *topicSet, native *nativeMembers) *sender {
	s := &sender{
		group:     core,
		positions: positions,
		topics:    topics,
		native:    native,
		consumers: make(map[group.Consumer]*Consumer),
		wake:      make(chan struct{}, 1),
		delays:    make(map[entry.LogID]time.Time),
		parts:     partitionTable{byName: make(map[group.Partition]*sharedPartition)},
		api:       newAPIConsumer(&core.meta),
		replies:   replies{streams: make(map[string]string), run: newRun()},
	}
	s.letters = deadLetters{group: core, parts: &s.parts, progress: s, box: semaphore.NewWeighted(1)}
	s.shares.sender = s
	s.setMembers()
	return s
}

func (s *sender) setMembers() {
	set := &s.group.set.Records
	s.members.InFlightMax = set.InFlightMax
	s.members.Turns = !set.Explicit
	s.members.Short = set.KeyOrder
	topic, _, _ := strings.Cut(s.group.meta.Name, ":")
	t := s.group.env.topics.lookup(topic)
	if f := groupreader.NewFilter(set, s.api.ends, s.api.name != "" && t != nil && t.Set.UsesCompaction, s.group.env.subjects); s.filter.Text != f.Text {
		s.filter = f
	}
}

// alterLocked applies changed settings. ack and order change only without members.
func (s *sender) alterLocked(before group.Rules) {
	filter := s.filter.Text
	s.setMembers()
	s.filter.IsChanged = s.filter.IsChanged || s.filter.Text != filter
	api := newAPIConsumer(&s.group.meta)
	s.api.pauseEnd = api.pauseEnd
	s.api.isPaused = api.isPaused
	set := s.group.set.Records
	for _, session := range s.shares.byID {
		session.fetch.endLocked() // the group may not admit share consumers any more
	}
	for _, p := range s.parts.list {
		if set.Explicit == before.Explicit && set.KeyOrder == before.KeyOrder {
			p.records.SetRules(s.group.set.Rules())
			continue
		}
		retries := p.takeRetriesLocked()
		if !set.Explicit {
			retries = nil
		}
		s.renewLocked(p, p.records.Position(), p.records.DoneAbove(), retries)
	}
	s.signal()
}

// signal wakes the goroutine.
func (s *sender) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// startLocked starts the goroutine unless it runs.
func (s *sender) startLocked() {
	if s.running || s.group.env.ctx.Err() != nil {
		return
	}
	s.running = true
	for _, p := range s.parts.list {
		if p.log != nil {
			s.watchLocked(p)
		}
	}
	s.group.env.tasks.Go(s.run)
}

// tickLocked wakes the goroutine unless it is at rest, and starts it if it has work without members.
func (s *sender) tickLocked() {
	s.followPauseLocked()
	if !s.saving.isAtRest {
		s.signal()
	}
	if s.api.name != "" || s.saving.failed.Load() {
		s.startLocked() // see updateAloneLocked and scheduleRetry
	}
}

const (
	// roundRecords is how many records of one partition are sent before the next partition has its turn.
	roundRecords = 256
	// roundRecordsInRun replaces roundRecords while a share session's fetch is being filled.
	roundRecordsInRun = 2000
	// saveDelay is how long progress is gathered before it is stored. After a crash so much is delivered again.
	saveDelay = 10 * time.Millisecond
	// saveRetry is the pause after progress could not be stored, for example while the disk is full.
	saveRetry = time.Second
	// checkEvery is how often members are checked for signs of life, unless the sender is at rest.
	checkEvery = time.Second
	// offlineRetry is the pause before an unreadable partition is tried again.
	offlineRetry = time.Second
)

// run delivers records until the group has no members, or the term has ended.
func (s *sender) run() {
	ctx := tier.WithPatience(s.group.env.ctx, tier.TurnTime)
	var turns tier.Turns
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		work, next := s.plan()
		if next.IsZero() {
			return
		}
		for _, p := range work {
			s.deliver(ctx, p, &turns)
		}
		if len(work) > 0 {
			continue
		}
		timer.Reset(time.Until(next))
		s.await(ctx, timer)
	}
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	s.stopLocked()
}

// await returns when plan must be called again.
func (s *sender) await(ctx context.Context, timer *time.Timer) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
		case <-timer.C:
			if s.saveAtRest() {
				timer.Reset(restTime)
				continue
			}
		}
		return
	}
}

// saveAtRest stores the progress of a sender at rest, and reports whether there was any. plan would also pass the newest
// records of other subjects, and so always have more progress to store.
func (s *sender) saveAtRest() bool {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	isDue := s.saving.isAtRest && !s.saving.due.IsZero()
	if isDue {
		s.saveLocked(nil)
	}
	return isDue
}

// plan runs the due work and returns the partitions that have something to deliver, and the time at which it must be
// called again at the latest. The zero time ends the goroutine.
func (s *sender) plan() (work []*sharedPartition, next time.Time) {
	g := s.group
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	s.saving.isAtRest = false
	s.parts.releaseReplaced()
	s.shares.endRoundLocked()
	for _, m := range s.consumers {
		if m.waiter != nil {
			m.waiter.Begin()
		}
		ready := m.ready.Swap(false)
		if ready {
			s.members.Block(m.id, m.silent)
		}
		if ready || m.accepted.Load() > 0 {
			s.collectLocked(m, now)
		}
		s.blockUnaskedLocked(m)
	}
	s.storeAheadLocked()
	s.updateAloneLocked(now)
	if s.saving.failed.Swap(false) {
		s.saving.due = now.Add(saveRetry)
		s.letters.unsaved = true
		for _, p := range s.parts.list {
			p.changed = true
			p.incomplete = true
		}
	}
	if len(s.consumers) == 0 {
		for _, p := range s.parts.list {
			s.withdrawLocked(p, now)
		}
	}
	lingers := len(s.consumers) == 0 && s.lingersLocked(now)
	isLastChance := len(s.consumers) == 0 && !lingers
	if !s.saving.due.IsZero() && (!now.Before(s.saving.due) || isLastChance) {
		s.saveLocked(nil)
	}
	if lingers {
		return nil, cmp.Or(s.saving.due, now.Add(checkEvery))
	}
	if len(s.consumers) == 0 || g.deleted {
		s.stopLocked()
		return nil, time.Time{}
	}
	if !now.Before(s.checkAt) {
		s.checkLocked(now)
		s.retryRestoredLocked()
	}
	earlier := func(t time.Time) { next = earliest(next, t) }
	earlier(s.group.dispatch.releaseLocked(s, now))
	earlier(s.updateLocked(now))
	s.members.Isolating = slices.ContainsFunc(s.parts.list, func(p *sharedPartition) bool {
		return p.records.HasSuspects() && p.log != nil && !now.Before(p.pausedUntil)
	})
	work, wake, isQuiet := s.findWorkLocked(now)
	earlier(wake)
	earlier(s.saving.due)
	s.saving.isAtRest = isQuiet && s.mayRestLocked()
	if s.saving.isAtRest {
		earlier(now.Add(restTime))
	} else {
		earlier(s.checkAt)
	}
	return work, next
}

// findWorkLocked returns the partitions that have something to deliver, and when that may change without an event, or zero.
// isQuiet means that only an event or the deadline of an open record can make a record due.
func (s *sender) findWorkLocked(now time.Time) (work []*sharedPartition, next time.Time, isQuiet bool) {
	g := s.group
	earlier := func(t time.Time) { next = earliest(next, t) }
	isStored := s.positions.isStartStoredLocked() && !s.saving.ahead.isInFlight // the start is stored before the first delivery
	ready := isStored && !g.isFrozenLocked() && !g.env.isSuspended()
	idle := ready
	isQuiet = ready
	var unclaimed []*sharedPartition
	room := !g.dispatch.isFullLocked(s)
	awaitsRoom := s.awaitsRoomLocked()
	for _, p := range s.parts.list {
		if p.log == nil {
			isQuiet = false
			continue
		}
		s.watchLocked(p)
		_, _, ok := s.nextLocked(p)
		isQuiet = isQuiet && !ok && s.isCheckedLocked(p) && !p.needsChecksLocked(awaitsRoom)
		ok = ok && !s.topics.skipsKeptLocked(p.name.Topic) // the group keeps its progress there, for a promotion of the copy
		idle = idle && !ok
		canSend := ok && ready && room && s.ownerHasRoomLocked(p)
		if canSend {
			switch {
			case now.Before(s.api.pauseEnd):
				earlier(s.api.pauseEnd)
			case now.Before(p.pausedUntil):
				earlier(p.pausedUntil)
			case !s.shares.isAwaitedLocked(p):
				unclaimed = append(unclaimed, p)
			default:
				work = append(work, p)
				continue
			}
		}
		if !s.saving.ahead.isInFlight {
			s.withdrawLocked(p, now)
		}
	}
	earlier(s.shares.beginRoundLocked(now, work, unclaimed))
	if idle {
		for _, m := range s.consumers {
			if m.waiter != nil {
				m.waiter.Idle()
			}
		}
	}
	return work, next, isQuiet
}

// earliest returns the earlier of two times, of which a zero time stands for never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// updateLocked handles timeouts and deleted records in all partitions. It returns the time of the next call.
func (s *sender) updateLocked(now time.Time) (next time.Time) {
	if s.group.isFrozenLocked() || s.group.env.isSuspended() {
		return time.Time{}
	}
	for _, p := range s.parts.list {
		if p.log == nil {
			continue
		}
		if p.log.Truncations() != p.truncations { // first, so that no new record is given up in place of a lost one
			s.truncateLocked(p)
		}
		s.trimLocked(p)
		p.ageCacheLocked(now)
		if s.isCheckedLocked(p) {
			p.records.Tick(now)
			s.giveUpLocked(p, now)
			next = earliest(next, p.records.Deadline())
		}
		if p.cache.Len() > 0 {
			next = earliest(next, p.cache.movedAt.Add(cacheTime))
		}
		if p.records.Changed() {
			s.changedLocked(p, now)
		}
		next = earliest(next, s.saving.due)
	}
	return next
}

// checkLocked adapts the windows of members, and excludes those that show no sign of life, until they do.
func (s *sender) checkLocked(now time.Time) {
	s.checkAt = now.Add(checkEvery)
	s.members.Tick(now)
	s.shares.checkLocked(now)
	for _, m := range s.consumers {
		if silent := m.receiver.Silent(now); silent != m.silent {
			m.silent = silent
			s.members.Block(m.id, silent)
			s.group.dispatch.followSilenceLocked(s, m)
		}
	}
}

// stopLocked releases what the goroutine has used.
func (s *sender) stopLocked() {
	s.running = false
	s.parts.releaseReplaced()
	for _, p := range s.parts.list {
		p.watch.end()
		if p.fresh.Loaded && p.fresh.Allowed {
			p.records.Return(p.fresh.Offset)
		}
		p.fresh.Release()
		p.again.Release()
		p.cache.Clear()
	}
}

// retireLocked drops all subscriptions after the term.
func (s *sender) retireLocked() {
	for _, m := range s.consumers {
		m.left = true
		m.finished.Store(true)
	}
	clear(s.consumers)
	clear(s.shares.byID)
}
