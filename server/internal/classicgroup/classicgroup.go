// Package classicgroup is Kafka's classic group protocol, as a state machine without clock and I/O.
//
// Unlike in package group, the clients assign the work. In a rebalance all members join again, and one of them becomes
// the leader. It gets the metadata of all members and sends their assignments. Both are opaque bytes.
//
//	Empty ──join──▶ Preparing ──all have joined──▶ Completing ──assignments are stored──▶ Stable
//	                    ▲──────────── a member joins, changes, leaves or expires ───────────┘
package classicgroup

import (
	"maps"
	"slices"
	"time"
)

// Code is the outcome of a request. The numbers are Kafka's.
type Code int16

// The outcomes.
const (
	Failed               Code = -1 // the assignments are too large
	OK                   Code = 0
	UnknownTopic         Code = 3
	NotStored            Code = 15
	IllegalGeneration    Code = 22
	InconsistentProtocol Code = 23
	UnknownMember        Code = 25
	InvalidSession       Code = 26
	Rebalancing          Code = 27
	InvalidRequest       Code = 42
	NotEmpty             Code = 68
	MemberIDRequired     Code = 79
	Full                 Code = 81
	FencedInstance       Code = 82
	StaleEpoch           Code = 113 // only in the consumer protocol
)

// State is the phase of a group. The texts are Kafka's.
type State string

// The states.
const (
	Empty      State = "Empty"
	Preparing  State = "PreparingRebalance"
	Completing State = "CompletingRebalance"
	Stable     State = "Stable"
)

// Limits. Together the sizes keep a Record below 30 MiB of JSON.
const (
	SessionMin         = time.Second
	SessionMax         = time.Hour
	MembersMax         = 5000
	NameBytesMax       = 255      // of an instance, a protocol or its type
	ProtocolsMax       = 32       // of one member
	MetadataBytesMax   = 12 << 20 // of all members, see Member.size
	AssignmentBytesMax = 8 << 20  // of all members
)

// The first rebalance waits for members that start together: gatherStep after each, and gatherMax in all. Kafka waits 3 s
// even for a lone member.
const (
	gatherStep = 200 * time.Millisecond
	gatherMax  = 3 * time.Second
)

// Protocol is a way to assign work that a member supports.
type Protocol struct {
	Name     string `json:"name"`
	Metadata []byte `json:"metadata"`
}

// Identity is how a request names a member.
type Identity struct {
	ID       string `json:"id"`
	Instance string `json:"instance,omitempty"` // of a static member
}

// Member is the stored state of a group member. Do not modify its slices: copies share them.
type Member struct {
	Identity
	User        string     `json:"user,omitempty"`
	Client      string     `json:"client"` // Kafka's client id
	Address     string     `json:"address"`
	Topics      []string   `json:"topics,omitempty"` // that it subscribes to, as far as that is known
	SessionMS   int32      `json:"session_ms"`
	RebalanceMS int32      `json:"rebalance_ms"`
	Protocols   []Protocol `json:"protocols"` // the preferred one first
	Assignment  []byte     `json:"assignment"`
}

// Metadata returns the member's bytes for a protocol.
func (m *Member) Metadata(protocol string) (_ []byte, supported bool) {
	for _, p := range m.Protocols {
		if p.Name == protocol {
			return p.Metadata, true
		}
	}
	return nil, false
}

// size estimates the stored bytes without the assignment. JSON may write one byte of a text as six.
func (m *Member) size() int {
	const escaped, keys = 6, 32
	n := escaped * (len(m.ID) + len(m.Instance) + len(m.User) + len(m.Client) + len(m.Address))
	for _, p := range m.Protocols {
		n += keys + escaped*len(p.Name) + len(p.Metadata)
	}
	for _, topic := range m.Topics {
		n += len(topic) + len(`"",`)
	}
	return n
}

// Record is the state of a group that a restart keeps.
type Record struct {
	Generation int32    `json:"generation"`
	Type       string   `json:"type"` // of the protocols, such as "consumer" or "connect"
	Protocol   string   `json:"protocol,omitempty"`
	Leader     string   `json:"leader,omitempty"`
	Members    []Member `json:"members,omitempty"` // ordered by id
}

// Ticket identifies a request that gets an Answer. It is not 0.
type Ticket uint64

// Answer is the outcome of a Join or Sync. Each gets exactly one.
type Answer struct {
	Ticket         Ticket
	Code           Code
	MemberID       string
	Record                // after a Join. Only the leader gets Members
	SkipAssignment bool   // the leader has returned, and the assignments stay
	Assignment     []byte // after a Sync
}

// Store has the caller make a record durable, after all earlier ones. It reports the outcome with Group.Stored.
type Store struct {
	Serial uint64
	Record Record
}

// Effects lists the answers to send and the states to store.
type Effects struct {
	Answers []Answer
	Stores  []Store
}

type member struct {
	Member
	expires  time.Time // does not apply while a request waits
	join     Ticket    // 0: none waits
	sync     Ticket
	unsynced bool   // it has sent no Sync in this generation
	arrival  uint64 // orders the members
}

// Group is the state of one group. It is not safe for concurrent use.
type Group struct {
	state      State
	generation int32
	kind       string // Record.Type
	protocol   string
	leader     string
	members    map[string]*member
	instances  map[string]*member   // the static members
	invited    map[string]time.Time // ids that were sent with MemberIDRequired, and when they expire
	began      time.Time            // of the rebalance
	gathering  time.Time            // the rebalance does not end before; may be zero
	deadline   time.Time            // for the joins or the syncs; zero: none is missing
	counter    uint64               // for serials and arrivals
	assigning  uint64               // serial of the Store with this generation's assignments; 0: none
	returning  map[uint64]Answer    // for static members, by the serial of the Store with their new id
	effects    Effects
}

// New returns a group in the stored state. The members' sessions begin now.
func New(now time.Time, r Record) *Group {
	g := &Group{
		state: Empty, generation: r.Generation, kind: r.Type, protocol: r.Protocol, leader: r.Leader,
		members: make(map[string]*member), instances: make(map[string]*member), invited: make(map[string]time.Time), returning: make(map[uint64]Answer),
	}
	for _, m := range r.Members {
		g.state = Stable
		g.add(m).renew(now)
	}
	return g
}

// Effects returns what to do since its last call. Call it after each method that takes the time.
func (g *Group) Effects() Effects {
	e := g.effects
	g.effects = Effects{}
	return e
}

// State returns the phase of the group.
func (g *Group) State() State { return g.state }

// Began returns when the last rebalance began, or the zero time.
func (g *Group) Began() time.Time { return g.began }

// Members returns the number of members.
func (g *Group) Members() int { return len(g.members) }

// Has reports whether there is a member with this id.
func (g *Group) Has(id string) bool { return g.members[id] != nil }

// Subscribes reports whether a member subscribes to a topic.
func (g *Group) Subscribes(topic string) bool {
	for _, m := range g.members {
		if slices.Contains(m.Topics, topic) {
			return true
		}
	}
	return false
}

// Head returns Record without the members.
func (g *Group) Head() Record {
	return Record{Generation: g.generation, Type: g.kind, Protocol: g.protocol, Leader: g.leader}
}

// Record returns the present state.
func (g *Group) Record() Record {
	r := g.Head()
	for _, m := range g.sorted() {
		r.Members = append(r.Members, m.Member)
	}
	return r
}

func (g *Group) sorted() []*member {
	all := make([]*member, 0, len(g.members))
	for _, id := range slices.Sorted(maps.Keys(g.members)) {
		all = append(all, g.members[id])
	}
	return all
}

func (g *Group) add(stored Member) *member {
	g.counter++
	m := &member{Member: stored, arrival: g.counter}
	g.members[m.ID] = m
	if m.Instance != "" {
		g.instances[m.Instance] = m
	}
	return m
}

// remove ends a membership, and refuses the member's waiting requests with a code.
func (g *Group) remove(m *member, code Code) {
	g.refuse(&m.join, code)
	g.refuse(&m.sync, code)
	delete(g.members, m.ID)
	delete(g.instances, m.Instance)
}

func (m *member) renew(now time.Time) {
	m.expires = now.Add(time.Duration(m.SessionMS) * time.Millisecond)
}

func (m *member) waits() bool { return m.join != 0 || m.sync != 0 }

// answer answers the request, if one waits.
func (g *Group) answer(waiting *Ticket, a Answer) {
	a.Ticket = *waiting
	*waiting = 0
	if a.Ticket != 0 {
		g.effects.Answers = append(g.effects.Answers, a)
	}
}

func (g *Group) refuse(waiting *Ticket, code Code) { g.answer(waiting, Answer{Code: code}) }

func (g *Group) store() uint64 {
	g.counter++
	g.effects.Stores = append(g.effects.Stores, Store{g.counter, g.Record()})
	return g.counter
}

// find returns the member that a request names.
func (g *Group) find(who Identity) (*member, Code) {
	m := g.members[who.ID]
	if who.Instance != "" {
		m = g.instances[who.Instance]
		if m != nil && m.ID != who.ID {
			return nil, FencedInstance
		}
	}
	if m == nil {
		return nil, UnknownMember
	}
	return m, OK
}

// current works like find, and also checks the generation.
func (g *Group) current(who Identity, generation int32) (*member, Code) {
	m, code := g.find(who)
	if code == OK && generation != g.generation {
		return nil, IllegalGeneration
	}
	return m, code
}
