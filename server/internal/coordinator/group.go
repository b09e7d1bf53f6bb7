package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classic"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Member is the client of a membership. Its methods are called with the group locked: they must not block or call the
// coordinator.
type Member interface {
	Assign(name string, generation group.Generation, positions []group.Position)
	Revoke(name string, generation group.Generation, partitions []group.Partition)
	// Fence reports that the client is no member any more.
	Fence(name, reason string)
	// Moved reports that the coordinator's term has ended. The client has to join at the next coordinator.
	Moved(name string)
	// Idle returns how long the client has sent nothing; 0 if it does not answer PING.
	Idle(now time.Time) time.Duration
	Ping()
}

// Group is a running group. Its methods do what concerns several of its parts.
//
// Each part owns its state, and uses the core and the parts that are listed before it. All share the lock of the core,
// because one entry stores members, positions and progress as of one moment.
type Group struct {
	groupCore
	positions positionSet
	topics    topicSet
	native    nativeMembers
	share     *sharing    // nil: members share partitions, and none was a queue subscription
	kinds     memberKinds // native, and each other kind that has used the group

	admin      iolock.Mutex // held during changes of the metadata, without mu
	unregister func(*Group) // removes a deleted group from its registry
}

// session is the connection of a member.
type session struct {
	client            answer.Client
	timeout           time.Duration
	joined, committed time.Time                         // committed is zero before the first commit
	refusal           func(isQueue bool) *errcode.Error // see Joiner; nil for a queue subscription
}

// sharesRecords reports whether each record goes to any member. Otherwise each partition belongs to one member.
func (g *groupCore) sharesRecords() bool { return g.kind == group.ShareRecords }

// begin starts the time after which a group without members is deleted. Call it when the coordinator has the group.
func (g *Group) begin() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inherited && g.share != nil && g.share.isPulled() { // clients may work on records of the last term
		g.idleFrom = g.idleFrom.Add(g.set.Records.AckWait)
	}
	if g.set.Inactive > 0 {
		g.scheduleLocked(g.set.Inactive)
	}
	if g.meta.Transient {
		g.scheduleLocked(0)
	}
}

// Limits of a session.
// membersMax limits the members of one group.
const membersMax = 10_000

// Membership is one client's part in a group.
type Membership struct {
	group  *Group
	member Member
	ID     string
}

// Joiner is the client that joins a group.
type Joiner struct {
	answer.Client
	User string // empty: there are no users
	// Refusal returns an error if the client may not be a member. It is called with the group locked.
	Refusal func(isQueue bool) *errcode.Error
}

// Join adds a client to a group, which is created if necessary. The client gets its first partitions after Start.
func (c *Coordinator) Join(ctx context.Context, r request.Join, from Joiner, m Member) (*Membership, group.Generation, *errcode.Error) {
	name := r.Group
	if err := r.Check(); err != nil {
		return nil, 0, err
	}
	if err := group.CheckName(name); err != nil {
		return nil, 0, err
	}
	g, _, err := c.groups.ensure(ctx, catalog.Group{Name: name, Settings: group.DefaultSettings().Text()})
	if err != nil {
		return nil, 0, err
	}
	if g.sharesRecords() {
		return nil, 0, group.ErrShareRecords(name)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.admitLocked("join again"); err != nil {
		return nil, 0, err
	}
	if err := from.Refusal(g.isQueueLocked()); err != nil { // Expel may have passed the group just now
		return nil, 0, err
	}
	if user := g.state.UserOf(r.Member); user != "" && from.User != "" && user != from.User {
		return nil, 0, errcode.New(errcode.NotAllowed, fmt.Sprintf("member %s of group %s belongs to another user", r.Member, name), "choose another member id")
	}
	static := r.Member != ""
	if !static {
		r.Member = "m-" + datadir.RandomID()[:12]
	}
	if old := g.native.members[r.Member]; old != nil {
		old.Fence(name, "another client has joined with the member id "+r.Member)
	}
	now := time.Now()
	conn := &session{client: from.Client, timeout: r.Session, joined: now, refusal: from.Refusal}
	if g.native.members == nil { // the first member of the term replaces the stored patterns
		g.topics.patterns = nil
	}
	g.native.addLocked(r.Member, nil, conn, r.Patterns) // effects of the Join are not for the new client
	g.topics.stale = true
	g.stepLocked(now, group.Join{Member: r.Member, User: from.User, Static: static, Patterns: r.Patterns, Session: r.Session})
	g.native.members[r.Member] = m
	return &Membership{group: g, member: m, ID: r.Member}, g.state.Generation(), nil
}

// IsQueue reports whether a group serves a queue or consumer of the topic in its name.
func (c *Coordinator) IsQueue(ctx context.Context, name string) (bool, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return false, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.isQueueLocked(), nil
}

func (g *Group) isQueueLocked() bool {
	pattern, _, scoped := strings.Cut(g.meta.Name, ":")
	isOfPattern := func(p group.StoredPosition) bool { return address.Match(pattern, p.Topic) }
	return scoped && (g.share != nil || g.set.Records.Explicit || slices.ContainsFunc(g.state.Positions(), isOfPattern))
}

// Expel ends the memberships of clients that have lost the permission since their Join. Kafka's members outlive their
// connections, so refused decides about them by their user.
func (c *Coordinator) Expel(refused func(user, group string, isQueue bool) bool) {
	for _, g := range c.groups.all() {
		g.mu.Lock()
		if c.Runs() {
			isQueue := g.isQueueLocked()
			isRefused := func(user string) bool { return refused(user, g.meta.Name, isQueue) }
			g.kinds.endLocked(ending{cause: rightsChanged, isQueue: isQueue, refused: isRefused})
		}
		g.mu.Unlock()
	}
}

// expelLocked ends a membership, and reports the reason to the client.
func (n *nativeMembers) expelLocked(id string, now time.Time, reason string) {
	n.members[id].Fence(n.group.meta.Name, reason)
	effects, _ := n.group.state.Step(now, group.Leave{Member: id})
	n.removeLocked(id)
	n.group.effects.runLocked(effects)
}

// forgetPatternsLocked forgets the topics of members that have left. They were kept until the next member joins.
func (n *nativeMembers) forgetPatternsLocked() {
	if len(n.members) == 0 {
		maps.DeleteFunc(n.topics.patterns, func(id string, _ []string) bool { return !n.group.state.HasMember(id) })
	}
}

// Start has the member get its partitions. Call it when the answer to JOIN was sent.
func (m *Membership) Start() {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	m.group.scheduleLocked(0)
}

// HasMoved reports whether the membership has ended with the term of its coordinator.
func (m *Membership) HasMoved() bool { return !m.group.env.stateLog.Runs() }

// step applies an event of this member, unless another client has taken its place.
func (m *Membership) step(e group.Event) *errcode.Error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.native.members[m.ID] != m.member {
		return group.ErrGone(m.group.meta.Name)
	}
	effects, err := g.state.Step(time.Now(), e)
	if err != nil {
		return g.state.Refusal(g.meta.Name, err)
	}
	g.runLocked(effects)
	return nil
}

// Accept confirms that the member no longer reads the partitions that were revoked up to a generation.
func (m *Membership) Accept(generation group.Generation) *errcode.Error {
	return m.step(group.Accept{Member: m.ID, Generation: generation})
}

// Leave ends the membership. On return the partitions are free for other members.
func (m *Membership) Leave() *errcode.Error { return m.end(group.Leave{Member: m.ID}) }

// Disconnect ends the membership because the connection has ended. A client that chose its member id keeps its
// partitions until its session ends.
func (m *Membership) Disconnect() { _ = m.end(group.Disconnect{Member: m.ID}) }

func (m *Membership) end(e group.Event) *errcode.Error {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.native.members[m.ID] != m.member {
		return group.ErrGone(m.group.meta.Name)
	}
	effects, err := g.state.Step(time.Now(), e)
	g.native.removeLocked(m.ID)
	if err == nil {
		g.runLocked(effects)
	}
	g.scheduleLocked(0)
	return nil
}

func (n *nativeMembers) removeLocked(id string) {
	delete(n.members, id)
	delete(n.sessions, id)
	if len(n.members) == 0 {
		n.group.idleFrom = time.Now() // the patterns stay, see topicsChanged
	} else if !n.group.state.HasMember(id) {
		delete(n.topics.patterns, id)
	}
}

// Commit moves the positions of partitions that the member owns. done is called once, when they are stored or could not
// be; it must not block.
func (m *Membership) Commit(generation group.Generation, positions []group.Position, done func(*errcode.Error)) {
	g := m.group
	ends, err := g.positions.checkEnds(positions)
	if err != nil {
		done(err)
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.native.members[m.ID] != m.member {
		done(group.ErrGone(m.group.meta.Name))
		return
	}
	for _, p := range positions {
		g.positions.followElectionLocked(p.Partition)
	}
	for _, start := range ends { // counts the records that were deleted before the group read them
		if next, ok := g.state.Next(start.Partition); ok && next < start.Next {
			g.stepLocked(time.Now(), group.Trim{Position: start})
		}
	}
	change := g.positions.newCommitLocked(m, positions)
	if _, err := g.state.Step(time.Now(), group.Commit{Member: m.ID, Generation: generation, Positions: positions}); err != nil {
		done(g.state.Refusal(g.meta.Name, err))
		return
	}
	g.native.sessions[m.ID].committed = time.Now()
	g.saveLocked(group.Save{Positions: positions}, g.positions.trackLocked(change, done))
}

// checkEnds returns an error if a position is beyond the end of its log. Otherwise it returns the start of each log
// that does not begin at offset 0, if the position is behind it.
func (ps *positionSet) checkEnds(positions []group.Position) (starts []group.Position, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(ps.group.env.ctx, refreshTime)
	defer cancel()
	for _, p := range positions {
		t := ps.group.env.broker.Topics().Lookup([]byte(p.Topic))
		if t == nil || int32(p.ID) >= t.Meta.Partitions {
			continue // the group does not own it either
		}
		if hasNoLeader(t, p.ID) {
			continue
		}
		part, _ := t.Partition(p.ID)
		if part == nil {
			continue // it is offline, which must not hold up the commits for others
		}
		if p.Next > part.HighWatermark() && part.Refresh(ctx) != nil { // the member may have read more at the leader
			continue
		}
		if start := part.Log().Stats().LogStart; start > 0 && start <= p.Next {
			starts = append(starts, group.Position{Partition: p.Partition, Next: start})
		}
		if p.Next > part.HighWatermark() {
			return nil, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, before %d", part.Address(), part.HighWatermark(), p.Next),
				"commit the offset behind the last record that was read")
		}
	}
	return starts, nil
}

// groupCore is what all parts of a group need: its lock, identity, settings, state machine and timer.
type groupCore struct {
	env     *environment
	effects groupEffects
	kind    group.Share // set.Share, which does not change

	mu        sync.Mutex
	meta      catalog.Group // its name and id do not change
	set       group.Settings
	state     *group.Group
	timer     *time.Timer
	next      time.Time // when timer fires; zero: it does not
	idleFrom  time.Time // when the last member left
	inherited bool      // the group was created in an earlier term
	deleted   bool
}

// groupEffects is what a part may cause in the whole group. Group implements it.
type groupEffects interface {
	runLocked(effects []group.Effect)
	entryLocked(positions []group.Position, members bool) entry.Entry
	snapshotLocked(done func(*errcode.Error))
	tick()
}

// stepLocked applies an event and carries out its effects. An event that fails has none.
func (g *groupCore) stepLocked(now time.Time, e group.Event) {
	effects, _ := g.state.Step(now, e)
	g.effects.runLocked(effects)
}

// positionSet tracks how far the positions in a group's state machine can be trusted: whether they are stored, and
// whether their logs have lost records. The group's lock guards it.
type positionSet struct {
	group *groupCore

	storing  int       // start positions that are being stored: members get no partitions meanwhile
	unstored bool      // start positions could not be stored
	commits  []*commit // on their way to the state log, in their order; limited like its queue

	restored map[group.Partition]bool          // positions of an earlier term, which may be after the end of a log that has lost records
	ends     map[group.Partition]record.Offset // of logs in memory, in that term
	epochs   map[entry.LogID]record.Epoch      // leader epochs of the positions, see epochLocked; nil without a cluster

	changed         bool // positions have moved since the last checkpoint
	checkpointParts int  // keys of that checkpoint in the metadata store
}

// topicSet finds the topics that a group's patterns select, and decides where the group begins in partitions without a
// position. The group's lock guards it.
type topicSet struct {
	group     *groupCore
	positions *positionSet
	patterns  map[string][]string // by member, also of those that have left last

	stale  bool            // the next tick looks at all topics, because patterns or many topics have changed
	news   map[string]bool // topics that were created, deleted or opened since the last tick
	listed bool            // the state machine has all other topics

	opening   map[string]bool          // topics whose partitions are being opened
	fresh     map[string]bool          // topics that were opened, until the group has its start in them
	created   map[string]bool          // ids of topics that appeared while the group existed: they are read from their first record
	undecided map[group.Partition]bool // partitions that were offline when the group began to read their topic
}

// put sets a key in a map, and allocates the map if necessary. Most maps of an idle group stay nil.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = make(map[K]V)
	}
	(*m)[key] = value
}

// memberKind has the members of a group that use one protocol. Only one kind has members at a time, and all kinds share
// the positions.
//
// Requests of a protocol go to its own type. Everything else uses this interface. So a further protocol needs an
// implementation, its requests, and a line in Group.restore if it stores its members.
type memberKind interface {
	statusLocked() memberStatus
	// subscribesLocked reports whether a member reads a topic.
	subscribesLocked(topic string) bool
	// ownerLocked returns the member that owns a partition, or "".
	ownerLocked(at group.Partition) string
	// describeLocked adds the members to the answer to GROUP INFO.
	describeLocked(info *answer.GroupInfo)
	// describeKafkaLocked sets what Kafka's tools show. A kind without any state changes nothing.
	describeKafkaLocked(d *KafkaView, withMembers bool)
	// tickLocked handles timeouts.
	tickLocked(now time.Time)
	// endLocked ends the memberships that cannot outlast an event.
	endLocked(e ending)
	// snapshotLocked adds the members to the first entry of a snapshot.
	snapshotLocked(e *entry.Entry)
}

// memberStatus sums up the members of one kind.
type memberStatus struct {
	protocol   string // for messages
	active     int    // members that are not away
	total      int    // includes those that are away and keep their partitions
	generation int64
	used       bool // a client has changed something in this term, which keeps a transient group alive
	// assigned has the owners of partitions, if clients choose their own start and so may own partitions without a
	// position. The caller must not change it.
	assigned map[group.Partition]string
}

// ending is an event that may end memberships.
type ending struct {
	cause endCause
	// With rightsChanged.
	isQueue bool                   // see Coordinator.IsQueue
	refused func(user string) bool // for members that have no connection to ask
}

type endCause uint8

const (
	groupDeleted endCause = iota
	termEnded
	positionsMoved // by a seek
	rightsChanged
)

// memberKinds has the kinds of members that have used a group. It is never empty.
type memberKinds []memberKind

// currentLocked returns the kind that has members, or else the first.
func (all memberKinds) currentLocked() memberKind {
	return cmp.Or(all.otherLocked(all[0]), all[0])
}

// otherLocked returns a kind with members that is not own, or nil. Such a kind keeps members of own out.
func (all memberKinds) otherLocked(own memberKind) memberKind {
	for _, kind := range all {
		if kind != own && kind.statusLocked().total > 0 {
			return kind
		}
	}
	return nil
}

// statusLocked returns the status of the current kind.
func (all memberKinds) statusLocked() memberStatus { return all.currentLocked().statusLocked() }

func (all memberKinds) wasUsedLocked() bool {
	return slices.ContainsFunc(all, func(kind memberKind) bool { return kind.statusLocked().used })
}

func (all memberKinds) endLocked(e ending) {
	for _, kind := range all {
		kind.endLocked(e)
	}
}

// nativeMembers is the memberKind of the text protocol: clients that have sent JOIN, and queue subscriptions. Both are a
// Member, and with share=partitions they divide the partitions among each other. The group's lock guards it.
type nativeMembers struct {
	group    *groupCore
	topics   *topicSet
	members  map[string]Member // those that are connected
	sessions map[string]*session
}

func (n *nativeMembers) addLocked(id string, m Member, s *session, patterns []string) {
	n.forgetPatternsLocked()
	put(&n.members, id, m)
	put(&n.sessions, id, s)
	put(&n.topics.patterns, id, patterns)
}

func (n *nativeMembers) statusLocked() memberStatus {
	return memberStatus{
		protocol:   "the text protocol",
		active:     len(n.members),
		total:      max(len(n.members), n.group.state.Members()),
		generation: int64(n.group.state.Generation()),
	}
}

func (n *nativeMembers) subscribesLocked(topic string) bool {
	return n.statusLocked().total > 0 && n.topics.readsLocked(topic)
}

func (n *nativeMembers) ownerLocked(at group.Partition) string { return n.group.state.Owner(at) }

func (n *nativeMembers) describeLocked(info *answer.GroupInfo) {
	isAssigned := n.group.sharesRecords() || n.group.state.Settled()
	info.Settled = isAssigned && !n.topics.hasChangesLocked()
	info.MemberList = n.listLocked()
}

// describeKafkaLocked makes the members look like Kafka's consumers.
func (n *nativeMembers) describeKafkaLocked(d *KafkaView, withMembers bool) {
	if n.statusLocked().total == 0 {
		return
	}
	d.State = classic.Stable
	d.Record = classic.Record{Type: classic.Consumer, Protocol: ownProtocol}
	if !withMembers {
		return
	}
	owned := make(map[string][]group.Partition)
	for _, p := range n.group.state.Positions() {
		id := n.group.state.Owner(p.Partition)
		owned[id] = append(owned[id], p.Partition)
	}
	for _, m := range n.listLocked() {
		d.Members = append(d.Members, classic.Member{
			Identity: classic.Identity{ID: m.ID}, Client: m.ClientName, Address: m.Address,
			Protocols: []classic.Protocol{{Name: ownProtocol, Metadata: classic.EncodeSubscription(m.Topics)}}, Assignment: classic.EncodeAssignment(owned[m.ID]),
		})
	}
}

func (n *nativeMembers) endLocked(e ending) {
	name := n.group.meta.Name
	switch e.cause {
	case groupDeleted:
		for _, m := range n.members {
			m.Fence(name, "the group was deleted")
		}
		clear(n.members)
	case termEnded:
		for _, m := range n.members {
			m.Moved(name)
		}
		clear(n.members)
	case rightsChanged:
		n.expelRefusedLocked(e.isQueue)
	case positionsMoved: // the members get the new positions with an Assign
	}
}

func (n *nativeMembers) expelRefusedLocked(isQueue bool) {
	for id, s := range n.sessions {
		if n.members[id] == nil || s.refusal == nil {
			continue
		}
		if err := s.refusal(isQueue); err != nil {
			n.expelLocked(id, time.Now(), string(err.Code)+": "+err.What)
			n.group.scheduleLocked(0)
		}
	}
}

// snapshotLocked adds the members that may return, and the topics that all members read.
func (n *nativeMembers) snapshotLocked(e *entry.Entry) {
	list := []entry.Member{}
	for _, m := range n.group.state.StaticMembers() {
		one := entry.Member{ID: m.ID, User: m.User, Topics: m.Patterns, SessionMS: m.Session.Milliseconds(), Partitions: []entry.Place{}}
		for _, p := range m.Partitions {
			one.Partitions = append(one.Partitions, entry.Place{Topic: p.Topic, Partition: p.ID})
		}
		list = append(list, one)
	}
	e.Members, e.Generation, e.Topics = &list, int64(n.group.state.Generation()), n.topics.patternsLocked()
}

// admitLocked returns an error if the group takes no further member of the text protocol. retry is the advice after a
// deletion.
func (g *Group) admitLocked(retry string) *errcode.Error {
	if err := g.env.stateLog.Ended(); err != nil {
		return err
	}
	if g.deleted {
		return g.errDeleted(retry)
	}
	if other := g.kinds.otherLocked(&g.native); other != nil {
		status := other.statusLocked()
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has %d members that use %s", g.meta.Name, status.total, status.protocol),
			"stop them first, or use another group; the members of a group use one protocol at a time")
	}
	if n := len(g.native.members); n >= membersMax {
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("group %s has %d members", g.meta.Name, n), "use another group")
	}
	return nil
}

// kafkaGroup is the memberKind of Kafka's classic protocol, whose members assign the partitions themselves. The group's
// lock guards it.
type kafkaGroup struct {
	group     *groupCore
	state     *classic.Group
	saved     *classic.Record            // the last one in the state log; may be nil
	owners    map[group.Partition]string // according to saved
	committed map[string]time.Time       // by member: its last commit
	tickets   classic.Ticket
	waiting   map[classic.Ticket]chan classic.Answer // each has one slot
	used      bool                                   // a client has changed something in this term
}

// classicLocked returns the members with Kafka's classic protocol, and adds that kind to the group if necessary.
func (g *Group) classicLocked() *kafkaGroup {
	for _, kind := range g.kinds {
		if k, ok := kind.(*kafkaGroup); ok {
			return k
		}
	}
	k := &kafkaGroup{group: &g.groupCore, state: classic.New(time.Now(), classic.Record{}), waiting: make(map[classic.Ticket]chan classic.Answer)}
	g.kinds = append(g.kinds, k)
	return k
}

// restoreLocked takes the members of an earlier term.
func (k *kafkaGroup) restoreLocked(saved *classic.Record) {
	k.state = classic.New(time.Now(), *saved)
	k.save(saved)
	k.runLocked()
}

func (k *kafkaGroup) statusLocked() memberStatus {
	n := k.state.Members()
	return memberStatus{protocol: "Kafka's protocol", active: n, total: n, generation: int64(k.state.Head().Generation), used: k.used, assigned: k.owners}
}

func (k *kafkaGroup) subscribesLocked(topic string) bool { return k.state.Subscribes(topic) }

func (k *kafkaGroup) ownerLocked(at group.Partition) string {
	if id := k.owners[at]; k.state.Has(id) {
		return id
	}
	return ""
}

func (k *kafkaGroup) describeLocked(info *answer.GroupInfo) {
	r, state := k.state.Record(), k.state.State()
	info.Kafka = &answer.KafkaInfo{State: string(state), ProtocolType: r.Type, Protocol: r.Protocol}
	if info.Settled = state == classic.Stable; !info.Settled {
		info.Kafka.RebalanceSeconds = time.Since(k.state.Began()).Round(time.Millisecond).Seconds()
	}
	owned := make(map[string]int)
	for _, id := range k.owners {
		owned[id]++
	}
	for _, m := range r.Members {
		one := answer.MemberInfo{
			ID: m.ID, Connected: true, Topics: append([]string{}, m.Topics...), Partitions: owned[m.ID], Address: m.Address, ClientName: m.Client,
			LastCommit: k.committed[m.ID].UTC().Truncate(time.Millisecond),
		}
		if since := cmp.Or(k.committed[m.ID], k.state.Began()); !since.IsZero() {
			one.IdleSeconds = time.Since(since).Round(time.Millisecond).Seconds()
		}
		info.MemberList = append(info.MemberList, one)
	}
}

func (k *kafkaGroup) describeKafkaLocked(d *KafkaView, withMembers bool) {
	d.State = k.state.State()
	d.Record = k.state.Head()
	if withMembers && k.state.Members() > 0 {
		d.Record = k.state.Record()
	}
}

func (k *kafkaGroup) tickLocked(now time.Time) {
	k.state.Tick(now)
	k.runLocked()
}

func (k *kafkaGroup) endLocked(e ending) {
	switch e.cause {
	case termEnded: // the members are stored, and continue at the next coordinator
		return
	case rightsChanged:
		k.state.Expel(time.Now(), func(m *classic.Member) bool { return e.refused(m.User) })
	case groupDeleted, positionsMoved: // clients read positions only after they have joined
		k.state.Expel(time.Now(), func(*classic.Member) bool { return true })
	}
	k.runLocked()
}

func (k *kafkaGroup) snapshotLocked(e *entry.Entry) { e.Classic = k.saved }

// runLocked carries out the effects of the state machine.
func (k *kafkaGroup) runLocked() {
	effects := k.state.Effects()
	for _, s := range effects.Stores {
		k.save(&s.Record)
		if k.used, k.group.idleFrom = true, time.Now(); len(s.Record.Members) == 0 {
			k.group.scheduleLocked(0) // it may expire now
		}
		k.group.env.log.Info("consumer group is rebalanced", "group", k.group.meta.Name, "generation", s.Record.Generation, "members", len(s.Record.Members), "protocol", "kafka")
		e := k.group.effects.entryLocked(nil, true)
		e.Classic = k.saved
		k.group.store(e, func(err *errcode.Error) {
			time.AfterFunc(0, func() { k.noteStored(s.Serial, err) }) // the state log must not wait for the group
		})
	}
	for _, a := range effects.Answers {
		k.waiting[a.Ticket] <- a // does not block
		delete(k.waiting, a.Ticket)
	}
	if at := k.state.Deadline(); !at.IsZero() {
		k.group.scheduleLocked(max(time.Until(at), 0))
	}
}

// noteStored passes the outcome of an entry to the state machine.
func (k *kafkaGroup) noteStored(serial uint64, err *errcode.Error) {
	if err != nil && k.group.env.stateLog.Ended() == nil {
		k.group.env.log.Error("the members of a consumer group were not stored; they join again", "group", k.group.meta.Name, "err", err)
	}
	k.group.mu.Lock()
	defer k.group.mu.Unlock()
	k.state.Stored(time.Now(), serial, err == nil)
	k.runLocked()
}

// excludesLocked reports whether a kind of Kafka's members cannot use the group now.
func (g *Group) excludesLocked(kind memberKind) bool {
	return g.sharesRecords() || g.kinds.otherLocked(kind) != nil
}

func (g *Group) describeKafka(withMembers bool) KafkaView {
	g.mu.Lock()
	defer g.mu.Unlock()
	d := KafkaView{Name: g.meta.Name, State: classic.Empty}
	current := g.kinds.currentLocked()
	for _, kind := range g.kinds {
		if kind == current || current.statusLocked().total == 0 { // an empty group shows what its last members left
			kind.describeKafkaLocked(&d, withMembers)
		}
	}
	if d.Type == "" && !g.meta.Transient {
		d.Type = classic.Consumer
	}
	return d
}

// mayReadLocked reports whether members read a topic, or did so before the last one left.
func (g *Group) mayReadLocked(topic string) bool {
	return g.topics.readsLocked(topic) || g.kinds.currentLocked().subscribesLocked(topic)
}
