// Package live implements plain NATS in memory. A Router delivers each message to all subscriptions that match its
// subject, and to one member of every queue group. Messages are not stored.
//
// Subscribers receive the messages and must not block. A Router has its own lock. Publishers cache their lookups and
// take the lock only after subscriptions have changed. Subjects are not validated here; a subject with an empty token
// has no subscribers. The package has no I/O and starts no goroutines.
//
// # Live messages
//
// service/route.go finds that the subject is no topic, and passes the message to live.Router, which writes it into the
// outbox of every matching subscription. Clients cache these lookups, so that no lock of the broker is needed.
// service/watch.go connects subscriptions to topics that are created later.
package live

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
)

// Message is a message to publish. Its slices belong to the publisher and are valid only during the call.
type Message struct {
	Subject []byte
	Name    []byte // the subject that receivers see; nil: Subject
	Reply   []byte // subject for the answer; empty: no answer is expected
	Header  []byte // a whole header block, or empty
	Payload []byte
	// From is the publisher. Subscriptions whose NotFrom equals From do not receive the message. If From is nil, all
	// matching subscriptions receive the message and start sending it at once.
	From  Publisher
	Batch Batch // the publisher's current batch; must be set if From is set
}

// Publisher makes receivers send their queued messages, once for a batch instead of once for each message. Subscribers
// call its methods during Publish. The receiver is locked then, so the methods must not call it.
type Publisher interface {
	// FlushLater makes the publisher call r.Flush at the end of the current batch.
	FlushLater(r Receiver)
	// SlowDown reports that r has much output that its client has not read. The publisher may call r.WaitCaughtUp
	// before it continues.
	SlowDown(r Receiver)
}

// Batch identifies the messages that a publisher sends between two flushes.
type Batch struct {
	Publisher uint64 // unique in the process, and not 0
	Number    uint64
}

// Receiver is the queued output of a subscriber.
type Receiver interface {
	// Flush starts sending the queued output.
	Flush()
	// WaitCaughtUp blocks until little unread output is left, stop is closed or late fires.
	WaitCaughtUp(stop <-chan struct{}, late <-chan time.Time)
}

// DirectReceiver is a Receiver whose output a publisher can send itself.
type DirectReceiver interface {
	Receiver
	// SendNow sends the queued output if that needs no wait, and reports whether none is left.
	SendNow() bool
}

// SendLone sends the output of a batch that has only one receiver, and reports whether Flush is unnecessary. A publisher
// calls it at the end of its input, because waking another goroutine takes longer than a small write.
func SendLone(receivers []Receiver) bool {
	if len(receivers) != 1 {
		return false
	}
	direct, ok := receivers[0].(DirectReceiver)
	return ok && direct.SendNow()
}

// Subscriber receives the messages of a subscription.
type Subscriber interface {
	// Deliver accepts a message or returns false. A refused message is offered to another member of the queue group.
	// Publishers call Deliver concurrently, so it must not block. It may call Router.Remove.
	Deliver(m *Message) bool
}

// Options describes a subscription.
type Options struct {
	Pattern    string    // a subject, which may contain the wildcards * and >
	QueueGroup string    // one member of the group gets each message; empty: the subscription gets all messages
	NotFrom    Publisher // publisher whose messages are not delivered; nil: all messages are delivered
	Subscriber Subscriber
	Owner      any    // what Router.Owners returns; may be nil
	Remote     Remote // the broker that has the subscription, instead of a Subscriber; nil: this one
}

// Sub is one subscription.
type Sub struct {
	pattern, queueGroup string
	notFrom             Publisher
	remote              Remote // nil: the subscription belongs to this broker
	// subscriber is nil after the subscription was removed, so that publishers' caches do not keep it in memory.
	subscriber atomic.Pointer[ownedSubscriber]
	answers    atomic.Bool // the subscription has received a message with a reply subject
	filter     atomic.Pointer[Filter]

	router *Router // set by Add

	// Guarded by the Router's mu.
	at    *node // node of the pattern; nil: not in the trie
	index int   // position in at.plain, or in the members of the queue group
}

type ownedSubscriber struct {
	Subscriber
	owner any
}

// NewSub returns a subscription. Router.Add starts its delivery.
func NewSub(o Options) *Sub {
	s := &Sub{pattern: o.Pattern, queueGroup: o.QueueGroup, notFrom: o.NotFrom, remote: o.Remote}
	s.subscriber.Store(&ownedSubscriber{o.Subscriber, o.Owner})
	return s
}

// Filter reports whether a subscription gets the messages of a subject that matches its pattern. It must not block.
type Filter func(subject []byte) bool

// SetFilter replaces the filter of a subscription; nil removes it. Publishers cache its results until the next call.
func (r *Router) SetFilter(s *Sub, f Filter) {
	var next *Filter
	if f != nil {
		next = &f
	}
	if s.filter.Swap(next) != nil || next != nil {
		r.version.Add(1)
		r.mu.RLock()
		defer r.mu.RUnlock()
		r.notifyLocked(s)
	}
}

// Router finds the subscriptions of a subject. Its methods are safe for concurrent use.
type Router struct {
	version atomic.Uint64 // counts changes of the trie
	count   atomic.Int64  // number of subscriptions in the trie
	remotes atomic.Int64  // how many of them belong to other brokers
	memory  atomic.Int64  // bytes of the trie and its subscriptions
	inboxes inboxes       // has its own lock, under which no other is taken

	mu      sync.RWMutex
	root    node
	watches patterntree.Tree[*watch]
	changed func()   // see Follow; nil: changes are not recorded
	changes []Change // since the last call of Changes
}

// NewRouter returns an empty router.
func NewRouter() *Router { return &Router{} }

// Len returns the number of this broker's subscriptions.
func (r *Router) Len() int { return int(r.count.Load() - r.remotes.Load()) }

// Bytes estimates the memory of the subscriptions of all brokers, without their subscribers.
func (r *Router) Bytes() int64 { return r.memory.Load() }

// Add starts the delivery of new messages to s. Call it once per Sub.
func (r *Router) Add(s *Sub) {
	r.mu.Lock()
	if s.subscriber.Load() == nil {
		r.mu.Unlock()
		return
	}
	s.router = r
	var changed func()
	if r.root.insert(s, &r.memory) {
		changed = r.recordLocked(Began, s)
	}
	r.countLocked(s, 1)
	r.mu.Unlock()
	if changed != nil {
		changed()
	}
}

// countLocked counts a subscription that was added (1) or removed (-1).
func (r *Router) countLocked(s *Sub, n int64) {
	if s.remote != nil {
		r.remotes.Add(n)
	}
	r.count.Add(n)
	r.memory.Add(n * int64(s.ownBytes()))
	r.version.Add(1)
	r.notifyLocked(s)
}

// watch is the argument of one call of Watch.
type watch struct{ changed func() }

// Watch calls changed after each change of the subscriptions that count for a Bound of subject, until stop is called.
// The router is locked during these calls, so changed must neither block nor use the router.
func (r *Router) Watch(subject string, changed func()) (stop func()) {
	w := &watch{changed}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watches.Add(subject, w)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.watches.Remove(subject, w)
	}
}

// notifyLocked calls the watches of the subjects that a changed subscription matches.
func (r *Router) notifyLocked(s *Sub) {
	if r.watches.IsEmpty() || s.isMonitor() {
		return
	}
	found := make(map[*watch]bool)
	r.watches.Collect(s.pattern, found)
	for w := range found {
		w.changed()
	}
}

// Remove ends a subscription. A publish in progress may still reach the subscriber. Remove may be called more than
// once, and for a Sub that was never added.
func (r *Router) Remove(s *Sub) {
	if s.subscriber.Swap(nil) == nil {
		return
	}
	s.filter.Store(nil) // it refers to the subscriber
	r.mu.Lock()
	var changed func()
	if s.at != nil {
		if s.at.remove(s, &r.memory) {
			changed = r.recordLocked(Ended, s)
		}
		r.countLocked(s, -1)
	}
	r.mu.Unlock()
	if changed != nil {
		changed()
	}
}

const (
	// cacheMax is the largest number of subjects in a Cache. A full cache is cleared.
	cacheMax = 1024
	// cacheBytesMax is the length of the longest subject in a Cache. Longer subjects are looked up for each message.
	cacheBytesMax = 256
)

// Cache holds one publisher's lookups. The zero value is empty. It is not safe for concurrent use.
type Cache struct {
	known map[string]*entry
	once  matches // result of the last lookup that was not cached
}

type entry struct {
	version uint64
	matches
}

// Publish delivers m to every subscription of its subject, and to one member of each queue group. It returns how many
// of them have accepted the message. Another broker that has subscriptions counts as one.
func (r *Router) Publish(c *Cache, m *Message) int {
	if r.count.Load() == 0 {
		return 0
	}
	if e := c.known[string(m.Subject)]; e != nil && e.version == r.version.Load()+1 { // without a call, because it is usual
		return e.deliver(m)
	}
	if found := r.lookup(c, m.Subject); found != nil {
		return found.deliver(m)
	}
	return 0
}

// lookup returns the subscriptions of a subject, or nil if there are none. The result is valid until the next call.
func (r *Router) lookup(c *Cache, subject []byte) *matches {
	e := c.known[string(subject)]
	if e == nil {
		r.find(subject, &c.once)
		if len(c.once.plain)+len(c.once.queueGroups)+len(c.once.remote) == 0 && !c.once.filtered {
			return nil // not cached, because the lookup is fast
		}
		if len(subject) > cacheBytesMax {
			return &c.once
		}
		if len(c.known) >= cacheMax {
			clear(c.known)
		}
		if c.known == nil {
			c.known = make(map[string]*entry)
		}
		e = &entry{}
		c.known[string(subject)] = e
	}
	if v := r.version.Load() + 1; e.version != v { // + 1, because a new entry has version 0
		e.version = v
		r.find(subject, &e.matches)
	}
	return &e.matches
}

// PublishOnce works like Publish, but does not cache the lookup. It is for subjects that are used once, such as the
// reply subject of a request.
func (r *Router) PublishOnce(c *Cache, m *Message) int {
	if r.count.Load() == 0 {
		return 0
	}
	r.find(m.Subject, &c.once)
	n := c.once.deliver(m)
	c.once.release()
	return n
}

// Visit calls f for the subscriber of every subscription of a subject, including all members of queue groups. The
// subscriptions of other brokers have no subscriber here.
func (r *Router) Visit(subject []byte, f func(s Subscriber)) {
	var m matches
	r.match(subject, &m)
	for _, list := range [2][]*Sub{m.plain, m.members} {
		for _, s := range list {
			if subscriber := s.subscriber.Load(); subscriber != nil {
				f(subscriber.Subscriber)
			}
		}
	}
}

// Owners returns the Options.Owner of each subscription whose pattern matches a subject, whatever its filter decides.
func (r *Router) Owners(subject []byte) (all []any) {
	if hasEmptyToken(subject) {
		return nil
	}
	var m matches
	r.mu.RLock()
	r.root.match(subject, &m)
	r.mu.RUnlock()
	for _, s := range append(m.plain, m.members...) {
		if subscriber := s.subscriber.Load(); subscriber != nil && subscriber.owner != nil {
			all = append(all, subscriber.owner)
		}
	}
	return all
}

// HasReceiver reports whether there is a subscription for a subject at any broker. A caller that sends only while there
// is a receiver reaches it wherever it is connected.
func (r *Router) HasReceiver(subject []byte) bool {
	if r.count.Load() == 0 {
		return false
	}
	var m matches
	r.match(subject, &m)
	return len(m.plain)+len(m.members)+len(m.remote) > 0
}

// HasQueue reports whether there is a queue subscription for a subject at any broker, because Publish would reach it.
// Patterns that begin with a wildcard do not count, see Served.
func (r *Router) HasQueue(subject []byte) bool { return r.has(subject, (*Sub).isWorker) }

// HasService works like HasQueue, but also counts other subscriptions whose pattern begins with prefix.
func (r *Router) HasService(subject []byte, prefix string) bool {
	return r.has(subject, func(s *Sub) bool { return s.isWorker() || strings.HasPrefix(s.pattern, prefix) })
}

func (r *Router) has(subject []byte, counts func(*Sub) bool) bool {
	if r.count.Load() == 0 {
		return false
	}
	var m matches
	r.match(subject, &m)
	return slices.ContainsFunc(m.members, counts) || slices.ContainsFunc(m.remote, counts) || slices.ContainsFunc(m.plain, counts)
}

func (s *Sub) isWorker() bool { return s.queueGroup != "" && !s.isMonitor() }

// find collects the subscriptions for a message.
func (r *Router) find(subject []byte, m *matches) {
	r.match(subject, m)
	m.mergeQueueGroups()
	m.sortRemote()
}

// match collects the subscriptions of a subject in any order.
func (r *Router) match(subject []byte, m *matches) {
	m.reset()
	if hasEmptyToken(subject) {
		return
	}
	r.mu.RLock()
	r.root.match(subject, m)
	r.mu.RUnlock()
	refuses := func(s *Sub) bool {
		f := s.filter.Load()
		m.filtered = m.filtered || f != nil
		return f != nil && !(*f)(subject)
	}
	m.plain, m.members = slices.DeleteFunc(m.plain, refuses), slices.DeleteFunc(m.members, refuses)
}

// reaches reports whether a subscription may match subjects that begin with these tokens, which end with a dot.
func (r *Router) reaches(tokens []byte) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.root.reaches(tokens)
}

func (m *matches) deliver(msg *Message) int {
	n := m.deliverPlain(msg)
	for i := range m.queueGroups {
		if m.deliverQueued(&m.queueGroups[i], msg) {
			n++
		}
	}
	if len(m.remote) > 0 {
		n += m.forward(msg)
	}
	return n
}

// deliverPlain delivers a message to the subscriptions without a queue group. It returns how many have accepted it.
func (m *matches) deliverPlain(msg *Message) int {
	n := 0
	for _, s := range m.plain {
		if s.deliver(msg) {
			n++
		}
	}
	return n
}

// deliverQueued delivers a message to one member of a queue group and reports whether one has accepted it.
func (m *matches) deliverQueued(g *span, msg *Message) bool {
	members := m.members[g.from:g.to]
	first := rand.IntN(len(members))
	g.accepted = false
	for j := range members {
		if members[(first+j)%len(members)].deliver(msg) {
			g.accepted = true
			break
		}
	}
	return g.accepted
}

func (s *Sub) deliver(m *Message) bool {
	subscriber := s.subscriber.Load()
	if subscriber == nil || s.notFrom != nil && s.notFrom == m.From {
		return false
	}
	if len(m.Reply) > 0 { // before the answer can arrive
		s.router.inboxes.add(m.Reply)
	}
	if !subscriber.Deliver(m) {
		return false
	}
	if len(m.Reply) > 0 && !s.answers.Load() {
		s.router.recordService(s)
	}
	return true
}

// cutToken splits a pattern after its first token. more is false if that was the last token.
func cutToken(pattern string) (token, rest string, more bool) { return strings.Cut(pattern, ".") }

func hasEmptyToken(subject []byte) bool {
	last := byte('.')
	for _, c := range subject {
		if c == '.' && last == '.' {
			return true
		}
		last = c
	}
	return last == '.'
}

// Quota counts the deliveries to a subscription and limits their number. The subscriber guards it with the lock that
// orders its deliveries.
type Quota struct {
	delivered int
	max       int // 0: no limit
}

// Claim counts one delivery. ok means that the limit permits it, and last means that the limit permits no more.
func (q *Quota) Claim() (ok, last bool) {
	if q.max > 0 && q.delivered >= q.max {
		return false, false
	}
	q.delivered++
	return true, q.delivered == q.max
}

// Limit sets how many deliveries the subscription may get in all. It returns true if the subscription has already got
// that many, so that it must end now.
func (q *Quota) Limit(deliveries int) (over bool) {
	if deliveries <= q.delivered {
		return true
	}
	q.max = deliveries
	return false
}
