package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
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

// IsDeleting reports whether the metadata have the decision to delete a history under its owner.
func (w *Owner) IsDeleting(ctx context.Context, t catalog.Tier) (bool, error) {
	all, err := w.Deletions(ctx)
	return slices.ContainsFunc(all, func(d catalog.TierDeletion) bool { return d.ID == t.ID && d.Owner == t.Owner }), err
}

// IsNotOwned reports whether an error means that only a takeover lets this cluster change a topic again.
func IsNotOwned(err error) bool {
	return errors.Is(err, ErrLost) || errors.Is(err, manifest.ErrForeign)
}

// Delete makes the step of a deletion that is due, if any. After an error for which IsNotOwned is true, the deletion is
// given up, and the objects stay.
func (w *Owner) Delete(ctx context.Context, d catalog.TierDeletion) error {
	err := w.Owns(ctx, d.Owner, false)
	last := w.last.Load().token
	switch {
	case err != nil:
	case d.Marked.IsZero(), time.Until(d.Marked) > w.opt.DeleteDelay: // the latter follows a clock that was ahead
		err = w.mark(ctx, d)
	case last.Changed.Sub(d.Marked) >= w.opt.DeleteDelay, time.Since(d.Marked) >= w.opt.DeleteDelay && w.isBlocked(ctx, last):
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
	folders  []tier.Folder // that of partition 0, and then the others with a manifest; nil if there are no objects
	modified time.Time     // of the newest manifest
	others   []string
}

func contentsOf(id string, listed []objects.Info) (c contents) {
	first := tier.FolderOf(id, 0)
	if len(listed) > 0 {
		c.folders = []tier.Folder{first}
	}
	for _, info := range listed {
		folder := tier.Folder(info.Key[:strings.LastIndexByte(info.Key, '/')+1])
		if info.Key != folder.ManifestKey() {
			c.others = append(c.others, info.Key)
			continue
		}
		if folder != first {
			c.folders = append(c.folders, folder)
		}
		if info.Modified.After(c.modified) {
			c.modified = info.Modified
		}
	}
	return c
}

// readToDelete reads a manifest. For a lost or damaged one, it returns an empty one with the owner of the description.
func (w *Owner) readToDelete(ctx context.Context, id string, f tier.Folder) (*tier.Stored, error) {
	content, info, err := w.opt.Bucket.Read(ctx, f.ManifestKey())
	stored := &tier.Stored{Version: info.Version}
	if err == nil {
		stored.Manifest, err = manifest.Decode(content)
	}
	if !IsDamage(err) {
		return stored, err
	}
	d, err := ReadDescription(ctx, w.opt.Bucket, id)
	if err != nil {
		return nil, fmt.Errorf("the owner is unknown, because %s is lost or damaged too: %w", f.ManifestKey(), err)
	}
	stored.Manifest = manifest.New(d.Owner)
	return stored, nil
}

// survey lists a topic, and reports whether all its manifests are markers. It fails unless this cluster may delete all.
func (w *Owner) survey(ctx context.Context, d catalog.TierDeletion) (c contents, isMarked bool, _ error) {
	listed, err := w.opt.Bucket.List(ctx, d.ID+"/")
	if err != nil {
		return c, false, err
	}
	c = contentsOf(d.ID, listed)
	var hasLive atomic.Bool
	err = ForEach(ctx, len(c.folders), func(ctx context.Context, i int) error {
		m, err := w.readToDelete(ctx, d.ID, c.folders[i])
		if err != nil {
			return err
		}
		if !m.Deleted {
			hasLive.Store(true)
		}
		_, err = toMarker(m.Manifest, d.Owner, i == 0)
		return err
	})
	return c, !hasLive.Load(), err
}

func toMarker(m manifest.Manifest, owner string, isFirst bool) (manifest.Manifest, error) {
	if m.IsNew() && !isFirst { // an earlier owner has failed to add this partition
		m.Owner = owner
	}
	return m.Delete(owner)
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
		return w.markFolder(ctx, d, c.folders[i], i == 0)
	})
	if errors.Is(err, objects.ErrFull) {
		return w.removeUnmarked(ctx, d, c)
	}
	if err != nil {
		return err
	}
	d.Marked = time.Now().UTC()
	return w.withMetadata(ctx, d.Write)
}

// removeUnmarked deletes the records of a topic after the delay, although a full bucket refuses its markers. Such a bucket
// also refuses the uploads and takeovers that the markers would fence.
func (w *Owner) removeUnmarked(ctx context.Context, d catalog.TierDeletion, c contents) error {
	if d.Refused.IsZero() || d.Refused.After(time.Now()) { // the clock may have been corrected
		d.Refused = time.Now().UTC()
		return w.withMetadata(ctx, d.Write)
	}
	if time.Since(d.Refused) < w.opt.DeleteDelay {
		return nil
	}
	isDescription := func(key string) bool { return key == descriptionKey(d.ID) } // readToDelete may need it
	return w.opt.Bucket.DeleteAll(ctx, slices.DeleteFunc(c.others, isDescription))
}

// markFolder checks the decision between the read and the write of the first manifest. A later controller may have given it
// up, and a takeover may then have brought the topic back under the same owner.
func (w *Owner) markFolder(ctx context.Context, d catalog.TierDeletion, f tier.Folder, isFirst bool) error {
	known, err := w.readToDelete(ctx, d.ID, f)
	if err != nil {
		return err
	}
	_, err = w.opt.Bucket.ChangeManifest(ctx, f, known, func(m manifest.Manifest) (manifest.Manifest, error) {
		if isFirst {
			isDecided, err := w.IsDeleting(ctx, catalog.Tier{ID: d.ID, Owner: d.Owner})
			if !isDecided {
				return m, cmp.Or(err, errors.New("another broker has given this deletion up"))
			}
		}
		return toMarker(m, d.Owner, isFirst)
	})
	return err
}

// remove deletes all but the markers, if the bucket's clock also shows their age. A full bucket shows no time.
func (w *Owner) remove(ctx context.Context, d catalog.TierDeletion) error {
	c, isMarked, err := w.survey(ctx, d)
	if err != nil {
		return err
	}
	if !isMarked { // a manifest has arrived late
		return w.mark(ctx, d)
	}
	t, err := w.freshToken(ctx, d.Owner)
	age := t.info.Modified.Sub(c.modified).Abs() // a clock that was ahead may have dated the markers
	if err != nil || age < w.opt.DeleteDelay && !w.isBlocked(ctx, t) {
		return err
	}
	if len(c.others) > 0 { // the next step looks for uploads that have arrived meanwhile
		return w.opt.Bucket.DeleteAll(ctx, c.others)
	}
	return w.withMetadata(ctx, d.Forget)
}
