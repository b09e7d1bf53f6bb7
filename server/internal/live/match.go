package live

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
)

// Estimates of the memory in bytes.
const (
	subBytes      = 128
	nodeBytes     = 176 // with its place in the parent's map
	childrenBytes = 256 // for the smallest map
)

// BytesMax returns by how much the subscription can raise Router.Bytes.
func (s *Sub) BytesMax() int {
	return s.ownBytes() + (strings.Count(s.pattern, ".")+1)*nodeBytes + childrenBytes + len(s.pattern)
}

func (s *Sub) ownBytes() int {
	if s.remote == nil { // the subscriber counts the texts
		return subBytes
	}
	return 2*subBytes + len(s.pattern) + len(s.queueGroup)
}

// node is a node in the trie of patterns, which has one level for each token.
type node struct {
	parent *node
	token  string           // last token of the node's pattern
	only   *node            // child for a literal token while next is nil, which saves most nodes a map
	next   map[string]*node // children for literal tokens
	star   *node            // child for the token *
	rest   *node            // child for > at the end of a pattern

	plain       []*Sub
	queueGroups []*queueGroup
	remote      []*Sub // subscriptions of other brokers, with and without queue groups
}

// queueGroup holds the members of one queue group at one pattern.
type queueGroup struct {
	name    string
	members []*Sub
}

// matches is the result of a lookup. Members of queue groups with the same name are adjacent, even if their patterns
// differ.
type matches struct {
	plain       []*Sub
	members     []*Sub
	queueGroups []span
	remote      []*Sub // subscriptions of other brokers; see sortRemote
	chosen      []*Sub // those of them that get the current message
	filtered    bool   // a Filter was called
}

// span is the half-open range of one queue group in matches.members.
type span struct {
	from, to int
	accepted bool // a member has accepted the current message
}

func (m *matches) reset() {
	m.plain, m.members, m.queueGroups, m.remote = m.plain[:0], m.members[:0], m.queueGroups[:0], m.remote[:0]
	m.filtered = false
}

// release removes the pointers to subscriptions, which may have ended.
func (m *matches) release() {
	clear(m.plain)
	clear(m.members)
	clear(m.remote)
	clear(m.chosen)
}

// insert adds s to the node of its pattern. It returns true if s is this broker's only subscription with its pattern
// and queue group. It adds the bytes of new nodes to memory.
func (n *node) insert(s *Sub, memory *atomic.Int64) (first bool) {
	rest, more := s.pattern, true
	for more {
		var token string
		token, rest, more = cutToken(rest)
		n = n.child(token, !more, memory)
	}
	s.at = n
	switch {
	case s.remote != nil:
		s.index = len(n.remote)
		n.remote = append(n.remote, s)
		return false
	case s.queueGroup == "":
		s.index = len(n.plain)
		n.plain = append(n.plain, s)
		return s.index == 0
	}
	g := n.queueGroup(s.queueGroup)
	if g == nil {
		g = &queueGroup{name: s.queueGroup}
		n.queueGroups = append(n.queueGroups, g)
	}
	s.index = len(g.members)
	g.members = append(g.members, s)
	return s.index == 0
}

// child returns the node below n for a token, and creates it if necessary. final means that the token is the last one
// of its pattern.
func (n *node) child(token string, final bool, memory *atomic.Int64) *node {
	place := &n.star
	switch {
	case token == "*":
	case token == ">" && final:
		place = &n.rest
	default:
		if below := literalChild(n, token); below != nil {
			return below
		}
		below := n.newChild(token, memory)
		n.addLiteral(below, memory)
		return below
	}
	if *place == nil {
		*place = n.newChild(token, memory)
	}
	return *place
}

// literalChild returns the child of n for a token that is no wildcard, or nil.
func literalChild[Token string | []byte](n *node, token Token) *node {
	if n.only != nil && n.only.token == string(token) {
		return n.only
	}
	return n.next[string(token)]
}

func (n *node) addLiteral(below *node, memory *atomic.Int64) {
	switch {
	case n.next != nil:
		n.next[below.token] = below
	case n.only == nil:
		n.only = below
	default:
		n.next = map[string]*node{n.only.token: n.only, below.token: below}
		n.only = nil
		memory.Add(childrenBytes)
	}
}

// newChild copies the token, because the node may outlast the pattern.
func (n *node) newChild(token string, memory *atomic.Int64) *node {
	memory.Add(int64(nodeBytes + len(token)))
	return &node{parent: n, token: strings.Clone(token)}
}

func (n *node) queueGroup(name string) *queueGroup {
	for _, g := range n.queueGroups {
		if g.name == name {
			return g
		}
	}
	return nil
}

// remove removes s from its node, and then the nodes that have become empty. It returns true if s was this broker's
// only subscription with its pattern and queue group. It subtracts the bytes of the removed nodes from memory.
func (n *node) remove(s *Sub, memory *atomic.Int64) (last bool) {
	switch {
	case s.remote != nil:
		n.remote = drop(n.remote, s)
	case s.queueGroup == "":
		n.plain = drop(n.plain, s)
		last = len(n.plain) == 0
	default:
		g := n.queueGroup(s.queueGroup)
		if g.members = drop(g.members, s); len(g.members) == 0 {
			n.queueGroups = slices.DeleteFunc(n.queueGroups, func(x *queueGroup) bool { return x == g })
			last = true
		}
	}
	s.at = nil
	for n.parent != nil && n.idle() {
		up := n.parent
		switch n {
		case up.star:
			up.star = nil
		case up.rest:
			up.rest = nil
		case up.only:
			up.only = nil
		default:
			delete(up.next, n.token)
			if len(up.next) == 0 {
				up.next = nil
				memory.Add(-childrenBytes)
			}
		}
		memory.Add(-int64(nodeBytes + len(n.token)))
		n = up
	}
	return last
}

func (n *node) idle() bool {
	return len(n.plain)+len(n.queueGroups)+len(n.remote)+len(n.next) == 0 && n.only == nil && n.star == nil && n.rest == nil
}

// drop removes s from list. The last subscription moves to the free place.
func drop(list []*Sub, s *Sub) []*Sub {
	last := len(list) - 1
	list[s.index] = list[last]
	list[s.index].index = s.index
	list[last] = nil
	return list[:last]
}

// match collects the subscriptions for a subject, which must not have empty tokens. It visits each node at most once.
func (n *node) match(subject []byte, m *matches) {
	if n.rest != nil {
		n.rest.collect(m)
	}
	token, after := subject, []byte(nil)
	if dot := bytes.IndexByte(subject, '.'); dot >= 0 {
		token, after = subject[:dot], subject[dot+1:]
	}
	for _, below := range [2]*node{n.star, literalChild(n, token)} {
		switch {
		case below == nil:
		case after == nil:
			below.collect(m)
		default:
			below.match(after, m)
		}
	}
}

// reaches reports whether a pattern below n may match subjects that begin with these tokens, which end with a dot.
func (n *node) reaches(tokens []byte) bool {
	switch {
	case n == nil:
		return false
	case n.rest != nil:
		return true
	case len(tokens) == 0:
		return n.star != nil || n.only != nil || len(n.next) > 0
	}
	token, after, _ := bytes.Cut(tokens, []byte{'.'})
	return n.star.reaches(after) || literalChild(n, token).reaches(after)
}

func (n *node) collect(m *matches) {
	m.plain = append(m.plain, n.plain...)
	for _, g := range n.queueGroups {
		m.queueGroups = append(m.queueGroups, span{from: len(m.members), to: len(m.members) + len(g.members)})
		m.members = append(m.members, g.members...)
	}
	m.remote = append(m.remote, n.remote...)
}

// mergeQueueGroups joins queue groups that have the same name but different patterns, so that only one member of them
// gets a message.
func (m *matches) mergeQueueGroups() {
	if len(m.queueGroups) < 2 {
		return
	}
	slices.SortStableFunc(m.members, func(a, b *Sub) int { return strings.Compare(a.queueGroup, b.queueGroup) })
	m.queueGroups = m.queueGroups[:0]
	for i, s := range m.members {
		if i == 0 || s.queueGroup != m.members[i-1].queueGroup {
			m.queueGroups = append(m.queueGroups, span{from: i, to: i})
		}
		m.queueGroups[len(m.queueGroups)-1].to = i + 1
	}
}
