package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Patience limits a wait for the bucket that delays other changes of topics.
const Patience = 4 * time.Second

const requestsAtOnce = 16

// ForEach makes concurrent calls for [0, n), until the first error.
func ForEach(ctx context.Context, n int, call func(ctx context.Context, i int) error) error {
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
	return ForEach(ctx, int(count-first), func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, Patience)
		defer cancel()
		folder := tier.FolderOf(t.ID, partition.ID(int(first)+i))
		fresh := manifest.New(t.Owner)
		fresh.Partitions = count
		_, err := b.WriteManifest(ctx, folder, fresh, "")
		if !errors.Is(err, objects.ErrConflict) {
			return err
		}
		_, err = b.ChangeManifest(ctx, folder, nil, func(m manifest.Manifest) (manifest.Manifest, error) {
			if m.IsNew() { // an earlier owner may have left it, or a failed growth
				m.Owner = t.Owner
				m.Partitions = count
			}
			return m, checkOwner(&m, t.Owner)
		})
		return err
	})
}

func checkOwner(m *manifest.Manifest, owner string) error {
	return manifest.Leader{Owner: owner, Epoch: m.Epoch}.Check(m)
}

// CheckTopic returns an error unless this cluster may change a topic in the bucket.
func (w *Owner) CheckTopic(ctx context.Context, t catalog.Tier) error {
	if err := w.Owns(ctx, t.Owner, false); err != nil {
		return err
	}
	m, err := w.opt.Bucket.ReadManifest(ctx, tier.FolderOf(t.ID, 0))
	if err != nil {
		return err
	}
	return checkOwner(&m.Manifest, t.Owner)
}

// TakeOver gives the partitions of a topic to an owner, and notifies the former one. It skips the partitions that an
// interrupted takeover has reached. logs has an element for each partition.
func TakeOver(ctx context.Context, b *tier.Bucket, t *Topic, owner string, logs []tier.Successor) error {
	err := forFirstThenEach(ctx, len(logs), func(ctx context.Context, i int) error {
		if t.IsShared && t.Describer != owner && i < len(t.Parts) && t.Parts[i].owner == owner {
			return nil
		}
		return b.TakeOver(ctx, tier.FolderOf(t.ID, partition.ID(i)), owner, logs[i])
	})
	_, unannounced := b.Write(ctx, takeoverKey, []byte(datadir.RandomID()), objects.Condition{}) // also after a failure, which may be partial
	return cmp.Or(err, unannounced)
}

const takeoverKey = "takeover"

// LastTakeover returns a text that each takeover in the bucket changes, or "" if there was none.
func LastTakeover(ctx context.Context, b *tier.Bucket) (string, error) {
	text, _, err := b.Read(ctx, takeoverKey)
	if errors.Is(err, objects.ErrMissing) {
		return "", nil
	}
	return string(text), err
}

// forFirstThenEach is ForEach, but the other calls wait for the success of the first.
func forFirstThenEach(ctx context.Context, n int, call func(ctx context.Context, i int) error) error {
	if err := ForEach(ctx, min(n, 1), call); err != nil {
		return err
	}
	return ForEach(ctx, n-1, func(ctx context.Context, i int) error { return call(ctx, i+1) })
}
