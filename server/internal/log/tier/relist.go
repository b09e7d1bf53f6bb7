package tier

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// claim applies manifest.Leader.Claim. If the manifest ends before the local log starts, it may be an older copy. Then the
// objects that it lacks are listed again first.
func (b *Bucket) claim(ctx context.Context, f Folder, m manifest.Manifest, by claimant) (manifest.Manifest, error) {
	now := time.Now().UnixMilli()
	if by.start > m.End && by.Check(&m) == nil {
		_, footers, err := b.findUnlisted(ctx, f, &m, by.start)
		if err != nil {
			return m, err
		}
		m = m.Relist(footers, by.start, now)
	}
	return by.Claim(m, by.start, now)
}

// TakeOver gives a partition to an owner. It first lists the objects that the manifest lacks, which a sweep would delete.
func (b *Bucket) TakeOver(ctx context.Context, f Folder, owner string) error {
	stored, err := b.ChangeManifest(ctx, f, nil, func(m manifest.Manifest) (manifest.Manifest, error) {
		names, footers, err := b.findUnlisted(ctx, f, &m, math.MaxInt64)
		if err != nil {
			return m, err
		}
		m = m.Relist(footers, m.End, time.Now().UnixMilli())
		return m.TakeOver(owner, names)
	})
	if err == nil && len(stored.Strays) > 0 {
		b.opt.Logger.Warn("a takeover keeps objects that do not continue the log; an interrupted upload leaves such ones",
			"folder", f, "end", stored.End, "objects", len(stored.Strays), "first", stored.Strays[0])
	}
	return err
}

// claimant is a leader, and the start of its local log.
type claimant struct {
	manifest.Leader
	start record.Offset
}

// findUnlisted returns the names of the objects that a manifest may lack, and those of their footers that are intact.
func (b *Bucket) findUnlisted(ctx context.Context, f Folder, m *manifest.Manifest, start record.Offset) ([]string, []*manifest.Footer, error) {
	listed, err := b.listAfter(ctx, string(f), f.Key(manifest.NamePrefix(m.End)))
	if err != nil {
		return nil, nil, err
	}
	var names []string
	footers := make([]*manifest.Footer, len(listed))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(verifyAtOnce)
	for i, info := range listed {
		name := strings.TrimPrefix(info.Key, string(f))
		if !m.MayLack(name, start) {
			continue
		}
		names = append(names, name)
		reads.Go(func() (err error) {
			footers[i], err = b.readFooter(ctx, name, info)
			if isDamage(err) {
				return nil // its records become a hole
			}
			return err
		})
	}
	err = reads.Wait()
	return names, slices.DeleteFunc(footers, func(f *manifest.Footer) bool { return f == nil }), err
}

func (b *Bucket) readFooter(ctx context.Context, name string, info objects.Info) (*manifest.Footer, error) {
	end, _, err := b.readRange(ctx, info.Key, max(info.Size-manifest.FooterSizeBytes, 0), manifest.FooterSizeBytes)
	if err != nil {
		return nil, err
	}
	from, bytes, err := manifest.FooterSpan(info.Size, end)
	if err != nil {
		return nil, err
	}
	packed, _, err := b.readRange(ctx, info.Key, from, bytes)
	if err != nil {
		return nil, err
	}
	return manifest.DecodeFooter(name, packed)
}
