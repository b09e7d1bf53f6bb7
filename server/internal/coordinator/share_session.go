package coordinator

import (
	"cmp"
	"context"
	"hash/fnv"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

// shareSessions is the part of sender for Kafka's share consumers. The group's lock guards it.
type shareSessions struct {
	sender *sender
	byID   map[string]*shareSession
	epoch  group.Generation // rises with each new assignment of a shareMember

	isUnbalanced bool // members or their topics have changed since balanceLocked
	// comparedAt is the time of the newest heartbeat that its member has followed with another one. Absence is measured at
	// this time, so that a pause of all members, or of this broker, moves no partitions.
	comparedAt time.Time
}

// shareSession is the Receiver for one share consumer at one broker. It exists while it has a request or records.
type shareSession struct {
	consumer *Consumer
	id       string
	member   string
	broker   int32
	epochs   map[group.Partition]record.Epoch // in which that broker has led the partitions that it has fetched
	fetch    *shareFetch                      // that waits for records; may be nil

	newest     uint64    // number of its newest delivery, see group.Consumers.Deliveries
	acquiredAt time.Time // when it last got records
	activeAt   time.Time // of its last request
}

// Share carries out a request of a share session. The acknowledgements are stored on return. After an error, it is unknown
// whether they were applied.
func (c *Coordinator) Share(ctx context.Context, r *share.Request) (share.Reply, *errcode.Error) {
	g, fault := c.groups.lookup(ctx, r.Group)
	if fault != nil {
		return share.Reply{}, cmp.Or(c.env.stateLog.CheckRole(ctx), fault)
	}
	g.openShared(r)
	acks, fetch, fault := g.beginShare(r)
	if fault != nil {
		return share.Reply{}, fault
	}
	defer fetch.release()
	fetch.await(ctx, c.env.ctx.Done())
	reply := g.endShare(fetch)
	reply.Failures = acks.await(ctx)
	reply.TimedOut = reply.TimedOut || r.RecordsMax > 0 && acks.awaitsLetters() // so that the session fetches again
	if len(reply.Fetched) > 0 && !acks.isStored {                               // another coordinator may have confirmed that these records are done
		fault = c.env.stateLog.CheckRole(ctx)
	}
	return reply, fault
}

// openShared opens the logs of a request that no member has used in this term.
func (g *Group) openShared(r *share.Request) {
	unopened := make(map[string]bool) // topics
	g.mu.Lock()
	for _, one := range r.Partitions {
		p := g.progress.recordsLocked(one.Partition)
		if p != nil && (p.log == nil || len(one.Acks) > 0 && g.sender.isUnseenLocked(p, one.Acks[len(one.Acks)-1].To-1)) {
			unopened[one.Topic] = true
		}
	}
	g.mu.Unlock()
	for name := range unopened {
		t := g.env.topics.lookup(name)
		if t == nil {
			continue
		}
		g.env.logs.refreshTopic(t)
		g.mu.Lock()
		for _, p := range g.sender.parts.list {
			if p.topicID == t.Meta.ID {
				g.sender.openLogLocked(t, p)
			}
		}
		g.mu.Unlock()
	}
}

// beginShare applies the acknowledgements of a request, and begins its fetch. The fetch is nil if it asks for no records.
func (g *Group) beginShare(r *share.Request) (*shareAcks, *shareFetch, *errcode.Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if fault := cmp.Or(g.checkUsableLocked(), g.checkShareLocked(), g.checkFrozenLocked()); fault != nil {
		return nil, nil, fault
	}
	s := g.sender
	now := time.Now()
	session := s.shares.sessionLocked(r)
	session.activeAt = now
	if m, ok := g.native.members[r.Member].(*shareMember); ok {
		m.requestedAt = now
	}
	g.idleFrom = now
	session.recallUnseenLocked(r.Seen, now)
	acks := session.acknowledgeLocked(r, now)
	for _, one := range r.Partitions {
		if one.IsMoved {
			session.recallLocked(one.Partition, now)
		}
	}
	var fetch *shareFetch
	if r.Ending != share.Continues {
		session.endLocked(r.Ending, now)
	} else if r.RecordsMax > 0 && !acks.awaitsLetters() { // the locks of new records could expire during that wait
		fetch = session.beginFetchLocked(r, now)
	}
	acks.storeLocked(s)
	s.startLocked()
	s.signal()
	return acks, fetch, nil
}

// endShare returns the reply with the records of a fetch, which may be nil.
func (g *Group) endShare(fetch *shareFetch) share.Reply {
	g.mu.Lock()
	fetch.endLocked()
	reply := share.Reply{Mark: share.Mark{Run: g.sender.replies.run, Delivery: g.sender.members.Deliveries()}, LockTime: g.set.Records.AckWait}
	if waits := g.set.Records.Backoff; len(waits) > 0 {
		reply.LockTime = slices.Min(waits)
	}
	g.mu.Unlock()
	fetch.addTo(&reply)
	return reply
}

// sessionLocked returns the session of a request, and adds it if necessary.
func (all *shareSessions) sessionLocked(r *share.Request) *shareSession {
	if session := all.byID[r.Session]; session != nil {
		return session
	}
	s := all.sender
	session := &shareSession{id: r.Session, member: r.Member, broker: r.Broker, epochs: make(map[group.Partition]record.Epoch)}
	session.consumer = s.addLocked(session)
	session.consumer.isShareSession = true
	s.members.AddFetcher(session.consumer.id)
	put(&all.byID, r.Session, session)
	return session
}

// recallUnseenLocked takes back the records of a reply that the client has not got.
func (ss *shareSession) recallUnseenLocked(seen share.Mark, now time.Time) {
	s := ss.consumer.sender
	ss.fetch.endLocked()
	if seen.Run != s.replies.run {
		seen.Delivery = 0
	}
	if ss.newest <= seen.Delivery {
		return
	}
	ss.newest = seen.Delivery
	for _, p := range s.parts.list {
		p.records.Recall(now, ss.consumer.id, seen.Delivery)
	}
}

// recallLocked takes back the records of a partition with another leader, because clients do not acknowledge them any
// more. Their deliveries do not count.
func (ss *shareSession) recallLocked(at group.Partition, now time.Time) {
	if _, wasFetched := ss.epochs[at]; !wasFetched {
		return
	}
	delete(ss.epochs, at)
	ss.fetch.endLocked()
	if p := ss.consumer.sender.parts.byName[at]; p != nil {
		p.records.Recall(now, ss.consumer.id, 0)
	}
}

// recallMovedLocked calls recallLocked for the partitions that the session's broker has lost. That broker may have died.
func (ss *shareSession) recallMovedLocked(now time.Time) {
	env := ss.consumer.sender.group.env
	for at, epoch := range ss.epochs {
		t := env.topics.lookup(at.Topic)
		if t == nil || int32(at.ID) >= t.Meta.Partitions {
			continue
		}
		if a, ok := env.logs.assignment(t, at.ID); ok && a.Epoch > epoch && a.Leader != ss.broker {
			ss.recallLocked(at, now)
		}
	}
}

// endLocked removes the session, and releases its records.
func (ss *shareSession) endLocked(why share.Ending, now time.Time) {
	m := ss.consumer
	s := m.sender
	ss.recallMovedLocked(now)
	if s.members.InFlight(m.id) > 0 {
		for _, p := range s.parts.list {
			if why == share.Dropped {
				p.records.Recall(now, m.id, 0)
			}
			p.records.Leave(now, m.id)
			s.giveUpLocked(p, now)
			if p.records.Changed() {
				s.changedLocked(p, now)
			}
		}
	}
	s.members.Remove(m.id)
	delete(s.consumers, m.id)
	delete(s.shares.byID, ss.id)
}

// shareIdleTime is how long a session without records and requests keeps its part of max_ack_pending.
const shareIdleTime = 2 * time.Second

// checkLocked follows changes of leaders, and removes the idle sessions.
func (all *shareSessions) checkLocked(now time.Time) {
	for _, session := range all.byID {
		session.recallMovedLocked(now)
		if session.fetch == nil && session.inFlightLocked() == 0 && now.Sub(session.activeAt) > shareIdleTime {
			session.endLocked(share.Dropped, now)
			all.sender.signal() // the goroutine may end
		}
	}
}

func (ss *shareSession) inFlightLocked() int {
	return ss.consumer.sender.members.InFlight(ss.consumer.id)
}

// progressOfLocked returns the records in flight at the sessions of a member, and when it last finished one.
func (all *shareSessions) progressOfLocked(member string) (inFlight int, finishedAt time.Time) {
	for _, session := range all.byID {
		if session.member == member {
			inFlight += session.inFlightLocked()
		}
	}
	if s := all.sender.native.sessions[member]; s != nil {
		finishedAt = s.committed
	}
	return inFlight, finishedAt
}

// originLocked returns the origin of the deliveries from a partition. It differs for a later group of the same name.
func (s *sender) originLocked(p *sharedPartition) share.Origin {
	h := fnv.New32a()
	_, _ = h.Write([]byte(s.group.meta.ID))
	return share.Origin{Run: p.runs.current, Stamp: int64(h.Sum32()) + p.stamp}
}

// A session is no Member and has no connection here, so most calls of Receiver mean nothing to it.

func (*shareSession) Silent(time.Time) bool { return false }
func (*shareSession) Unconfirmed() int64    { return 0 }
func (*shareSession) End(*errcode.Error)    {}
func (*shareSession) Moved()                {}
