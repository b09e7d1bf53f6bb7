package service

import (
	"cmp"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// fetchSession has the partitions of a connection's last fetch, and keeps watching them. The next fetch then visits only
// those whose request or log has changed.
type fetchSession struct {
	parts   map[partKey]*Part
	listed  []*Part // of the running fetch, if it has listed all
	visited []*Part // in the order of their ranks
	changes *commitlog.Changes[*Part]

	fetches uint64 // counts those that have listed all parts
	ranks   uint64 // the highest so far
	bytes   int    // estimates its memory

	basis    fetchBasis
	reviewed time.Time // when all parts were last visited
}

// partKey is a partition as a request names it, by the name of its topic or else by the id.
type partKey struct {
	topic, topicID string
	id             partition.ID
	repeatedAt     int // for a further item with the same partition: its place in the request
}

func keyOf(it *request.FetchItem) partKey {
	if it.Topic == "" {
		return partKey{topicID: it.TopicID, id: it.Partition}
	}
	return partKey{topic: it.Topic, id: it.Partition}
}

// bytes estimates the memory of a part and its watch.
func (k *partKey) bytes() int { return 512 + len(k.topic) + len(k.topicID) }

// fetchBasis has the inputs on which the results of all parts depend.
type fetchBasis struct {
	user   string
	access uint64 // see accessChanges
	LedFetch
}

// reviewEvery limits how long a fetch misses a change that wakes no watcher, such as a move of a replica.
const reviewEvery = 5 * time.Second

func (c *Client) fetchSession() *fetchSession {
	if c.fetches == nil {
		c.fetches = &fetchSession{parts: make(map[partKey]*Part), changes: commitlog.NewChanges[*Part]()}
	}
	return c.fetches
}

// FetchBytes estimates the memory that the client keeps between fetches. No fetch may be running.
func (c *Client) FetchBytes() int {
	if c.fetches == nil {
		return 0
	}
	return c.fetches.bytes
}

// EndFetches releases what the client keeps between fetches. Call it after its last fetch has run.
func (c *Client) EndFetches() {
	if s := c.fetches; s != nil {
		for _, p := range s.parts {
			s.watch(p, nil)
		}
		c.fetches = nil
	}
}

// begin applies a request, and returns the parts to visit first.
func (s *fetchSession) begin(f *Fetch) []*Part {
	s.visited = slices.DeleteFunc(s.visited, func(p *Part) bool {
		p.isVisited = !p.isSettled()
		return !p.isVisited
	})
	s.listed = s.listed[:0]
	if f.IsIncremental {
		s.update(f.Items, f.Forgotten)
	} else {
		s.replace(f.Items, !f.led)
	}
	basis := fetchBasis{f.client.User(), f.access, f.LedFetch}
	// An acknowledgement can precede the signal for its record, so a fetch that must include it has to look itself.
	isCompleteRead := f.Wait == 0 || !f.led && !f.IsIncremental
	if basis != s.basis || isCompleteRead || time.Since(s.reviewed) >= reviewEvery {
		s.basis = basis
		s.reviewed = time.Now()
		s.visitAll()
	}
	s.visited = slices.DeleteFunc(s.visited, func(p *Part) bool { return p.isDropped })
	return s.withChanged()
}

// replace makes items the parts of the session. It keeps only the first item of a partition, unless keepsRepeated is true.
func (s *fetchSession) replace(items []request.FetchItem, keepsRepeated bool) {
	s.fetches++
	for i := range items {
		key := keyOf(&items[i])
		p := s.parts[key]
		if p != nil && p.listedIn == s.fetches {
			if !keepsRepeated {
				continue
			}
			key.repeatedAt = i
			p = s.parts[key]
		}
		if p == nil {
			p = s.add(key)
		}
		s.set(p, &items[i])
		p.listedIn = s.fetches
		s.moveToEnd(p)
		s.listed = append(s.listed, p)
	}
	if len(s.listed) == len(s.parts) {
		return
	}
	clear(s.listed[len(s.listed):cap(s.listed)])
	for _, p := range s.parts {
		if p.listedIn != s.fetches {
			s.drop(p)
		}
	}
}

// update adds or changes some parts, and removes others.
func (s *fetchSession) update(items, forgotten []request.FetchItem) {
	s.listed = nil
	for i := range items {
		key := keyOf(&items[i])
		p := s.parts[key]
		if p == nil {
			p = s.add(key)
			s.moveToEnd(p)
		}
		s.set(p, &items[i])
	}
	for i := range forgotten {
		if p := s.parts[keyOf(&forgotten[i])]; p != nil {
			s.drop(p)
		}
	}
}

func (s *fetchSession) add(key partKey) *Part {
	p := &Part{membership: membership{key: key, sent: unknownBounds}}
	s.parts[key] = p
	s.bytes += key.bytes()
	s.visit(p)
	return p
}

func (s *fetchSession) set(p *Part, it *request.FetchItem) {
	if p.Position != it.Position || p.Epoch != it.Epoch || p.Max != it.Max || p.TopicID != it.TopicID || it.TruncationEpoch != nil {
		s.visit(p)
	}
	name := cmp.Or(it.Topic, p.Topic) // an item with only an id has got it from resolve
	p.FetchItem = *it
	p.Topic = name
}

func (s *fetchSession) drop(p *Part) {
	s.watch(p, nil)
	delete(s.parts, p.key)
	s.bytes -= p.key.bytes()
	p.isDropped = true
}

// moveToEnd lets all other parts have their turn first.
func (s *fetchSession) moveToEnd(p *Part) {
	s.ranks++
	p.rank = s.ranks
}

// watch makes log, which may be nil, the one that is watched for a part.
func (s *fetchSession) watch(p *Part, log *commitlog.Partition) {
	if p.watched == log {
		return
	}
	if p.watched != nil {
		s.changes.Unwatch(p.watched, p)
	}
	if log != nil {
		s.changes.Watch(log, p)
	}
	p.watched = log
}

func (s *fetchSession) visit(p *Part) {
	if !p.isVisited {
		p.isVisited = true
		s.visited = append(s.visited, p)
	}
}

func (s *fetchSession) visitAll() {
	for _, p := range s.listed { // first, so that they need no sorting
		s.visit(p)
	}
	if len(s.listed) == 0 {
		for _, p := range s.parts {
			s.visit(p)
		}
	}
}

// withChanged returns the visited parts, after it has added those whose logs have changed.
func (s *fetchSession) withChanged() []*Part {
	for p := range s.changes.Take() {
		if !p.isDropped {
			p.isQuiet = false
			p.hasChanged = true
			s.visit(p)
		}
	}
	slices.SortFunc(s.visited, func(a, b *Part) int { return cmp.Compare(a.rank, b.rank) })
	return s.visited
}

// end returns the parts of the answer.
func (s *fetchSession) end(isIncremental bool) (parts []*Part) {
	for _, p := range s.visited {
		isNews := p.Batches != nil || p.Fault != "" || p.IsRedirected || p.Bounds != p.sent
		if isIncremental && isNews {
			parts = append(parts, p)
		}
		p.sent = p.Bounds
		if p.Fault != "" {
			p.sent = unknownBounds
		}
		if p.Batches != nil {
			s.moveToEnd(p)
			p.sentBatches = commitlog.Span{Start: p.off, End: p.Batches.End()}
		}
	}
	if isIncremental {
		return parts
	}
	return s.listed
}

// membership is the state of a Part in its session.
type membership struct {
	key         partKey
	rank        uint64 // parts are read in this order
	listedIn    uint64 // see fetchSession.fetches
	watched     *commitlog.Partition
	sent        Bounds         // in the last answer
	sentBatches commitlog.Span // in the last answer that had any

	isVisited  bool
	isDropped  bool
	isQuiet    bool // the last look has found nothing to read or to report
	hasChanged bool // its log has signalled since the part was located
}

// isSettled reports whether a fetch with the same item would get the same empty result, until the log signals.
func (p *Part) isSettled() bool { return p.isQuiet && !p.hasChanged && !p.log.IsClosed() }
