package placement

import (
	"cmp"
	"math"
	"slices"
)

// role is one of the two things that are spread over the brokers.
type role int

const (
	replicas role = iota
	leaders
)

// cluster is a plan under way. It names brokers by their index in brokers.
type cluster struct {
	goal     Goal
	brokers  []Broker // the listed ones by id, and then the others
	index    map[int32]int
	rack     []int         // of each broker
	active   []int         // the brokers with that state
	activeIn map[int][]int // the same by rack
	parts    []*part       // that may change; the cheapest first
	topics   []*topic      // of these parts, if they have several partitions
	total    [2][]int32
	seconds  [][]int32 // for each leader, how often each broker is the second replica
	score    score
}

type topic struct {
	parts []*part    // that may change
	count [2][]int32 // by role and broker; nil if the topic has one partition
	size  int
}

// part is a partition that may change.
type part struct {
	index   int // in the argument of Plan
	order   int // in cluster.parts
	topic   *topic
	at      []int   // its replicas in the plan; the first is the leader
	origin  []int   // the brokers that need no copy
	barred  []int32 // ids
	leader  int     // at the start; -1: none
	sticky  bool
	shrinks bool
}

func (p *part) startHere() {
	if p.origin, p.shrinks = append(p.origin[:0], p.at...), false; len(p.at) > 0 {
		p.leader = p.at[0]
	}
}

func (p *part) isChanged() bool {
	return !slices.Equal(p.at, p.origin) || p.shrinks
}

// holders returns the brokers that have a role.
func (p *part) holders(r role) []int {
	if r == leaders {
		return p.at[:min(1, len(p.at))]
	}
	return p.at
}

// The efforts of changes, relative to each other.
const (
	copyEffort   = 16
	stickyEffort = 8
	leaderEffort = 1
)

// effort returns what it costs that a broker has a role. Only differences between brokers have a meaning.
func (p *part) effort(r role, b int) int64 {
	switch {
	case b == p.leader && p.sticky:
		return -stickyEffort
	case b == p.leader && (r == leaders || p.shrinks): // among copies, the size decides and not the leader
		return -leaderEffort
	case r == replicas && !slices.Contains(p.origin, b):
		return copyEffort
	}
	return 0
}

// score rates a plan; lower is better. Unevenness is the sum of the squared counts, which is lowest if they are equal.
type score struct {
	sharedRacks int64       // copies in a rack that has another copy of the partition
	uneven      [2][2]int64 // by role; in total and within topics, in the order of the goal
	effort      [2]int64    // by role
}

// isBetter compares two scores, with or without their leaders.
func (s *score) isBetter(than *score, withLeaders bool) bool {
	ranked := func(s *score) []int64 {
		if withLeaders {
			return []int64{
				s.sharedRacks, s.uneven[replicas][0], s.uneven[replicas][1],
				s.uneven[leaders][0], s.uneven[leaders][1], s.effort[replicas], s.effort[leaders],
			}
		}
		return []int64{s.sharedRacks, s.uneven[replicas][0], s.uneven[replicas][1], s.effort[replicas]}
	}
	return slices.Compare(ranked(s), ranked(than)) < 0
}

// ranks returns the indexes of the total and of the topics in score.uneven.
func (c *cluster) ranks() (total, topics int) {
	if c.goal == Repair {
		return 1, 0
	}
	return 0, 1
}

func newCluster(brokers []Broker, partitions []Partition, g Goal) *cluster {
	c := &cluster{goal: g}
	c.setBrokers(brokers, partitions)
	topics := make(map[string]*topic)
	parts := make([]*part, len(partitions))
	for i := range partitions {
		given := &partitions[i]
		if given.Fixed {
			continue
		}
		p := &part{index: i, at: c.indexes(given.Replicas), leader: -1, sticky: given.Sticky, barred: given.Barred}
		if g == Repair && len(p.at) == given.wanted() && !slices.ContainsFunc(p.at, c.isLeaving) {
			continue
		}
		if p.topic = topics[given.Topic]; p.topic == nil {
			p.topic = &topic{}
			topics[given.Topic] = p.topic
		}
		p.startHere()
		parts[i], c.parts = p, append(c.parts, p)
	}
	for i := range partitions {
		if t := topics[partitions[i].Topic]; t != nil {
			if t.size++; t.size == 2 {
				t.count = [2][]int32{make([]int32, len(c.brokers)), make([]int32, len(c.brokers))}
				c.topics = append(c.topics, t)
			}
		}
	}
	other := &topic{}
	for i, p := range parts {
		if p == nil {
			p = &part{topic: cmp.Or(topics[partitions[i].Topic], other), at: c.indexes(partitions[i].Replicas)}
		}
		c.count(p, max(1, partitions[i].weight))
	}
	slices.SortFunc(c.parts, func(a, b *part) int {
		return cmp.Or(cmp.Compare(partitions[a.index].Bytes, partitions[b.index].Bytes), cmp.Compare(a.index, b.index))
	})
	for i, p := range c.parts {
		p.order, p.topic.parts = i, append(p.topic.parts, p)
	}
	return c
}

func (c *cluster) setBrokers(listed []Broker, partitions []Partition) {
	c.index, c.activeIn = make(map[int32]int), make(map[int][]int)
	add := func(b Broker) {
		if _, known := c.index[b.ID]; known {
			return
		}
		n := len(c.brokers)
		c.index[b.ID], c.brokers = n, append(c.brokers, b)
		c.rack = append(c.rack, slices.IndexFunc(c.brokers, func(o Broker) bool { return o.ID == b.ID || b.Rack != "" && o.Rack == b.Rack }))
		if b.State == Active {
			c.active, c.activeIn[c.rack[n]] = append(c.active, n), append(c.activeIn[c.rack[n]], n)
		}
	}
	for _, b := range slices.SortedStableFunc(slices.Values(listed), func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) }) {
		add(b)
	}
	for i := range partitions {
		for _, id := range partitions[i].Replicas {
			add(Broker{ID: id, State: Leaving})
		}
	}
	n := len(c.brokers)
	c.total = [2][]int32{make([]int32, n), make([]int32, n)}
	for range n {
		c.seconds = append(c.seconds, make([]int32, n))
	}
}

func (c *cluster) indexes(ids []int32) []int {
	at := make([]int, len(ids))
	for i, id := range ids {
		at[i] = c.index[id]
	}
	return at
}

func (c *cluster) isLeaving(b int) bool { return c.brokers[b].State == Leaving }

// isBarred reports whether a broker may not get a copy of a partition.
func (c *cluster) isBarred(p *part, b int) bool {
	return slices.Contains(p.barred, c.brokers[b].ID) && !slices.Contains(p.origin, b)
}

// sharesRack reports whether one of the replicas, apart from except, is in the rack of b.
func (c *cluster) sharesRack(at []int, b, except int) bool {
	for _, other := range at {
		if other != except && c.rack[other] == c.rack[b] {
			return true
		}
	}
	return false
}

func (c *cluster) racksOf(at []int) (n int) {
	for i, b := range at {
		if !c.sharesRack(at[:i], b, -1) {
			n++
		}
	}
	return n
}

// count adds a partition to the counts and the score a number of times; -1 removes it.
func (c *cluster) count(p *part, by int32) {
	total, topics := c.ranks()
	add := func(n *int32, squares *int64) {
		*squares += int64(by) * int64(2**n+by)
		*n += by
	}
	for _, r := range [...]role{replicas, leaders} {
		for _, b := range p.holders(r) {
			add(&c.total[r][b], &c.score.uneven[r][total])
			if count := p.topic.count[r]; count != nil {
				add(&count[b], &c.score.uneven[r][topics])
			}
			c.score.effort[r] += int64(by) * p.effort(r, b)
		}
	}
	c.score.sharedRacks += int64(by) * int64(len(p.at)-c.racksOf(p.at))
	if len(p.at) > 1 {
		c.seconds[p.at[0]][p.at[1]] += by
	}
}

// change calls edit, which changes p, and keeps the counts right.
func (c *cluster) change(p *part, edit func()) {
	c.count(p, -1)
	edit()
	c.count(p, 1)
}

// load returns a number that orders brokers by their count within a topic, and then in total.
func (c *cluster) load(t *topic, r role, b int) int64 {
	load := int64(c.total[r][b])
	if count := t.count[r]; count != nil {
		load += int64(count[b]) << 20
	}
	return load
}

// isInEachRack reports whether a partition has exactly one copy in each rack, so that no copy can change its rack.
func (c *cluster) isInEachRack(p *part) bool {
	return len(p.at) == len(c.activeIn) && c.racksOf(p.at) == len(p.at) && !slices.ContainsFunc(p.at, func(b int) bool { return c.brokers[b].State != Active })
}

// isEven reports whether the counts differ by at most one among the brokers between which the partitions can move.
func (c *cluster) isEven(r role, parts []*part, count []int32) bool {
	among := func(brokers []int) bool {
		least, most := int32(math.MaxInt32), int32(0)
		for _, b := range brokers {
			least, most = min(least, count[b]), max(most, count[b])
		}
		return most-least <= 1
	}
	if even := among(c.active); even || r == leaders {
		return even
	}
	for _, brokers := range c.activeIn {
		if !among(brokers) {
			return false
		}
	}
	return !slices.ContainsFunc(parts, func(p *part) bool { return !c.isInEachRack(p) })
}

func (c *cluster) isAllEven(r role) bool {
	return c.isEven(r, c.parts, c.total[r]) && !slices.ContainsFunc(c.topics, func(t *topic) bool { return !c.isEven(r, t.parts, t.count[r]) })
}
