package broker

import (
	"context"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// patternSet holds subject patterns, so that no two holders have overlapping ones. The zero value is empty, and is safe
// for concurrent use.
type patternSet struct {
	mu   sync.Mutex
	held []*heldPatterns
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
		s.held = slices.DeleteFunc(s.held, func(h *heldPatterns) bool { return h == own })
		close(own.freed)
	}
}

// tryAdd adds own, or returns the holder that prevents it.
func (s *patternSet) tryAdd(own *heldPatterns) *heldPatterns {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range s.held {
		for _, p := range other.patterns {
			if slices.ContainsFunc(own.patterns, func(q string) bool { return address.Overlap(p, q) }) {
				return other
			}
		}
	}
	s.held = append(s.held, own)
	return nil
}
