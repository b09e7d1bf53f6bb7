package coordinator

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Consumer is the membership of a queue subscription. A share session also gets its records through one.
type Consumer struct {
	sender   *sender
	id       group.Consumer
	memberID string
	receiver Receiver
	waiter   Waiter // the same; nil: the receiver is no Waiter

	isShareSession bool

	accepted atomic.Int64 // records that the socket has accepted, and that are still in sent
	ready    atomic.Bool  // Progress was called
	finished atomic.Bool  // see Finished

	// Guarded by the group's lock.
	sent       []sentRun // records that the socket has not accepted, in order
	confirming bool      // Subscribe has not returned, and reports the end of the membership itself
	started    bool
	silent     bool
	left       bool // gets no more records
	asked      bool // the client has ended the subscription, so nothing that was sent counts as lost
	session    session
	stall      cursor.Stall
	ownership
}

// sentRun is consecutive records of one partition.
type sentRun struct {
	part *sharedPartition
	group.Range
}

func (m *Consumer) noteSent(p *sharedPartition, off record.Offset) {
	if n := len(m.sent); n > 0 && m.sent[n-1].part == p && m.sent[n-1].To == off {
		m.sent[n-1].To++
		return
	}
	m.sent = append(m.sent, sentRun{p, group.Range{From: off, To: off + 1}})
}

// Start begins the delivery. Call it when the answer to SUB was sent.
func (m *Consumer) Start() {
	if m.start() {
		m.sender.group.effects.tick() // it cancels the tick at the inactive threshold, which would only wake the server
	}
}

// start reports whether the member has started, and serves the clients of a JetStream consumer.
func (m *Consumer) start() (isForAPI bool) {
	s := m.sender
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	if m.left || m.started {
		return false
	}
	m.started = true
	switch {
	case s.group.dispatch.isPacedLocked(s, m):
		s.members.AddPaced(m.id)
	case m.waiter != nil:
		s.members.AddJetStream(m.id)
	default:
		s.members.Add(m.id)
	}
	if s.api.name != "" {
		for _, p := range s.parts.list {
			p.records.Adopt(m.id)
		}
	}
	s.group.dispatch.startLocked(s, m)
	s.reportMissedLocked()
	s.startLocked()
	s.signal()
	return m.waiter != nil && s.api.name != ""
}

// Progress reports that the socket has accepted this number of records, in their order, or that there is room again.
// The connection's writer calls it.
func (m *Consumer) Progress(records int) {
	m.accepted.Add(int64(records))
	m.ready.Store(true)
	m.sender.signal()
}

// Leave ends the membership at the client's request. Records that were queued for it are still sent.
func (m *Consumer) Leave() {
	m.sender.group.mu.Lock()
	defer m.sender.group.mu.Unlock()
	m.asked = true
	m.sender.leaveLocked(m)
}

// Stop works like Leave for a client that acknowledges no further records. Its application has seen those up to the
// delivery with the reply subject seen, or none if that is nil. Other members get the records in flight at once, and
// the unseen deliveries do not count.
func (m *Consumer) Stop(seen *jetstream.Delivery) {
	s := m.sender
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	if now := time.Now(); s.group.set.Records.Explicit && !m.left {
		last := uint64(0)
		if seen != nil {
			last = s.numberOfLocked(seen)
		}
		for _, p := range s.parts.list {
			p.records.Recall(now, m.id, last)
		}
		s.releaseAllLocked(m, now, false)
	}
	m.asked = true
	s.leaveLocked(m)
}

// releaseAllLocked makes the records available again that a member has in flight. innocent is as in Records.Blame.
func (s *sender) releaseAllLocked(m *Consumer, now time.Time, innocent bool) {
	s.blameLocked(m, innocent)
	for _, p := range s.parts.list {
		p.records.Leave(now, m.id)
		if p.records.Changed() {
			s.changedLocked(p, now)
		}
	}
}

func (s *sender) blameLocked(m *Consumer, innocent bool) {
	for _, p := range s.parts.list {
		p.records.Blame(m.id, innocent)
	}
}

func (s *sender) leaveLocked(m *Consumer) {
	if !m.left {
		s.blameLocked(m, false)
		m.left = true
		m.releaseBy = time.Now().Add(releaseTime)
		s.members.Remove(m.id)
		if !m.owns {
			s.native.removeLocked(m.memberID)
		}
		s.group.scheduleLocked(0)
		s.signal()
	}
	s.group.dispatch.releaseLocked(s, time.Now())
	s.dropLocked(m)
}

// dropLocked forgets a member whose subscription was ended when all its records were sent.
func (s *sender) dropLocked(m *Consumer) {
	if m.left && m.asked && len(m.sent) == 0 && !m.owns {
		delete(s.consumers, m.id)
		m.finished.Store(true)
	}
}

// Finished reports that the member has left and Disconnect has no effect.
func (m *Consumer) Finished() bool { return m.finished.Load() }

// lastSaveTime is how long the last member waits until its progress is stored.
const lastSaveTime = 2 * time.Second

// Disconnect ends the membership because the connection has ended. Records that the socket has not accepted go to other
// members. With innocent, a broker has ended the connection, and not the client. Progress must not be called any more.
func (m *Consumer) Disconnect(innocent bool) {
	s := m.sender
	if stored := s.disconnect(m, innocent); stored != nil {
		select {
		case <-stored:
		case <-time.After(lastSaveTime): // the disk hangs, and a stop of the server waits for this connection
		}
	}
}

// disconnect returns a channel that reports when the progress is stored, if m was the last member.
func (s *sender) disconnect(m *Consumer, innocent bool) <-chan *errcode.Error {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	if m.finished.Load() {
		return nil
	}
	now := time.Now()
	s.collectLocked(m, now)
	if !m.asked && !s.group.set.Records.Explicit {
		s.counts.lost += m.receiver.Unconfirmed()
	}
	s.releaseAllLocked(m, now, innocent)
	m.sent = nil
	m.asked = true
	s.leaveLocked(m) // nothing is in flight
	s.signal()
	if len(s.consumers) > 0 {
		return nil
	}
	stored := make(chan *errcode.Error, 1)
	s.saveLocked(func(err *errcode.Error) { stored <- err })
	return stored
}

// collectLocked marks the records as done that the socket has accepted.
func (s *sender) collectLocked(m *Consumer, now time.Time) {
	n := int(m.accepted.Swap(0))
	if s.group.set.Records.Explicit { // the client acknowledges each record
		return
	}
	if n > 0 {
		m.session.committed = now
	}
	complete := 0 // runs
	for i := 0; n > 0; i++ {
		run := &m.sent[i]
		done := group.Range{From: run.From, To: min(run.To, run.From+record.Offset(n))}
		n -= int(done.To - done.From)
		run.From = done.To
		if run.From == run.To {
			complete++
		}
		if !run.part.removed {
			run.part.records.AckRange(done)
			s.changedLocked(run.part, now)
		}
	}
	m.sent = slices.Delete(m.sent, 0, complete)
	s.dropLocked(m)
}

// Fence implements Member.
func (m *Consumer) Fence(name, reason string) {
	m.left = true
	m.ownership = ownership{}
	m.sender.members.Remove(m.id)
	m.sender.releasePartitionsLocked(func(p *sharedPartition) bool { return p.owner == m })
	m.sender.signal() // the goroutine ends with a deleted group
	if m.confirming {
		return
	}
	m.receiver.End(errcode.New(errcode.UnknownGroup, "this subscription is not a member of group "+name+" any more: "+reason, "subscribe again"))
}

// Moved implements Member.
func (m *Consumer) Moved(string) {
	if !m.left && !m.confirming {
		m.receiver.Moved()
	}
}

// Idle implements Member. A silent member gets no records, but stays a member, see checkLocked.
func (m *Consumer) Idle(time.Time) time.Duration { return 0 }

// Ping implements Member.
func (m *Consumer) Ping() {}
