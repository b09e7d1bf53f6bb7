// Command fickle is a shared metadata plugin whose calls fail for a moment: the first call, then the second after that,
// then the third, and so on. So a sequence of calls that is repeated fails once at each of them.
package main

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

type store struct {
	metadata.Store
	mu              sync.Mutex
	calls, failures int
}

// outcome returns the result of a call, or failure if it is the call's turn to fail.
func (s *store) outcome(result, failure error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls++; s.calls <= s.failures {
		return result
	}
	s.calls, s.failures = 0, s.failures+1
	return failure
}

func (s *store) Describe(ctx context.Context) (metadata.Description, error) {
	d, err := s.Store.Describe(ctx)
	d.Shared = true
	return d, s.outcome(err, metadata.ErrUnavailable)
}

func (s *store) Get(ctx context.Context, key string) (metadata.Entry, error) {
	e, err := s.Store.Get(ctx, key)
	return e, s.outcome(err, metadata.ErrUnavailable)
}

func (s *store) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	snap, err := s.Store.List(ctx, prefix)
	return snap, s.outcome(err, metadata.ErrUnavailable)
}

func (s *store) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	revision, err := s.Store.Commit(ctx, t)
	return revision, s.outcome(err, metadata.ErrUnknown)
}

func main() {
	sdk.Serve(sdk.Plugin{
		Kind: sdk.KindMetadata, Name: "fickle", Version: "1.0.0",
		Setup: func(p *sdk.Plugin) error {
			s, err := embedded.Open(embedded.Options{Path: filepath.Join(sdk.DataDir(), "fickle", "keys.db"), Logger: sdk.Logger()})
			p.Metadata = &store{Store: s}
			return err
		},
	})
}
