package tiered

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Deletions reads the deletions that are not complete.
func (w *Owner) Deletions(ctx context.Context) (all []catalog.TierDeletion, err error) {
	err = w.withMetadata(ctx, func(ctx context.Context, s metadata.Store) (err error) {
		all, err = catalog.TierDeletions(ctx, s)
		return err
	})
	return all, err
}

// IsNotOwned reports whether an error means that only a takeover lets this cluster change a topic again.
func IsNotOwned(err error) bool {
	return errors.Is(err, ErrLost) || errors.Is(err, manifest.ErrForeign)
}

// Delete makes the step of a deletion that is due, if any. After an error for which IsNotOwned is true, the deletion is
// given up, and the objects stay.
func (w *Owner) Delete(ctx context.Context, d catalog.TierDeletion) error {
	err := w.Owns(ctx, d.Owner, false)
	switch {
	case err != nil:
	case d.Marked.IsZero():
		err = w.mark(ctx, d)
	case w.last.Load().token.Changed.Sub(d.Marked) >= w.opt.DeleteDelay:
		err = w.remove(ctx, d)
	}
	if IsNotOwned(err) {
		if err := w.withMetadata(ctx, d.Forget); err != nil {
			return err
		}
	}
	return err
}

// contents has the objects of a topic.
type contents struct {
	folders  []tier.Folder // those with a manifest; that of partition 0 comes first
	modified time.Time     // of the newest manifest
	others   []string
}

func contentsOf(listed []objects.Info) (c contents) {
	for _, info := range listed {
		folder := tier.Folder(info.Key[:strings.LastIndexByte(info.Key, '/')+1])
		if info.Key != folder.ManifestKey() {
			c.others = append(c.others, info.Key)
			continue
		}
		c.folders = append(c.folders, folder)
		if info.Modified.After(c.modified) {
			c.modified = info.Modified
		}
	}
	return c
}

// survey lists a topic, and reports whether all its manifests are markers. It fails unless this cluster may delete all.
func (w *Owner) survey(ctx context.Context, d catalog.TierDeletion) (c contents, isMarked bool, _ error) {
	listed, err := w.opt.Bucket.List(ctx, d.ID+"/")
	if err != nil {
		return c, false, err
	}
	c = contentsOf(listed)
	var hasLive atomic.Bool
	err = ForEach(ctx, len(c.folders), func(ctx context.Context, i int) error {
		m, err := w.opt.Bucket.ReadManifest(ctx, c.folders[i])
		if err != nil {
			return err
		}
		if !m.Deleted {
			hasLive.Store(true)
		}
		_, err = markRule(d.Owner, i == 0)(m.Manifest)
		return err
	})
	return c, !hasLive.Load(), err
}

func markRule(owner string, isFirst bool) tier.Rule {
	return func(m manifest.Manifest) (manifest.Manifest, error) {
		if m.IsNew() && !isFirst { // an earlier owner has failed to add this partition
			m.Owner = owner
		}
		return m.Delete(owner)
	}
}

func (w *Owner) mark(ctx context.Context, d catalog.TierDeletion) error {
	c, _, err := w.survey(ctx, d)
	if err == nil {
		_, err = w.freshToken(ctx, d.Owner)
	}
	if err != nil {
		return err
	}
	err = forFirstThenEach(ctx, len(c.folders), func(ctx context.Context, i int) error {
		_, err := w.opt.Bucket.ChangeManifest(ctx, c.folders[i], nil, markRule(d.Owner, i == 0))
		return err
	})
	if err != nil {
		return err
	}
	d.Marked = time.Now().UTC()
	return w.withMetadata(ctx, d.Write)
}

// remove deletes all but the markers, if the bucket's clock also shows their age.
func (w *Owner) remove(ctx context.Context, d catalog.TierDeletion) error {
	c, isMarked, err := w.survey(ctx, d)
	if err != nil {
		return err
	}
	if !isMarked { // a manifest has arrived late
		return w.mark(ctx, d)
	}
	t, err := w.freshToken(ctx, d.Owner)
	if err != nil || t.info.Modified.Sub(c.modified) < w.opt.DeleteDelay {
		return err
	}
	if len(c.others) > 0 { // the next step looks for uploads that have arrived meanwhile
		return w.opt.Bucket.DeleteAll(ctx, c.others)
	}
	return w.withMetadata(ctx, d.Forget)
}
