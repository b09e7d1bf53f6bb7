package coordinator

import (
	"context"
	"errors"
	"hash/maphash"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// nextLocked returns the offset that is read next, and where from.
func (p *sharedPartition) nextLocked() (from *groupreader.Reader, at record.Offset, ok bool) {
	if off, ok := p.records.Again(); ok {
		return &p.again, off, true
	}
	if p.fresh.Loaded {
		return &p.fresh, p.fresh.Offset, true
	}
	at = p.records.Next()
	return &p.fresh, at, p.log.ReadBound() > at && !p.isFullLocked()
}

// deliver sends records of one partition while members have room, up to a limit.
func (s *sender) deliver(ctx context.Context, p *sharedPartition, turns *tier.Turns) {
	g := s.group
	g.mu.Lock()
	defer g.mu.Unlock()
	defer p.pauseSourcesLocked(nil)
	p.releaseTrimmedLocked()
	isTiered := p.log != nil && p.log.IsTiered()
	if isTiered {
		ctx = turns.Context(ctx)
	}
	defer s.unlockToDrainLocked(ctx, p)
	begin := time.Now()
	now := begin
	for n := 0; n < roundRecords || n < roundRecordsInRun && s.members.IsInRun(p.name); n++ {
		from, at, ok := s.nextLocked(p)
		if !ok || p.removed || ctx.Err() != nil {
			return
		}
		if !from.Loaded || from.Offset != at || from.HasWaited {
			if from == &p.fresh || p.cachedLocked(at) == nil {
				p.pauseSourcesLocked(from)
			}
			wasRead := from == &p.fresh && from.Loaded
			err := s.unlockToReadLocked(ctx, p, from, at)
			if isTiered { // downloads must not count against the ack wait
				now = time.Now()
			}
			from.Loaded = from.Loaded && (from == &p.fresh || from.Offset == at) // otherwise the record has left the log
			if !from.Loaded {
				s.unlockToSkipDamageLocked(ctx, from, err)
			}
			switch {
			case p.removed || ctx.Err() != nil:
				return
			case wasRead && from.Loaded: // sendLocked applies a new filter to it
			case s.positions.storing > 0, from == &p.fresh && from.Filter != s.filter.Text: // it may have passed records that a new filter selects
				from.Loaded = false
				return
			case from.Loaded:
				p.watch.noteRead(from.Offset-at < missGap)
			case errors.Is(err, tier.ErrPending):
				turns.Note(err)
				p.extendPauseLocked(time.Now().Add(tier.TurnTime))
				return
			case s.passLocked(p, from, at, err):
				continue
			default:
				p.extendPauseLocked(now.Add(offlineRetry))
				return
			}
		}
		isPaused := begin.Before(s.api.pauseEnd) || begin.Before(p.pausedUntil) || g.env.isSuspended() // the group was unlocked
		if isPaused || p.isOvertakingLocked(from) || !s.sendLocked(p, from, now) {
			from.HasWaited = from.Loaded
			return
		}
	}
}

// isOvertakingLocked reports whether another record has become due for a redelivery while a source was reading.
func (p *sharedPartition) isOvertakingLocked(from *groupreader.Reader) bool {
	off, isDue := p.records.Again()
	return isDue && off != from.Offset
}

// extendPauseLocked keeps a longer pause, which a -NAK may have begun during a read.
func (p *sharedPartition) extendPauseLocked(until time.Time) {
	if until.After(p.pausedUntil) {
		p.pausedUntil = until
	}
}

// pauseSourcesLocked releases the sources for which the budget has no room while they are not in use.
func (p *sharedPartition) pauseSourcesLocked(inUse *groupreader.Reader) {
	if inUse != &p.again && !p.again.Cursor.Pause() {
		p.again.Release()
	}
	if inUse != &p.fresh && !p.fresh.Cursor.Pause() {
		p.releaseFreshLocked()
	}
}

// releaseTrimmedLocked releases the sources that may have buffered records below the start of the log. Their next read
// moves the group to that start.
func (p *sharedPartition) releaseTrimmedLocked() {
	hasNoCursor := p.again.Cursor.Partition() != p.log // its record is from the cache or from a dead letter
	if p.again.IsTrimmed(p.log) || hasNoCursor && p.again.Loaded && p.copyLocked(p.again.Offset) == nil {
		p.again.Release()
	}
	if p.fresh.IsTrimmed(p.log) {
		p.releaseFreshLocked()
	}
}

// releaseFreshLocked releases the source of new records. A record that it has not sent is read again.
func (p *sharedPartition) releaseFreshLocked() {
	if p.fresh.Loaded && p.fresh.Allowed && !p.removed {
		p.records.Return(p.fresh.Offset)
	}
	p.fresh.Release()
}

// unlockToReadLocked reads the record at an offset, and counts the pending records. It unlocks the group for that, unless
// the record is in memory. A new record that is loaded already is not read again.
func (s *sender) unlockToReadLocked(ctx context.Context, p *sharedPartition, from *groupreader.Reader, at record.Offset) error {
	from.HasWaited = false
	if from == &p.fresh {
		var err error
		if from.Loaded {
			err = s.unlockToRecountLocked(ctx, p)
		} else {
			err = s.unlockToReadLogLocked(ctx, p, from, at, s.filter)
		}
		if err != nil || !from.Loaded || from.Offset >= p.records.DeliveredBefore() {
			return err
		}
		return s.unlockToCountLocked(ctx, p, from)
	}
	if c := p.copyLocked(at); c != nil {
		s.group.mu.Unlock()
		defer s.group.mu.Lock()
		return from.ReadCopy(ctx, s.group.env.broker, s.group.meta.Name, at, c)
	}
	if err := s.unlockToRereadLocked(ctx, p, at); err != nil { // whatever the filter selects now
		return err
	}
	return s.unlockToCountLocked(ctx, p, from)
}

// unlockToRecountLocked counts the records after the new record that has waited for a member.
func (s *sender) unlockToRecountLocked(ctx context.Context, p *sharedPartition) (err error) {
	f := s.filter
	s.group.mu.Unlock()
	defer s.group.mu.Lock()
	if p.fresh.Filter == f.Text {
		return p.fresh.Count(ctx, p.log)
	}
	p.fresh.Pending, err = f.Count(ctx, p.log, p.fresh.Offset+1)
	return err
}

// unlockToReadLogLocked is Source.Read. It unlocks the group, unless the record is in the cursor's buffer.
func (s *sender) unlockToReadLogLocked(ctx context.Context, p *sharedPartition, from *groupreader.Reader, at record.Offset, f groupreader.Filter) error {
	if from.ReadBuffered(p.log, at, f) {
		return nil
	}
	s.group.mu.Unlock()
	defer s.group.mu.Lock()
	return from.Read(ctx, p.log, at, f)
}

// unlockToCountLocked counts the new records that the group's filter selects as pending, if the group has a filter.
func (s *sender) unlockToCountLocked(ctx context.Context, p *sharedPartition, from *groupreader.Reader) (err error) {
	f := s.filter
	if f.Text == "" {
		return nil
	}
	next := p.records.NextNew()
	selected := p.fresh.Selected
	s.group.mu.Unlock()
	defer s.group.mu.Lock()
	if p.fresh.Filter != f.Text {
		selected = f.Reader(p.log, next)
	}
	from.Pending, err = groupreader.CountSelected(ctx, p.log, selected, next)
	return err
}

// unlockToSkipDamageLocked moves the cursor past the damaged records that err reports, if any. It unlocks the group for that,
// because it reads the log.
func (s *sender) unlockToSkipDamageLocked(ctx context.Context, from *groupreader.Reader, err error) {
	if _, isDamage := errors.AsType[*logio.CorruptError](err); !isDamage {
		return
	}
	s.group.mu.Unlock()
	defer s.group.mu.Lock()
	from.Cursor.Skip(ctx)
}

// passLocked goes on after no record could be read at an offset. It returns false if it must be tried again later.
func (s *sender) passLocked(p *sharedPartition, from *groupreader.Reader, at record.Offset, err error) bool {
	var damage *logio.CorruptError
	var truncated *commitlog.TruncatedError
	start := p.log.Log().Stats().LogStart
	log := s.group.env.log
	copied := from == &p.again && p.copyLocked(at) != nil
	switch {
	case copied && from.Cursor.Partition() == p.log: // the original was deleted meanwhile
		from.Release()
	case errors.As(err, &truncated):
		from.Release()
		s.truncateLocked(p)
		if off, isDue := p.records.Again(); isDue && off == at && at >= p.log.ReadBound() { // this broker's replica lags
			return false
		}
	case start > at && !copied:
		s.trimRecordsLocked(p, start)
	case errors.As(err, &damage):
		log.Error("consumer group skips damaged records", "group", s.group.meta.Name, "partition", p.log.Address(), "offset", int64(at), "err", err)
		if from == &p.again {
			p.records.Skip(at)
		} else {
			p.records.Pass(max(from.Cursor.Offset(), at+1), true)
		}
	case copied && errors.Is(err, deadletter.ErrReplaced): // the later letter has a redrive of its own
		p.records.Skip(at)
	case err != nil:
		log.Warn("consumer group cannot read a partition; will retry", "group", s.group.meta.Name, "partition", p.log.Address(), "err", err)
		if at < p.log.Tiering().EvictedBelow() || isTieredFailure(p.log, err) {
			s.reportStallLocked(p, cursor.ReadFailed(p.log, err))
		}
		return false
	case copied:
		s.letters.postponeLocked([]group.Copy{p.records.Copies()[at]}) // a restore may bring the letter back
		p.records.Skip(at)
	case from.Cursor.Offset() <= at: // the record cannot be read here yet
		return false
	case from == &p.again:
		from.Release()
		p.records.Remove(at)
	default: // there are no records, only marks
		p.records.Pass(from.Cursor.Offset(), false)
		p.watch.noteRead(false)
	}
	s.changedLocked(p, time.Now())
	return true
}

// isTieredFailure reports whether err is the answer of a tiered partition's leader that cannot read records. Their offset
// does not show if they need the bucket, because the bucket also replaces damaged local records.
func isTieredFailure(log *commitlog.Partition, err error) bool {
	return log.IsTiered() && errors.Is(err, errcode.Of(errcode.StorageUnavailable)) && !errors.Is(err, commitlog.ErrNotLeader)
}

// Reporter is a Receiver whose client can get an error without losing its subscription.
type Reporter interface {
	// Report must not block.
	Report(*errcode.Error)
}

// Report implements Member. The protocols of other receivers than Reporters have no message for such an error.
func (m *Consumer) Report(_ string, fault *errcode.Error) {
	if to, canReport := m.receiver.(Reporter); canReport {
		to.Report(fault)
	}
}

// waitsFor reports whether the member can get records of a partition. The group's lock must be held.
func (m *Consumer) waitsFor(p *sharedPartition) bool {
	return m.started && !m.left && (p.owner == nil || p.owner == m)
}

// reportStallLocked passes an error of the bucket to the members that wait for a partition.
func (s *sender) reportStallLocked(p *sharedPartition, fault *errcode.Error) {
	for _, m := range s.consumers {
		if m.waitsFor(p) && m.stall.Note(0, fault) { // one report stands for all partitions
			m.Report(s.group.meta.Name, fault)
		}
	}
}

// keySeed makes the hashes of keys.
var keySeed = maphash.MakeSeed()

// hashKey returns the hash of a record's key, or 0 if keys do not matter or the record has none.
func hashKey(rules *group.Rules, r *record.Record) uint64 {
	if !rules.KeyOrder || r.Key == nil {
		return 0
	}
	return maphash.Bytes(keySeed, r.Key) | 1
}

// sendLocked sends the record of a source to a member. It returns false if none has room.
func (s *sender) sendLocked(p *sharedPartition, from *groupreader.Reader, now time.Time) bool {
	if from == &p.fresh && !from.Allowed {
		if from.Offset >= p.records.Next() {
			s.admitLocked(p)
		}
		if !from.Allowed {
			from.Loaded = false
			return true
		}
	}
	if s.isDeselectedLocked(p, from) {
		p.records.Ack(from.Offset)
		s.changedLocked(p, now)
	}
	if _, copied := p.records.Copies()[from.Offset]; !copied && p.log.Removed().Has(from.Offset) {
		p.records.Remove(from.Offset)
		s.changedLocked(p, now)
	}
	if p.records.State(from.Offset) != group.Available { // it was acknowledged or deleted in the meantime
		from.Loaded = false
		return true
	}
	return s.offerLocked(p, from, now)
}

// isDeselectedLocked reports whether an unsent record was read under an earlier filter, and the present one excludes it.
func (s *sender) isDeselectedLocked(p *sharedPartition, from *groupreader.Reader) bool {
	if !s.filter.IsChanged || s.filter.Text == "" || from.Filter == s.filter.Text {
		return false
	}
	_, isRedriven := p.records.Copies()[from.Offset]
	return !isRedriven && p.records.Attempts(from.Offset) == 0 && !group.MatchesAny(s.filter.Patterns, p.log.Subject(&from.Record))
}

// offerLocked sends an available record to the first member that takes it, or prepares that delivery. It returns false if
// the round must end.
func (s *sender) offerLocked(p *sharedPartition, from *groupreader.Reader, now time.Time) bool {
	if s.useRunLocked(p) {
		s.saving.ahead.isDue = true
	}
	for {
		id, ok := s.group.dispatch.chooseLocked(s, p, from.Offset)
		if !ok {
			return false
		}
		m := s.consumers[id]
		isProbe := s.needsPreparingLocked(p, from.Offset, m)
		if isProbe && !s.mayPrepareLocked(id) || !isProbe && s.saving.ahead.isDue { // no record overtakes those that are prepared
			return false
		}
		out := &s.replies.out
		*out = Delivery{Log: p.log, Offset: from.Offset, Record: &from.Record, IsProbe: isProbe, sender: s, part: p, from: from}
		if !m.isShareSession {
			out.Reply = s.subjectLocked(p, from)
		}
		out.Number = s.replies.delivered + 1
		out.Generation = p.stamp
		out.Explicit = s.group.set.Records.Explicit
		sent := m.receiver.Send(out)
		if sent == Ended && s.group.dispatch.isPacedLocked(s, m) { // Leave or Disconnect follows, which has the reason for the end
			sent = Full
		}
		switch {
		case sent == Full:
			s.members.Block(id, true)
		case sent == Ended:
			s.leaveLocked(m)
		case isProbe:
			s.prepareLocked(p, from.Offset, now)
			from.Loaded = false
			return !s.blockUnaskedLocked(m)
		default:
			s.replies.delivered++
			s.counts.deliveredAt = now
			p.records.Deliver(now, from.Offset, id)
			if !s.group.set.Records.Explicit {
				m.noteSent(p, from.Offset)
			}
			switch sent {
			case SentComplete:
				m.accepted.Add(1)
			case SentLast:
				m.asked = true
				s.leaveLocked(m)
			}
			from.Loaded = false
			return !s.blockUnaskedLocked(m)
		}
	}
}
