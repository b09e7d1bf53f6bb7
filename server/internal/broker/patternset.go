package broker

import (
	"context"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
)

// patternSet holds subject patterns, so that no two holders have overlapping ones. The zero value is empty, and is safe
// for concurrent use.
type patternSet struct {
	mu   sync.Mutex
	held patterntree.Tree[*heldPatterns]
}

type heldPatterns struct {
	patterns []string
	freed    chan struct{}
}

// add holds patterns as soon as they overlap with no others, until release is called. It returns nil if ctx ends first.
func (s *patternSet) add(ctx context.Context, patterns []string) (release func()) {
	own := &heldPatterns{patterns, make(chan struct{})}
	for other := s.tryAdd(own); other != nil; other = s.tryAdd(own) {
		select {
		case <-other.freed:
		case <-ctx.Done():
			return nil
		}
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, p := range patterns {
			s.held.Remove(p, own)
		}
		close(own.freed)
	}
}

// tryAdd adds own, or returns the holder that prevents it.
func (s *patternSet) tryAdd(own *heldPatterns) *heldPatterns {
	s.mu.Lock()
	defer s.mu.Unlock()
	holders := make(map[*heldPatterns]bool)
	for _, p := range own.patterns {
		s.held.Collect(p, holders)
		for other := range holders {
			return other
		}
	}
	for _, p := range own.patterns {
		s.held.Add(p, own)
	}
	return nil
}
