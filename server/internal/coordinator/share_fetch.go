package coordinator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

// shareFetch collects the records for a request of a share session. It ends when it is full, or after the sender's first
// round that has records for it. A round visits each partition once, so a fetch gets no record twice.
//
// The group's lock guards it until it has ended. Its methods accept nil, which stands for a request without a fetch.
type shareFetch struct {
	session *shareSession
	request *share.Request
	indexes map[group.Partition]int // in request.Partitions
	begun   time.Time
	ended   chan struct{}

	parts    []*fetchedPartition
	records  int
	bytes    int
	borrowed int  // from the budget
	wasAsked bool // a whole round has offered records to the sessions
	timedOut bool
}

type fetchedPartition struct {
	part    *sharedPartition
	index   int
	origin  share.Origin
	batches share.Batches
}

func (ss *shareSession) beginFetchLocked(r *share.Request, now time.Time) *shareFetch {
	s := ss.consumer.sender
	f := &shareFetch{session: ss, request: r, indexes: make(map[group.Partition]int), begun: now, ended: make(chan struct{})}
	awaited := make(map[group.Partition]bool)
	for i, one := range r.Partitions {
		if p := s.parts.byName[one.Partition]; one.IsFetched && (p == nil || p.topicID == one.TopicID) {
			f.indexes[one.Partition] = i
			awaited[one.Partition] = true
			ss.epochs[one.Partition] = one.Epoch
		}
	}
	ss.fetch = f
	s.members.Await(ss.consumer.id, awaited)
	return f
}

// fetchGrace is how long a fetch waits beyond its time for a sender that is held up by a slow log.
const fetchGrace = time.Second

func (f *shareFetch) await(ctx context.Context, termEnded <-chan struct{}) {
	if f == nil {
		return
	}
	select {
	case <-f.ended:
	case <-time.After(f.request.Wait + fetchGrace):
	case <-termEnded:
	case <-ctx.Done():
	}
}

// endLocked stops the deliveries to the fetch. It may be repeated.
func (f *shareFetch) endLocked() {
	if f == nil || f.session.fetch != f {
		return
	}
	m := f.session.consumer
	f.session.fetch = nil
	f.session.activeAt = time.Now()
	if f.records > 0 {
		f.session.acquiredAt = f.session.activeAt
	}
	m.sender.members.Block(m.id, true)
	close(f.ended)
}

// addTo adds the records of an ended fetch to its reply.
func (f *shareFetch) addTo(reply *share.Reply) {
	if f == nil {
		return
	}
	reply.TimedOut = f.timedOut
	for _, p := range f.parts {
		fetched := p.batches.Finish()
		fetched.Index = p.index
		fetched.Origin = p.origin
		reply.Fetched = append(reply.Fetched, fetched)
	}
}

// release returns the memory of an ended fetch to the budget.
func (f *shareFetch) release() {
	if f != nil && f.borrowed > 0 {
		f.session.consumer.sender.group.env.broker.Budget().Repay(f.borrowed)
	}
}

// Send implements Receiver.
func (ss *shareSession) Send(d *Delivery) SendResult {
	f := ss.fetch
	s := d.sender
	deliveries := d.part.records.Attempts(d.Offset) + 1
	// As in Kafka, the last delivery comes alone. Otherwise a record that crashes workers would take its whole batch with it.
	isAlone := deliveries > 2 && deliveries == s.group.set.Records.DeliverMax
	hasRoom := f.reserveLocked(record.EncodedBound(d.Record)+record.HeaderBytes) && !isAlone
	var to *fetchedPartition
	if hasRoom || f.records == 0 {
		to = f.partitionLocked(d.part)
	}
	if to == nil {
		f.endLocked()
		return Full
	}
	f.bytes += to.batches.Add(d.Offset, d.Record, deliveries)
	f.records++
	ss.newest = s.members.Deliveries() + 1
	d.part.fetchedAt = ss.newest
	switch {
	case !hasRoom || f.records == f.request.RecordsMax:
		f.endLocked()
	case s.members.IsInRun(d.part.name):
	case d.from == &d.part.again:
		s.members.BeginRun(ss.consumer.id, d.part.name, int64(d.part.records.Ready()-1))
	default:
		s.members.BeginRun(ss.consumer.id, d.part.name, d.from.Pending)
	}
	return Sent
}

// reserveLocked reports whether the request and the budget have room for more bytes.
func (f *shareFetch) reserveLocked(bytes int) bool {
	if f.bytes+bytes > f.request.BytesMax {
		return false
	}
	if missing := f.bytes + bytes - f.borrowed; missing > 0 {
		step := max(missing, budget.Step)
		if !f.session.consumer.sender.group.env.broker.Budget().Borrow(step) {
			return false
		}
		f.borrowed += step
	}
	return true
}

// partitionLocked returns where the records of a partition are collected, or nil if its topic was replaced.
func (f *shareFetch) partitionLocked(p *sharedPartition) *fetchedPartition {
	if n := len(f.parts); n > 0 && f.parts[n-1].part == p {
		return f.parts[n-1]
	}
	s := f.session.consumer.sender
	index := f.indexes[p.name]
	t := s.group.env.topics.lookup(p.name.Topic)
	if f.request.Partitions[index].TopicID != p.topicID {
		return nil
	}
	to := &fetchedPartition{part: p, index: index, origin: s.originLocked(p)}
	to.batches.HasAppendTime = t != nil && t.Set.AppendTime
	f.parts = append(f.parts, to)
	return to
}

// endRoundLocked ends the fetches that have got records.
func (all *shareSessions) endRoundLocked() {
	all.sender.members.EndRun()
	for _, session := range all.byID {
		if f := session.fetch; f != nil && f.records > 0 {
			f.endLocked()
		}
	}
}

// isAwaitedLocked reports whether a member with room can get the records of a partition, if any member has room.
func (all *shareSessions) isAwaitedLocked(p *sharedPartition) bool {
	return len(all.byID) == 0 || all.sender.members.HasRoom(p.name)
}

// beginRoundLocked orders the partitions of a round, and ends the fetches whose time is over. It returns when the next
// fetch is due, or the zero time. The unclaimed partitions have records for which no member waits.
func (all *shareSessions) beginRoundLocked(now time.Time, work, unclaimed []*sharedPartition) (next time.Time) {
	if len(all.byID) == 0 {
		return next
	}
	// The first partition can fill all fetches, so the partition that has waited longest is first.
	slices.SortStableFunc(work, func(a, b *sharedPartition) int { return cmp.Compare(a.fetchedAt, b.fetchedAt) })
	s := all.sender
	isContended := s.isFullLocked() || slices.ContainsFunc(s.parts.list, func(p *sharedPartition) bool { return p.records.HasWaitingKeys() })
	for _, session := range all.byID {
		f := session.fetch
		if f == nil {
			continue
		}
		wait := f.waitLocked(unclaimed)
		if held := session.inFlightLocked(); held > 0 && isContended || held >= s.members.Window() {
			wait = min(wait, shortWait(f.begun.Sub(session.acquiredAt)))
		}
		due := f.begun.Add(wait)
		switch {
		case !now.Before(due) && (f.wasAsked || len(work) == 0):
			f.timedOut = wait == f.request.Wait
			f.endLocked()
		case next.IsZero() || due.Before(next):
			next = due
		}
		f.wasAsked = true
	}
	return next
}

// shortWait returns the wait of a session whose records hold up others. A client sends one request at a time, so its
// acknowledgements wait for the fetch. The wait grows with the time that the client has had its records.
func shortWait(heldFor time.Duration) time.Duration {
	const shortest, longest, divisor = 2 * time.Millisecond, 100 * time.Millisecond, 4
	return min(max(heldFor/divisor, shortest), longest)
}
