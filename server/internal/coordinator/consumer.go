package coordinator

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
)

// This file has the rules in which the consumers of JetStream's API differ from other groups.

// Streams is JetStream's API, as far as groups call it.
type Streams interface {
	// GaveUp reports a record that a consumer does not deliver again. The group is locked, so it must not block.
	GaveUp(GivenUp)
	// Changed reports a consumer that was created (before is nil), altered, or deleted (after is nil). It must not block.
	Changed(before, after *StreamConsumer)
	// Resumed reports that the pause of a consumer has run out. The group is locked, so it must not block.
	Resumed(topic, consumer string, until time.Time)
	// Acknowledged reports that the progress of a group in a topic is stored. It must not block, and calls answer unless
	// the term ends.
	Acknowledged(topic string, answer func())
	// ReadingChanged reports that the Reading of one of a topic's consumers may have changed. The group may be locked, so it
	// must not block.
	ReadingChanged(topic string)
	// Imported reports a consumer that was restored from a backup.
	Imported(StreamConsumer)
	// ReadersChange is called before a group of a topic is created or deleted, or gets another filter. Acknowledged
	// records may look unacknowledged afterwards, if they match patterns; nil: all. An error prevents the change.
	ReadersChange(ctx context.Context, topic string, patterns []string) *errcode.Error
}

// GivenUp is a record that was delivered too often, or that a client has terminated.
type GivenUp struct {
	Topic, Consumer string
	Last            StreamPosition // Consumer is set only with Terminated
	Deliveries      int
	Terminated      bool
	Reason          string // of the client
}

// SetStreams makes the groups call s from now on.
func (c *Coordinator) SetStreams(s Streams) { c.env.streams.Store(&s) }

// apiConsumer is the part of sender for JetStream's API.
type apiConsumer struct {
	name     string          // empty: the API has not created the group
	pushes   bool            // records are sent without requests
	skip     group.Range     // offsets before the consumer's start that had no records when it was created
	acksAll  bool            // an acknowledgement counts for the earlier records, too
	pauseEnd time.Time       // no record is sent before it
	isPaused bool            // the end of the pause has not been reported
	ends     []record.Offset // by partition: below these offsets, only the last record of each subject is sent
}

func newAPIConsumer(meta *catalog.Group) apiConsumer {
	_, name, scoped := strings.Cut(meta.Name, ":")
	if !scoped || meta.Consumer == nil {
		return apiConsumer{}
	}
	stored := entry.ParseConsumer(meta.Consumer)
	c := &stored.Config
	return apiConsumer{
		name: group.UnescapeQueue(name), pushes: c.DeliverSubject != "", skip: stored.Skip,
		acksAll: c.AckPolicy == "all", pauseEnd: c.PauseUntil, isPaused: time.Now().Before(c.PauseUntil), ends: stored.Ends,
	}
}

// FailedSuffix follows the name of a stream in the name of the default topic for its dead letters.
const FailedSuffix = "_failed"

// DeadLetterTopic returns the topic for the dead letters of a consumer with these settings, or "".
func (c *Coordinator) DeadLetterTopic(name string, set group.Settings) string {
	c.env.keepFailed(name, &set)
	return set.Records.DeadLetter
}

// nextLocked works like the method of p, within the limits of a consumer.
func (s *sender) nextLocked(p *sharedPartition) (from *groupreader.Reader, at record.Offset, ok bool) {
	from, at, ok = p.nextLocked()
	if !ok || s.api.name == "" || from != &p.fresh || from.Loaded {
		return from, at, ok
	}
	if at >= s.api.skip.From && at < s.api.skip.To {
		p.records.Pass(min(s.api.skip.To, p.log.ReadBound()), false)
		return s.nextLocked(p)
	}
	return from, at, !s.isFullLocked()
}

// isFullLocked reports whether a consumer has max_ack_pending records without an acknowledgement. Records that wait for
// their next delivery count, too, so a limit of 1 keeps the order.
func (s *sender) isFullLocked() bool {
	set := &s.group.set.Records
	if s.api.name == "" || !set.Explicit || set.KeyOrder {
		return false
	}
	return s.openRecordsLocked() >= set.InFlightMax
}

// openRecordsLocked returns the number of records that were read and are not done.
func (s *sender) openRecordsLocked() (open int) {
	for _, p := range s.parts.list {
		open += p.records.Open()
	}
	return open
}

// blockUnaskedLocked blocks a member that has no request for records, and reports whether it is one. Reading ahead for
// it would apply a filter and a limit that may change before the next request.
func (s *sender) blockUnaskedLocked(m *Consumer) bool {
	unasked := m.waiter != nil && !m.waiter.Wants()
	if unasked {
		s.members.Block(m.id, true)
	}
	return unasked
}

// trimLocked ends the deliveries of records that were removed, so that they do not count for the group's limit. A
// consumer also does that for records below the start of the log.
func (s *sender) trimLocked(p *sharedPartition) {
	if !s.isCheckedLocked(p) {
		return
	}
	s.passUnselectedLocked(p)                             // first, because deleted records of other subjects must not count as skipped
	if p.log.UsesTransactions() && !p.log.HasRemovals() { // it hides no record that was read
		if s.api.name != "" {
			s.trimRecordsLocked(p, p.log.Log().LogStart())
		}
		return
	}
	if s.api.name != "" {
		s.trimRecordsLocked(p, p.log.Log().LogStart())
		p.records.Trim(groupreader.First(p.log))
	}
	// With share=partitions, the acknowledgement of a removed record still counts for the earlier ones.
	if p.log.HasRemovals() && !p.isOrdered() {
		p.followRemovalsLocked()
	}
}

// followRemovalsLocked finishes the open records that were removed since the last call.
func (p *sharedPartition) followRemovalsLocked() {
	if p.records.Open() == 0 {
		p.removals = p.log.RemovedPosition()
		return
	}
	ranges, position, isContinued := p.log.Removals().RangesSince(p.removals)
	p.removals = position
	if !isContinued {
		p.records.RemoveOpen(p.log.Removed().Has)
	}
	for _, one := range ranges {
		p.records.RemoveOpenIn(one)
	}
}

// updateAloneLocked handles the timeouts of a consumer without members, whose clients may still work on records.
func (s *sender) updateAloneLocked(now time.Time) {
	if s.api.name == "" || len(s.consumers) > 0 || s.group.deleted {
		return
	}
	s.retryRestoredLocked()
	next := s.updateLocked(now)
	for _, p := range s.parts.list {
		isStuck := !s.isCheckedLocked(p) || s.group.isFrozenLocked()
		if isStuck && p.records.Open() > 0 { // it has deliveries of an earlier term
			s.openLogLocked(s.group.env.topics.lookup(p.name.Topic), p)
			next = earliest(next, now.Add(offlineRetry))
		}
	}
	if !next.IsZero() {
		s.group.scheduleLocked(max(next.Sub(now), 0))
	}
}

// followPauseLocked reports the end of a consumer's pause, or has the group looked after at that time.
func (s *sender) followPauseLocked() {
	if !s.api.isPaused {
		return
	}
	if left := time.Until(s.api.pauseEnd); left > 0 {
		s.group.scheduleLocked(min(left, group.Forever))
		return
	}
	s.api.isPaused = false
	if to := s.group.env.streams.Load(); to != nil {
		topic, _, _ := strings.Cut(s.group.meta.Name, ":")
		(*to).Resumed(topic, s.api.name, s.api.pauseEnd)
	}
}

// Newest returns the newest delivery of the member's group.
func (m *Consumer) Newest() (newest StreamPosition) {
	s := m.sender
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	for _, p := range s.parts.list {
		newest.Stream = max(newest.Stream, sequenceBefore(p, p.records.Deliveries().Next))
		if s.replies.delivered > 0 {
			newest.Consumer = jetstream.ConsumerSequence(p.stamp, s.replies.delivered)
		}
	}
	return newest
}

// causeTerminated begins the cause of a record that a client has given up.
const causeTerminated = "a member ended it (+TERM)"

// terminateLocked gives a record up at the request of a client. It returns false if that has no effect.
func (s *sender) terminateLocked(p *sharedPartition, a *Ack, attempt int) bool {
	off := a.Of.Offset
	cause := causeTerminated
	if a.Reason != "" {
		cause += ": " + a.Reason
	}
	if !p.records.Terminate(off, attempt, cause) {
		if s.api.name == "" || !p.records.TerminateWaiting(off, cause) {
			return false
		}
	}
	s.reportLocked(p, off, GivenUp{Last: StreamPosition{Consumer: a.Of.Count}, Deliveries: a.Of.Attempt, Terminated: true, Reason: a.Reason})
	return true
}

// reportFailureLocked reports a record that was delivered too often.
func (s *sender) reportFailureLocked(p *sharedPartition, f group.Failure) {
	if !strings.HasPrefix(f.Cause, causeTerminated) && f.Cause != group.CauseStored {
		s.reportLocked(p, f.Offset, GivenUp{Deliveries: f.Attempts})
	}
}

func (s *sender) reportLocked(p *sharedPartition, off record.Offset, g GivenUp) {
	if to := s.group.env.streams.Load(); to != nil && s.api.name != "" {
		g.Topic = p.name.Topic
		g.Consumer = s.api.name
		g.Last.Stream = jetstream.Sequence(p.name.ID, off)
		(*to).GaveUp(g)
	}
}

// isPulled reports whether clients ask for the group's records, and so are no members while they work on them.
func (s *sender) isPulled() bool {
	return s.api.name != "" && !s.api.pushes && s.group.set.Records.Explicit
}

// isBusyLocked reports whether clients that are no members work on records, or will get some after a delay or a pause.
func (s *sender) isBusyLocked(now time.Time) bool {
	if now.Before(s.api.pauseEnd) {
		return true
	}
	return s.isPulled() && slices.ContainsFunc(s.parts.list, func(p *sharedPartition) bool { return p.records.IsBusy(now) })
}
