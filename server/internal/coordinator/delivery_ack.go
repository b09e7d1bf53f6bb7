package coordinator

import (
	"bytes"
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
)

// Ack is an acknowledgement of a record, or another report about it.
type Ack struct {
	Of     jetstream.Delivery
	Kind   jetstream.AckKind
	Delay  time.Duration // with Refused
	Reason string        // with Terminated
	// Stored is called at most once, when the acknowledgement is stored or could not be. It must not block. Nil: the
	// client does not wait.
	Stored func(*errcode.Error)
	// Accepted is called by Acknowledge before the report has any effect, unless there is an error. It must not block,
	// and may be nil.
	Accepted func()
}

// Acknowledge applies an acknowledgement. One that comes too late is counted and has no other effect. It returns an
// error if there is no such group, and ErrMoved if the next coordinator has to apply it.
func (c *Coordinator) Acknowledge(ctx context.Context, a *Ack) *errcode.Error {
	g, err := c.groups.lookup(ctx, a.Of.Group)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.env.isSuspended() {
		return ErrMoved
	}
	if !g.hasSenderLocked() {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("group %s has no queue subscriptions", a.Of.Group), "commit offsets with COMMIT")
	}
	if err := g.checkFrozenLocked(); err != nil {
		return err
	}
	if a.Accepted != nil {
		a.Accepted()
	}
	g.sender.acknowledgeLocked(a, []deliveredRecord{{a.Of.Offset, a.Of.Attempt}})
	return nil
}

// deliveredRecord is one delivery of a record.
type deliveredRecord struct {
	offset  record.Offset
	attempt int
}

// acknowledgeLocked applies the same report about several records of the partition in a.
func (s *sender) acknowledgeLocked(a *Ack, records []deliveredRecord) {
	if !s.deferLocked(a, records) {
		s.applyAllLocked(a, records)
	}
}

// deferredMax limits the deferred acknowledgements of a group. Further ones are dropped without an answer, so their
// records are delivered again.
const deferredMax = 1 << 16

// deferLocked reports whether acknowledgements have to wait, and queues them. They wait if a former coordinator has
// delivered their records, and this broker has not seen these records yet. The caller may not block.
func (s *sender) deferLocked(a *Ack, records []deliveredRecord) bool {
	env := s.group.env
	p := s.findLocked(&a.Of)
	if p == nil || a.Of.Run == p.runs.current || !env.broker.InCluster() {
		return false
	}
	if !slices.ContainsFunc(records, func(r deliveredRecord) bool { return s.isUnseenLocked(p, r.offset) }) {
		return false
	}
	if len(s.deferred) == 0 {
		env.tasks.Go(s.applyDeferred)
	}
	for _, r := range records[:min(len(records), deferredMax-len(s.deferred))] {
		a.Of.Offset = r.offset
		a.Of.Attempt = r.attempt
		s.deferred = append(s.deferred, *a)
	}
	return true
}

// isUnseenLocked reports whether the log must be opened or refreshed to decide if it has a record.
func (s *sender) isUnseenLocked(p *sharedPartition, off record.Offset) bool {
	if p.records.Attempts(off) > 0 { // its delivery was stored, so the report applies even while the log is offline
		return false
	}
	log := p.openLog(s.group.env)
	if log == nil {
		return true
	}
	end, certain := s.group.env.logs.endBefore(log)
	return off >= end && !certain && !group.IsSpare(off)
}

// applyDeferred refreshes the logs of deferred acknowledgements and applies these, until there are none.
func (s *sender) applyDeferred() {
	env := s.group.env
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	tried := make(map[string]bool)         // topics
	for i := 0; i < len(s.deferred); i++ { // the list grows while the group is unlocked
		a := s.deferred[i]
		topic := s.replies.streams[a.Of.Stream]
		if t := env.topics.lookup(topic); t != nil && !tried[topic] {
			tried[topic] = true
			s.group.mu.Unlock()
			env.logs.refreshTopic(t)
			s.group.mu.Lock()
		}
		if p := s.findLocked(&a.Of); p == nil || !s.isUnseenLocked(p, a.Of.Offset) {
			s.applyAllLocked(&a, []deliveredRecord{{a.Of.Offset, a.Of.Attempt}})
		} else if a.Stored != nil {
			a.Stored(errcode.New(errcode.StorageUnavailable, "the partition of the record is offline", "try again"))
		}
	}
	s.deferred = nil
}

func (s *sender) applyAllLocked(a *Ack, records []deliveredRecord) {
	p := s.findOrUnlockToOpenLocked(&a.Of)
	if err := s.group.checkFrozenLocked(); err != nil {
		if a.Stored != nil {
			a.Stored(err)
		}
		return
	}
	now := time.Now()
	before := s.openingsLocked(p)
	known := p != nil && s.group.set.Records.Explicit && a.Of.SameGeneration(p.stamp)
	isForeign := false // the last report may be about another record than the one with its offset
	isApplied := false
	for _, r := range records {
		a.Of.Offset = r.offset
		a.Of.Attempt = r.attempt
		isForeign = p != nil && !p.hasRecordOf(a.Of.Run, r.offset) || p == nil && !s.isOfThisTermLocked(&a.Of)
		isApplied = known && !isForeign && s.applyLocked(p, a, now)
		if !isApplied {
			s.counts.staleAcks++
		} else if a.Kind == jetstream.Acked || p.records.Changed() {
			s.changedLocked(p, now)
		}
	}
	known = known && !isForeign
	if known && (a.Kind == jetstream.Acked || a.Kind == jetstream.Terminated) {
		s.counts.ackedAt = now
	}
	mayGiveUp := known && !p.isOrdered() && (a.Kind == jetstream.Terminated || a.Kind == jetstream.Refused)
	if mayGiveUp && s.isCheckedLocked(p) { // otherwise updateLocked does it
		s.giveUpLocked(p, now)
	}
	isVoid := !isApplied && !isForeign && p != nil && s.isVoidLocked(p, a)
	switch {
	case a.Stored == nil:
	case isForeign && s.group.set.Records.Explicit, isVoid && a.Kind == jetstream.Acked:
		a.Stored(errForeign)
	case mayGiveUp && p.records.IsGivenUp(a.Of.Offset):
		s.letters.awaitLocked(p, a)
	case isVoid:
		a.Stored(ErrMoved) // the record is delivered again
	default:
		s.saving.waiting = append(s.saving.waiting, a.Stored)
		s.saving.due = now
	}
	if s.isPulled() {
		s.group.idleFrom = now
	}
	if !s.saving.due.IsZero() || s.api.name != "" && a.Kind != jetstream.Acked {
		s.startLocked() // members may have left
	}
	alwaysWakes := a.Kind != jetstream.Acked || a.Stored != nil || p != nil && p.isOrdered()
	if alwaysWakes || s.openingsLocked(p) != before {
		s.signal()
	}
}

var errForeign = errcode.New(errcode.StaleGeneration, "the group has not made this delivery, or its record was lost", "drop this delivery")

// isOfThisTermLocked reports whether the sender has made a delivery, also if it has released the partition since.
func (s *sender) isOfThisTermLocked(d *jetstream.Delivery) bool {
	if p := s.findLocked(d); p != nil {
		return d.Run == p.runs.current
	}
	t := s.group.env.topics.lookup(s.replies.streams[d.Stream])
	return t != nil && d.Run == s.runIn(t.Meta.ID)
}

// acceptsLocked reports whether the kind of a report can apply. Other members than JetStream's clients lose their records
// with the term, so only their +ACK counts afterwards.
func (s *sender) acceptsLocked(p *sharedPartition, a *Ack) bool {
	if a.Kind != jetstream.Acked && p.records.IsRedrivenSince(a.Of.Offset, s.numberOfLocked(&a.Of)) {
		return false
	}
	if a.Kind == jetstream.Acked || a.Of.Run == p.runs.current {
		return true
	}
	return s.api.name != "" && p.records.Attempts(a.Of.Offset) > 0 || p.records.IsResumed(a.Of.Offset)
}

// numberOfLocked returns the number of a delivery among those of this term, or 0 if an earlier term has made it.
func (s *sender) numberOfLocked(d *jetstream.Delivery) uint64 {
	if !s.isOfThisTermLocked(d) {
		return 0
	}
	return d.Count + s.members.Deliveries() - s.replies.delivered
}

// isVoidLocked reports whether a report of an earlier term cannot apply to its unfinished record.
func (s *sender) isVoidLocked(p *sharedPartition, a *Ack) bool {
	if a.Of.Run == p.runs.current || !s.group.set.Records.Explicit || p.records.State(a.Of.Offset) == group.Done {
		return false
	}
	if !a.Of.SameGeneration(p.stamp) {
		return s.api.name == "" // the generations of other groups also change with the id of their topic, as in a restore
	}
	return !s.acceptsLocked(p, a)
}

// openings are the reasons for which the goroutine has work after acknowledgements. While they stay the same, it need
// not be woken.
type openings struct {
	save  bool // there is progress to store
	room  bool // a member can get a record
	again bool // a record that was read before can be delivered
	full  bool // no new records are read
}

func (s *sender) openingsLocked(p *sharedPartition) openings {
	o := openings{save: !s.saving.due.IsZero(), room: s.members.HasRoom(group.AnyPartition)}
	if p != nil {
		_, o.again = p.records.Again()
		o.full = p.isFullLocked() || s.isFullLocked()
	}
	return o
}

// findLocked returns the partition of a delivery, or nil if the group does not have it.
func (s *sender) findLocked(d *jetstream.Delivery) *sharedPartition {
	topic := s.replies.streams[d.Stream]
	if topic == "" {
		for _, p := range s.parts.list {
			s.replies.streams[string(jetstream.AppendStream(nil, p.name.Topic))] = p.name.Topic
		}
		topic = s.replies.streams[d.Stream]
	}
	return s.parts.byName[group.Partition{Topic: topic, ID: d.Partition}]
}

// findOrUnlockToOpenLocked works like findLocked. If no member has used the partition's log in this term, the log is opened,
// and the group is unlocked meanwhile.
func (s *sender) findOrUnlockToOpenLocked(d *jetstream.Delivery) *sharedPartition {
	p := s.findLocked(d)
	if p == nil || p.log != nil {
		return p
	}
	at := p.name
	t := s.group.env.topics.lookup(at.Topic)
	if !hasPartition(t, p.topicID, at.ID) {
		return p
	}
	s.group.mu.Unlock()
	log, _ := s.group.env.logs.open(t, at.ID) // may have to open it
	s.group.mu.Lock()
	if log != nil && s.parts.byName[at] == p && p.log == nil {
		s.openLocked(p, log)
	}
	return s.parts.byName[at]
}

// Acks gathers acknowledgements of one connection, so that a group is locked once for many of them. It accepts only
// those without a reply subject. It is not safe for concurrent use.
type Acks struct {
	changes uint64 // of the coordinator, when group was found
	group   *Group // nil: Start was not called
	names   []byte // of the stream and the group, as in the reply subjects
	newest  Ack    // the newest one
	records []deliveredRecord
}

// Start prepares for more acknowledgements like a, which has the group's full name and was just applied. subject is the
// reply subject.
func (k *Acks) Start(c *Coordinator, subject []byte, a *Ack) {
	changes := c.env.changes.Load()
	g := c.groups.get(a.Of.Group)
	k.changes = changes
	k.group = g
	k.newest = Ack{Of: a.Of}
	k.names = append(k.names[:0], jetstream.DeliveryNames(subject)...)
}

// Names returns the tokens with which the reply subjects begin.
func (k *Acks) Names() []byte { return k.names }

// Add takes an acknowledgement, which Flush applies. It returns false if it must be passed to Acknowledge.
func (k *Acks) Add(subject []byte) bool {
	if k.group == nil || !bytes.HasPrefix(subject, k.names) {
		return false
	}
	if env := k.group.env; k.changes != env.changes.Load() || env.ctx.Err() != nil { // the group may be gone
		return false
	}
	d := k.newest.Of
	if !d.ParseNumbers(subject[len(k.names):]) {
		return false
	}
	if of := &k.newest.Of; d.Partition != of.Partition || d.Generation != of.Generation || d.Run != of.Run {
		k.Flush()
	}
	if env := k.group.env; len(k.records) == 0 {
		env.gatherers.Add(1) // first, so that a suspension that begins now waits for the flush
		if env.isSuspended() {
			env.gatherers.Add(-1)
			return false
		}
	}
	k.newest.Of = d
	k.records = append(k.records, deliveredRecord{d.Offset, d.Attempt})
	return true
}

// Flush applies the acknowledgements that were added.
func (k *Acks) Flush() {
	if len(k.records) == 0 {
		return
	}
	k.group.mu.Lock()
	defer k.group.mu.Unlock()
	k.group.sender.acknowledgeLocked(&k.newest, k.records)
	k.records = k.records[:0]
	k.group.env.gatherers.Add(-1)
}

// applyLocked returns false if the report has no effect.
func (s *sender) applyLocked(p *sharedPartition, a *Ack, now time.Time) bool {
	off := a.Of.Offset
	attempt := a.Of.Attempt
	isEarlier := a.Of.Run != p.runs.current
	if isEarlier && a.Kind != jetstream.Acked && s.api.name != "" {
		p.records.Recover(now, off, attempt)
	}
	if !s.acceptsLocked(p, a) {
		return false
	}
	if a.Kind != jetstream.InProgress && !isEarlier {
		p.records.Reach(now, off, attempt)
	}
	if p.isOrdered() {
		return s.applyInOrderLocked(p, a, now)
	}
	// In JetStream, a report about an earlier delivery counts, too. But a late -NAK must not take a record from a share
	// consumer, whose other acknowledgements would then fail.
	if s.api.name != "" && (a.Kind != jetstream.Refused || !p.records.IsFetched(off)) {
		attempt = p.records.Attempts(off)
	}
	earlier := false
	coversEarlier := s.api.acksAll && (a.Kind == jetstream.Acked || a.Kind == jetstream.Terminated)
	if coversEarlier && !group.IsSpare(off) && p.hasRecord(off) {
		earlier = p.records.AckBelow(off, isEarlier)
	}
	return s.applyToRecordLocked(p, a, attempt, now) || earlier
}

// applyToRecordLocked applies a report to the one record that it names.
func (s *sender) applyToRecordLocked(p *sharedPartition, a *Ack, attempt int, now time.Time) bool {
	off := a.Of.Offset
	switch a.Kind {
	case jetstream.Refused:
		return p.records.Nak(now, off, attempt, a.Delay)
	case jetstream.InProgress:
		return p.records.Extend(now, off, attempt)
	case jetstream.Terminated:
		return s.terminateLocked(p, a, attempt)
	}
	if a.Of.Run == p.runs.current && p.records.Attempts(off) == 0 {
		return false // it was not delivered, or a redrive has made it available again
	}
	return p.hasRecord(off) && p.records.Ack(off)
}

// stampLocked makes acknowledgements of earlier deliveries void, if the group was moved or the topic created again.
func (s *sender) stampLocked(p *sharedPartition) {
	if s.api.name != "" { // JetStream's clients expect consumer sequences from 1 on, as long as nothing was moved
		p.stamp = p.moves
		return
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(p.topicID))
	p.stamp = int64(h.Sum32()) + p.moves
}

// subjectLocked returns the reply subject of a record that is being delivered.
func (s *sender) subjectLocked(p *sharedPartition, from *groupreader.Reader) []byte {
	if !s.group.set.Records.Explicit && s.api.name == "" {
		return nil
	}
	pending := s.pendingLocked(p, from)
	d := jetstream.Delivery{
		Stream: p.name.Topic, Group: s.group.meta.Name, Attempt: p.records.Attempts(from.Offset) + 1, Partition: p.name.ID, Offset: from.Offset,
		Generation: p.stamp, Count: s.replies.delivered + 1, Time: from.Record.Timestamp, Pending: pending,
	}
	if s.group.set.Records.Explicit {
		d.Run = p.runs.current
	}
	if s.api.name != "" {
		d.Group = s.api.name
	}
	return s.replies.subjects.Subject(&d)
}

// pendingLocked returns the number of other records in a partition that were not delivered yet.
func (s *sender) pendingLocked(p *sharedPartition, from *groupreader.Reader) int64 {
	unsent := int64(p.records.Unsent())
	if p.records.Attempts(from.Offset) == 0 {
		unsent = max(unsent-1, 0)
	}
	isRepeated := from == &p.again || from.Offset < p.records.DeliveredBefore()
	if isRepeated && s.filter.Text == "" {
		return unsent + groupreader.Pending(p.log, p.records.NextNew())
	}
	return unsent + from.Pending
}

// GroupOf returns the full name of the group in an acknowledgement of a consumer that JetStream's API has created. Its
// reply subjects have only the consumer's name. It returns "" if there is none.
func (c *Coordinator) GroupOf(ctx context.Context, d *jetstream.Delivery) string {
	_ = c.Wait(ctx) // after an error there is no group
	return c.groups.nameOf(d)
}
