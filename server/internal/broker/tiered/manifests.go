package tiered

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Patience limits a wait for the bucket that delays other changes of topics.
const Patience = 4 * time.Second

const requestsAtOnce = 16

// forEach makes concurrent calls for [0, n), until the first error.
func forEach(ctx context.Context, n int, call func(ctx context.Context, i int) error) error {
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(requestsAtOnce)
	for i := range n {
		calls.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return call(ctx, i)
		})
	}
	return calls.Wait()
}

// CreateManifests prepares the partitions [first, count) of a topic. It can be repeated.
func CreateManifests(ctx context.Context, b *tier.Bucket, t catalog.Tier, first, count int32) error {
	return forEach(ctx, int(count-first), func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, Patience)
		defer cancel()
		id := partition.ID(int(first) + i)
		_, err := b.WriteManifest(ctx, tier.FolderOf(t.ID, id), manifest.New(t.Owner), "")
		if errors.Is(err, objects.ErrConflict) {
			return CheckManifest(ctx, b, t, id)
		}
		return err
	})
}

// CheckManifest returns an error unless a partition belongs to t.Owner.
func CheckManifest(ctx context.Context, b *tier.Bucket, t catalog.Tier, id partition.ID) error {
	m, err := b.ReadManifest(ctx, tier.FolderOf(t.ID, id))
	if err != nil {
		return err
	}
	return manifest.Leader{Owner: t.Owner, Epoch: m.Epoch}.Check(&m.Manifest)
}
