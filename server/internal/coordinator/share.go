package coordinator

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/source"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// sharing sends records to the queue subscriptions of a group: each record to any of them, or with share=partitions to
// the owner of its partition. While there are subscriptions, one goroutine reads the log and sends the records, see
// deliver.go. It alone uses the cursors; everything else is guarded by the group's lock.
type sharing struct {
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
	out     Delivery // that is being sent

	parts    partitionTable
	filter   source.Filter
	deferred []Ack                     // see deferLocked
	delays   map[entry.LogID]time.Time // with share=partitions: ends of the pauses after -NAK, also for later owners

	api     apiConsumer
	letters deadLetters
	saving  saving
	replies replies
	counts  counts
}

// saving is the state of storing the progress, see progress.go.
type saving struct {
	failed  atomic.Bool            // changes were not stored
	due     time.Time              // when changes are stored; zero: there are none
	waiting []func(*errcode.Error) // for the next changes to be stored
}

// replies is what reply subjects are made of, see subjectLocked.
type replies struct {
	streams   map[string]string // names of topics by their names in reply subjects
	subjects  jetstream.SubjectWriter
	delivered uint64 // deliveries in this term
}

// counts are what GROUP INFO reports.
type counts struct {
	lost      int64 // upper bound of the records that members did not receive
	givenUp   int64 // records that have failed too often
	givenUpAt int64 // when the last one was given up, in milliseconds since the epoch; 0: unknown
	staleAcks int64 // acknowledgements without effect
}

// sharedPartition is the state of one partition.
type sharedPartition struct {
	at          group.Partition
	removed     bool // the group has no such partition any more, or another object for it
	topicID     string
	records     *group.Records
	log         *commitlog.Partition // nil: not opened
	truncations uint64               // of log, as far as they are known to records
	removals    uint64               // the same for the version of its removed records
	skipped     int64                // before records was created
	moves       int64                // how often the position was moved
	stamp       int64                // generation in reply subjects
	changed     bool                 // not stored
	incomplete  bool                 // changes could not be stored: store everything
	stored      storedProgress
	pausedUntil time.Time // the log cannot be read, or the owner has asked for a pause
	owner       *Consumer // with share=partitions
	revoked     bool      // the owner gets no more records

	fresh, again source.Source // used by the goroutine
}

// Receiver is a queue subscription. Its methods are called with the group locked: they must not block or call the
// coordinator.
type Receiver interface {
	// Send queues a record for the client.
	Send(d *Delivery) SendResult
	// Silent reports whether the client may be dead, and finds out by PING.
	Silent(now time.Time) bool
	// Unconfirmed returns how many records were sent since the client's last sign of life.
	Unconfirmed() int64
	// End reports that the subscription gets no more records.
	End(reason *errcode.Error)
	// Moved reports that the coordinator's term has ended. It is the last call; the subscription has to join again.
	Moved()
}

// Waiter is a Receiver that wants to know when there is nothing to deliver.
type Waiter interface {
	Receiver
	// Begin reports that the group looks for records again, and that Send will not be called before.
	Begin()
	// Idle reports that the member has got all records that there are.
	Idle()
	// Wants reports whether a client waits for a record. After false, Consumer.Progress is called when one does.
	Wants() bool
}

// Delivery is a record on its way to a member. It is valid during the call.
type Delivery struct {
	Log      *commitlog.Partition
	Offset   record.Offset
	Record   *record.Record
	Reply    []byte // subject for the acknowledgement; empty: none is needed
	Explicit bool   // the client acknowledges the record
	Number   uint64 // of this delivery in the group, from 1 on in each term
}

// SendResult is the result of Receiver.Send.
type SendResult uint8

// The results of sending.
const (
	Sent         SendResult = iota
	SentLast                // the subscription has ended with this record
	SentComplete            // Consumer.Progress will not report the record
	Full                    // the record was not queued. Consumer.Progress is called when there is room
	Ended                   // the record was not queued, because the subscription has ended
)

// Consumer is the membership of a queue subscription.
type Consumer struct {
	sharing  *sharing
	id       group.Consumer
	memberID string
	to       Receiver
	waits    Waiter       // the same; nil: it does not want to know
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
	tenure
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

func newSharing(core *groupCore, positions *positionSet, topics *topicSet, native *nativeMembers) *sharing {
	s := &sharing{
		group:     core,
		positions: positions,
		topics:    topics,
		native:    native,
		consumers: make(map[group.Consumer]*Consumer),
		wake:      make(chan struct{}, 1),
		delays:    make(map[entry.LogID]time.Time),
		parts:     partitionTable{byName: make(map[group.Partition]*sharedPartition)},
		api:       newAPIConsumer(&core.meta),
		replies:   replies{streams: make(map[string]string)},
	}
	s.letters = deadLetters{group: core, parts: &s.parts, progress: s, box: semaphore.NewWeighted(1)}
	s.setMembers()
	return s
}

// signal wakes the goroutine.
func (s *sharing) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// QueueRequest describes a queue subscription.
type QueueRequest struct {
	Pattern   string
	Queue     string
	MustExist bool // do not create the group
	// Existing has the ids of the topics that existed when the client subscribed. Others that match are read from their
	// first record.
	Existing []string
	Client   answer.Client
}

// Subscribe makes a queue subscription a member of its group, which is created if necessary. It gets records after
// Start.
func (c *Coordinator) Subscribe(ctx context.Context, r QueueRequest, to Receiver) (*Consumer, *errcode.Error) {
	name := group.QueueName(r.Pattern, r.Queue)
	if err := group.CheckName(name); err != nil {
		return nil, err
	}
	g, err := c.groups.find(ctx, name)
	if err != nil && err.Code == errcode.UnknownGroup && !r.MustExist {
		g, _, err = c.groups.ensure(ctx, catalog.Group{Name: name, Settings: group.QueueSettings().Text()})
	}
	if err != nil {
		return nil, err
	}
	c.env.logs.refreshMatching(r.Pattern)
	m, err := g.addSubscription(&r, to)
	if err == nil && m.confirming {
		err = m.confirmStart(ctx)
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

// confirmStart waits until the replicas have the group's start positions. Without them, the next coordinator would
// begin at a later "now" and skip records. After an error, the member is removed.
func (m *Consumer) confirmStart(ctx context.Context) *errcode.Error {
	g := m.sharing.group
	err := g.env.stateLog.Confirm(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.confirming = false; err == nil && m.left {
		err = cmp.Or(g.env.stateLog.Ended(), g.errDeleted("subscribe again"))
	}
	if err == nil && m.sharing.positions.unstored {
		err = errcode.New(errcode.StorageUnavailable, "the start of group "+g.meta.Name+" is not stored yet", "see the server's log, then subscribe again")
	}
	if err != nil {
		m.asked = true
		m.sharing.leaveLocked(m)
	}
	return err
}

// addSubscription adds a member, and begins to store where the group starts.
func (g *Group) addSubscription(r *QueueRequest, to Receiver) (*Consumer, *errcode.Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.admitLocked("subscribe again"); err != nil {
		return nil, err
	}
	created := g.topics.noteCreatedSinceLocked(r)
	if g.share == nil {
		g.share, g.topics.stale = newSharing(&g.groupCore, &g.positions, &g.topics, &g.native), true
	}
	m := g.share.addLocked(to)
	first := len(g.native.members) == 0
	m.session = session{client: r.Client, timeout: request.SessionDefault, joined: time.Now()}
	g.native.addLocked(m.memberID, m, &m.session, []string{r.Pattern})
	if first || g.topics.stale || created { // "from now" means this moment
		g.updateTopicsLocked(time.Now())
	}
	m.confirming = !g.positions.isStartStoredLocked() && g.env.stateLog.IsReplicated() && !g.meta.Volatile
	return m, nil
}

// noteCreatedSinceLocked notes the topics that were created after the subscription, and reports whether there are any.
func (ts *topicSet) noteCreatedSinceLocked(r *QueueRequest) (found bool) {
	existing := make(map[string]bool, len(r.Existing))
	for _, id := range r.Existing {
		existing[id] = true
	}
	for _, t := range ts.group.env.broker.Topics().All() {
		if !existing[t.Meta.ID] && address.Match(r.Pattern, t.Meta.Name) && !ts.created[t.Meta.ID] {
			ts.noteCreatedLocked(t.Meta.ID)
			found = true
		}
	}
	return found
}

func (s *sharing) addLocked(to Receiver) *Consumer {
	s.lastID++
	m := &Consumer{sharing: s, id: s.lastID, memberID: "s-" + datadir.RandomID()[:12], to: to}
	m.waits, _ = to.(Waiter)
	s.consumers[m.id] = m
	return m
}

// Start begins the delivery. Call it when the answer to SUB was sent.
func (m *Consumer) Start() {
	s := m.sharing
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	if m.left || m.started {
		return
	}
	m.started = true
	if s.isPacedLocked(m) {
		s.members.AddPaced(m.id)
	} else {
		s.members.Add(m.id)
	}
	if s.api.name != "" {
		for _, p := range s.parts.list {
			p.records.Adopt(m.id)
		}
	}
	if !s.group.sharesRecords() && !m.owns {
		s.joinLocked(m)
	}
	s.startLocked()
	s.signal()
}

// isPacedLocked reports whether the group chooses a member's window. JetStream's clients do that themselves.
func (s *sharing) isPacedLocked(m *Consumer) bool {
	return s.group.sharesRecords() && s.group.set.Records.Explicit && m.waits == nil
}

// startLocked starts the goroutine unless it runs.
func (s *sharing) startLocked() {
	if s.running || s.group.env.ctx.Err() != nil {
		return
	}
	s.running = true
	for _, p := range s.parts.list {
		if p.log != nil {
			p.log.Watch(s.wake)
		}
	}
	s.group.env.tasks.Go(s.run)
}

// Progress reports that the socket has accepted this number of records, in their order, or that there is room again.
// The connection's writer calls it.
func (m *Consumer) Progress(records int) {
	m.accepted.Add(int64(records))
	m.ready.Store(true)
	m.sharing.signal()
}

// Leave ends the membership at the client's request. Records that were queued for it are still sent.
func (m *Consumer) Leave() {
	m.sharing.group.mu.Lock()
	defer m.sharing.group.mu.Unlock()
	m.asked = true
	m.sharing.leaveLocked(m)
}

// Stop works like Leave for a client that acknowledges no further records. Its application has seen those up to the
// delivery with the reply subject seen, or none if that is nil. Other members get the records in flight at once, and
// the unseen deliveries do not count.
func (m *Consumer) Stop(seen *jetstream.Delivery) {
	s := m.sharing
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	if now := time.Now(); s.group.set.Records.Explicit && !m.left {
		last := uint64(0)
		if seen != nil && seen.Run == s.group.env.run {
			last = seen.Count + s.members.Deliveries() - s.replies.delivered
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
func (s *sharing) releaseAllLocked(m *Consumer, now time.Time, innocent bool) {
	s.blameLocked(m, innocent)
	for _, p := range s.parts.list {
		if p.records.Leave(now, m.id); p.records.Changed() {
			s.changedLocked(p, now)
		}
	}
}

func (s *sharing) blameLocked(m *Consumer, innocent bool) {
	for _, p := range s.parts.list {
		p.records.Blame(m.id, innocent)
	}
}

func (s *sharing) leaveLocked(m *Consumer) {
	if !m.left {
		s.blameLocked(m, false)
		m.left, m.releaseBy = true, time.Now().Add(releaseTime)
		s.members.Remove(m.id)
		if !m.owns {
			s.native.removeLocked(m.memberID)
		}
		s.group.scheduleLocked(0)
		s.signal()
	}
	s.releaseOwnedLocked(time.Now())
	s.dropLocked(m)
}

// dropLocked forgets a member whose subscription was ended when all its records were sent.
func (s *sharing) dropLocked(m *Consumer) {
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
	s := m.sharing
	if stored := s.disconnect(m, innocent); stored != nil {
		select {
		case <-stored:
		case <-time.After(lastSaveTime): // the disk hangs, and a stop of the server waits for this connection
		}
	}
}

// disconnect returns a channel that reports when the progress is stored, if m was the last member.
func (s *sharing) disconnect(m *Consumer, innocent bool) <-chan *errcode.Error {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	if m.finished.Load() {
		return nil
	}
	now := time.Now()
	s.collectLocked(m, now)
	if !m.asked && !s.group.set.Records.Explicit {
		s.counts.lost += m.to.Unconfirmed()
	}
	s.releaseAllLocked(m, now, innocent)
	m.sent, m.asked = nil, true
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
func (s *sharing) collectLocked(m *Consumer, now time.Time) {
	n := int(m.accepted.Swap(0))
	if s.group.set.Records.Explicit { // the client reports what is done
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
		if run.From = done.To; run.From == run.To {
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
	m.left, m.tenure = true, tenure{}
	m.sharing.members.Remove(m.id)
	m.sharing.releasePartitionsLocked(func(p *sharedPartition) bool { return p.owner == m })
	if m.confirming {
		return
	}
	m.to.End(errcode.New(errcode.UnknownGroup, "this subscription is no member of group "+name+" any more: "+reason, "subscribe again"))
}

// Moved implements Member.
func (m *Consumer) Moved(string) {
	if !m.left && !m.confirming {
		m.to.Moved()
	}
}

// Idle implements Member. A silent member gets no records, but stays a member, see checkLocked.
func (m *Consumer) Idle(time.Time) time.Duration { return 0 }

// Ping implements Member.
func (m *Consumer) Ping() {}

func (s *sharing) infoLocked() *answer.RecordsInfo {
	info := &answer.RecordsInfo{Lost: s.counts.lost, GivenUp: s.counts.givenUp, StaleAcks: s.counts.staleAcks}
	if time.Now().Before(s.api.pauseEnd) {
		info.PausedUntil = s.api.pauseEnd.UTC()
	}
	if s.counts.givenUpAt != 0 {
		info.LastGivenUp = time.UnixMilli(s.counts.givenUpAt).UTC()
	}
	if s.letters.failure != nil {
		info.DeadLetterError = s.letters.failure.Error()
	}
	for _, p := range s.parts.list {
		inFlight, delayed := p.records.Count()
		info.InFlight += inFlight
		info.Delayed += delayed
	}
	return info
}

// lagLocked sets the progress in one partition as it is now, which may not be stored yet.
func (s *sharing) lagLocked(lag *answer.PartitionLag) {
	if p := s.parts.byName[group.Partition{Topic: lag.Topic, ID: lag.Partition}]; p != nil {
		next, done := p.reportedLocked()
		lag.Offset, lag.Done = next, done.Count()
		lag.Skipped = p.skipped + p.records.Skipped()
		lag.Lag = p.revivedLocked()
	}
}

// retireLocked drops all subscriptions after the term.
func (s *sharing) retireLocked() {
	for _, m := range s.consumers {
		m.left = true
		m.finished.Store(true)
	}
	clear(s.consumers)
}

// partitionTable has the partitions from which a group delivers records.
type partitionTable struct {
	byName   map[group.Partition]*sharedPartition
	list     []*sharedPartition // the same, in any order
	replaced []*sharedPartition // removed while the goroutine may use their cursors
}

func (t *partitionTable) add(p *sharedPartition) {
	t.byName[p.at] = p
	t.list = append(t.list, p)
}

func (t *partitionTable) remove(p *sharedPartition) {
	delete(t.byName, p.at)
	t.list = slices.DeleteFunc(t.list, func(other *sharedPartition) bool { return other == p })
}

// releaseReplaced releases the cursors of removed partitions. Only the goroutine may call it.
func (t *partitionTable) releaseReplaced() {
	for _, p := range t.replaced {
		p.fresh.Release()
		p.again.Release()
	}
	t.replaced = nil
}

// letterProgress is how dead letters change the progress of their group.
type letterProgress interface {
	// buriedLocked marks the record of a letter as done.
	buriedLocked(l deadLetter, now time.Time)
	// answerSoonLocked stores the progress without delay, and then calls the answers.
	answerSoonLocked(answers []func(*errcode.Error))
	saveLocked(done func(*errcode.Error))
}

func (s *sharing) answerSoonLocked(answers []func(*errcode.Error)) {
	s.saving.waiting = append(s.saving.waiting, answers...)
	if len(s.saving.waiting) > 0 {
		s.saving.due = time.Now()
		s.startLocked()
		s.signal()
	}
}

// addLocked queues a letter.
func (dl *deadLetters) addLocked(l deadLetter) { dl.queue = append(dl.queue, l) }

// startLocked starts the goroutine that stores the queued letters, unless it runs.
func (dl *deadLetters) startLocked() {
	if len(dl.queue) > 0 && !dl.burying {
		dl.burying = true
		dl.group.env.tasks.Go(dl.run)
	}
}

// postponeLocked leaves letters to the next redrive.
func (dl *deadLetters) postponeLocked(letters []group.Copy) {
	dl.redriven = dl.redriven.WithWaiting(letters)
	dl.unsaved = true
}
