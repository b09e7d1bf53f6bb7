package tiercatalog

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Starts implements tier.Starts. It is safe for concurrent use.
type Starts struct {
	Owner *Owner

	loads atomic.Int64 // counts those that have begun

	mu     sync.Mutex                   // guards the rest; no other lock is taken under it
	loaded int64                        // the number of the load that has read known
	known  map[string]catalog.TierStart // immutable
}

// Load implements tier.Starts.
func (s *Starts) Load(ctx context.Context) error {
	number := s.loads.Add(1)
	return s.Owner.withMetadata(ctx, func(ctx context.Context, store metadata.Store) error {
		all, err := catalog.TierStarts(ctx, store)
		s.mu.Lock()
		defer s.mu.Unlock()
		if err == nil && number > s.loaded {
			s.loaded = number
			s.known = all
		}
		return err
	})
}

func (s *Starts) all() map[string]catalog.TierStart {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.known
}

// Of implements tier.Starts.
func (s *Starts) Of(f tier.Folder, owner string) record.Offset {
	if known := s.all()[string(f)]; known.Owner == owner {
		return known.Start
	}
	return 0
}

// Raise implements tier.Starts.
func (s *Starts) Raise(ctx context.Context, f tier.Folder, owner string, start record.Offset) error {
	for {
		if err := s.Load(ctx); err != nil {
			return err
		}
		known, exists := s.all()[string(f)]
		if known.Owner == owner && known.Start >= start {
			return nil
		}
		next := catalog.TierStart{Folder: string(f), Owner: owner, Start: start, Version: metadata.Absent}
		if exists {
			next.Version = known.Version
		}
		if err := s.Owner.withMetadata(ctx, next.Write); err != nil && !isConflict(err) {
			return err
		}
	}
}

// ForgetStored removes the starts that their manifests no longer need.
func (s *Starts) ForgetStored(ctx context.Context) error {
	for folder, start := range s.all() {
		m, err := s.Owner.opt.Bucket.ReadManifest(ctx, tier.Folder(folder))
		if err == nil && !m.IsAmended {
			err = s.Owner.withMetadata(ctx, start.Forget)
		}
		if err != nil && !isConflict(err) && !IsDamage(err) { // the partition reports damage
			return err
		}
	}
	return nil
}
