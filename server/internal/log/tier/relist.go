package tier

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// claim applies manifest.Leader.Claim. If the manifest ends before the local log starts, it may be an older copy. Then the
// objects that it lacks are listed again first.
func (b *Bucket) claim(ctx context.Context, f Folder, m manifest.Manifest, by claimant) (manifest.Manifest, error) {
	if by.start > m.End && by.Check(&m) == nil {
		found, err := b.findUnlisted(ctx, f, m.UnlistedFrom(), func(name string) bool { return m.MayLack(name, by.start) })
		if err != nil {
			return m, err
		}
		m = m.Relist(found, by.start)
	}
	return by.Claim(m, by.start, time.Now().UnixMilli())
}

// withKnownStart applies Manifest.RestoreStart if this leader has seen a claimed manifest.
func (l *Log) withKnownStart(m manifest.Manifest) manifest.Manifest {
	if known := l.Manifest(); known != nil && !known.IsNew() {
		return m.RestoreStart(known.Start)
	}
	return m
}

// predatesEvictions reports whether a manifest looks new only because it is an older copy.
func (l *Log) predatesEvictions(ctx context.Context, m *manifest.Manifest) (bool, error) {
	start := l.files.LogStart()
	if !m.IsNew() || start == 0 {
		return false, nil
	}
	first, err := l.bucket.ListPage(ctx, string(l.folder), "", objects.ListMax)
	return slices.ContainsFunc(first, func(info objects.Info) bool { return m.MayLack(l.folder.name(info), start) }), err
}

// claimant is a leader, and the start of its local log.
type claimant struct {
	manifest.Leader
	start record.Offset
}

// Complete applies Manifest.Complete. It must precede a log that restarts, whose sweeps would delete the objects that
// an older copy of the manifest lacks.
func (b *Bucket) Complete(ctx context.Context, f Folder, m manifest.Manifest) (manifest.Manifest, error) {
	found, err := b.findUnlisted(ctx, f, m.UnlistedFrom(), func(name string) bool {
		return m.MayLack(name, math.MaxInt64) && !slices.Contains(m.Strays, name)
	})
	if err != nil {
		return m, err
	}
	return m.Complete(found, time.Now().UnixMilli()), nil
}

// restart applies a rule after which the log restarts at the end of the manifest.
func (b *Bucket) restart(ctx context.Context, f Folder, rule Rule) (*Stored, error) {
	if err := b.opt.Starts.Load(ctx); err != nil { // a later start would delete the records that reuse its offsets
		return nil, err
	}
	var strays []string
	stored, err := b.ChangeManifest(ctx, f, nil, func(m manifest.Manifest) (manifest.Manifest, error) {
		complete, err := b.Complete(ctx, f, m)
		if err != nil {
			return m, err
		}
		strays = complete.Strays[len(m.Strays):]
		return rule(complete)
	})
	if err == nil && len(strays) > 0 {
		b.opt.Logger.Warn("object storage has objects that do not continue the log; an interrupted upload can leave such objects",
			"folder", f, "end", stored.End, "objects", len(strays), "first", strays[0])
	}
	return stored, err
}

// Successor describes the local log with which a new owner continues a partition.
type Successor struct {
	End    record.Offset
	IsCopy bool // see Identity
}

// TakeOver gives a partition to an owner.
func (b *Bucket) TakeOver(ctx context.Context, f Folder, owner string, local Successor) error {
	_, err := b.restart(ctx, f, func(m manifest.Manifest) (manifest.Manifest, error) {
		if local.IsCopy {
			m.Last = manifest.BatchID{}
		}
		return m.WithRestart(manifest.Restart{End: max(m.End, local.End), Milli: time.Now().UnixMilli()}).TakeOver(owner)
	})
	return err
}

// findUnlisted reads the footers of the wanted objects from an offset on.
func (b *Bucket) findUnlisted(ctx context.Context, f Folder, from record.Offset, wants func(name string) bool) (found manifest.Unlisted, _ error) {
	listed, err := b.listAfter(ctx, string(f), f.Key(manifest.NamePrefix(from)))
	if err != nil {
		return found, err
	}
	footers := make([]*manifest.Footer, len(listed))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(requestsMax)
	for i, info := range listed {
		name := f.name(info)
		if !wants(name) {
			continue
		}
		found.Names = append(found.Names, name)
		reads.Go(func() (err error) {
			footers[i], err = b.readFooter(ctx, name, info)
			if isDamage(err) && !errors.Is(err, objects.ErrArchived) {
				return nil // it becomes a hole or a stray
			}
			return err
		})
	}
	err = reads.Wait()
	found.Footers = slices.DeleteFunc(footers, func(f *manifest.Footer) bool { return f == nil })
	return found, err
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
