package relay

import (
	"maps"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
)

// Sessions are the sessions of one client. The exported fields are those of Session. It is safe for concurrent use.
type Sessions struct {
	Box   *outbox.Outbox
	Stop  <-chan struct{}
	Owner Owner

	mu          sync.Mutex
	byPartition map[partition.ID]*Session
	over        bool
}

// At returns the session for the groups of a coordinator partition.
func (s *Sessions) At(coordPartition partition.ID) *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byPartition == nil {
		s.byPartition = make(map[partition.ID]*Session)
	}
	if s.byPartition[coordPartition] == nil {
		s.byPartition[coordPartition] = &Session{Box: s.Box, Stop: s.Stop, Owner: s.Owner, over: s.over}
	}
	return s.byPartition[coordPartition]
}

func (s *Sessions) all() []*Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.byPartition))
}

// Ponged calls the method of all sessions.
func (s *Sessions) Ponged(number int64) {
	for _, one := range s.all() {
		one.Ponged(number)
	}
}

// Excuse reports to the other brokers that the client is silent because this one slows it down.
func (s *Sessions) Excuse() {
	for _, one := range s.all() {
		one.signal("+OK\r\n", 1)
	}
}

// Close calls the method of all sessions. Later ones do not connect.
func (s *Sessions) Close(byClient bool) {
	s.mu.Lock()
	s.over = true
	s.mu.Unlock()
	var closing sync.WaitGroup // a silent broker must not delay the others
	for _, one := range s.all() {
		closing.Go(func() { one.Close(byClient) })
	}
	closing.Wait()
}

// MemberID returns the id of the client in a group that it has joined at another broker, or "".
func (s *Sessions) MemberID(group string) string {
	for _, one := range s.all() {
		one.mu.Lock()
		id := one.joined[group]
		one.mu.Unlock()
		if id != "" {
			return id
		}
	}
	return ""
}
