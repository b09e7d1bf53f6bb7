package broker

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// nameSet counts the holders of names of topics. Names that collide count as one. The zero value is empty, and is safe
// for concurrent use.
type nameSet struct {
	mu   sync.Mutex
	held map[string]*heldName // by address.Fold
}

type heldName struct {
	holders int
	freed   chan struct{} // closed when there are none
}

func (s *nameSet) add(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addLocked(address.Fold(name))
}

func (s *nameSet) addLocked(folded string) {
	if s.held == nil {
		s.held = make(map[string]*heldName)
	}
	if s.held[folded] == nil {
		s.held[folded] = &heldName{freed: make(chan struct{})}
	}
	s.held[folded].holders++
}

// addAlone adds a name as soon as it has no other holder. It returns false if ctx ends first.
func (s *nameSet) addAlone(ctx context.Context, name string) bool {
	folded := address.Fold(name)
	for {
		s.mu.Lock()
		other := s.held[folded]
		if other == nil {
			s.addLocked(folded)
			s.mu.Unlock()
			return true
		}
		s.mu.Unlock()
		select {
		case <-other.freed:
		case <-ctx.Done():
			return false
		}
	}
}

func (s *nameSet) remove(name string) {
	folded := address.Fold(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.held[folded]
	held.holders--
	if held.holders == 0 {
		close(held.freed)
		delete(s.held, folded)
	}
}

func (s *nameSet) has(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[address.Fold(name)] != nil
}
