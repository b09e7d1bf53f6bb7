package replication

import (
	"sync"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// partSet has the partitions that some work must visit, so that a change costs nothing for the others. It is safe for
// concurrent use.
type partSet struct {
	mu  sync.Mutex
	ids map[catalog.PartID]struct{}
}

func (s *partSet) add(id catalog.PartID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = make(map[catalog.PartID]struct{})
	}
	s.ids[id] = struct{}{}
}

func (s *partSet) remove(id catalog.PartID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.ids, id)
}

// drain empties the set, and returns its elements.
func (s *partSet) drain() map[catalog.PartID]struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := s.ids
	s.ids = nil
	return ids
}
