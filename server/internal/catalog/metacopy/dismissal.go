package metacopy

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Dismissal returns the stored catalog.Dismissal of a data directory, or "" if no recovery has given it up.
func (sv *Saver) Dismissal(directory string) string {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if sv.seen == nil {
		return ""
	}
	return sv.seen.Keys[catalog.DismissalKey(directory)]
}

// dismiss returns the dismissal of a directory in a recovery from c, which is the copy of the first report.
func (c *Copy) dismiss(directory string, reports []report) string {
	source := reports[0].Directory
	lost := c.markOf(directory)
	d := catalog.Dismissal{Source: source, Generation: c.Generation, Mark: c.Mark,
		SourceVersion: c.markOf(source).Version, LostVersion: lost.Version, LostProcess: lost.Process}
	for _, r := range reports {
		d.Addresses = append(d.Addresses, r.Address)
	}
	text, _ := json.Marshal(d) // texts and numbers: this cannot fail
	return string(text)
}

// Heed calls Options.GivenUp and returns true if a dismissal of this directory, which another broker has sent, comes
// from a recovery of this very cluster. It returns false for the recovery of a restored copy.
func (sv *Saver) Heed(dismissal string) bool {
	var d catalog.Dismissal
	if json.Unmarshal([]byte(dismissal), &d) != nil {
		return false
	}
	sv.mu.Lock()
	isOwn := sv.seen != nil && sv.seen.isDismissedBy(d, sv.opt.Data.ID)
	sv.mu.Unlock()
	if isOwn {
		sv.opt.GivenUp()
	}
	return isOwn
}

// IsDismissed reports, before Begin, whether a recovery of this very cluster has given up the directory. It needs as
// much evidence as Heed, because the voters may have led a starting broker to the store of a restored copy.
func (sv *Saver) IsDismissed(ctx context.Context, s metadata.Store, c catalog.Cluster) (bool, error) {
	if sv.saved == nil || sv.HasCopyOf(c) {
		return false, nil
	}
	d, err := sv.readDismissal(ctx, s)
	return err == nil && sv.saved.isDismissedBy(d, sv.opt.Data.ID), err
}

// heedStore calls Options.GivenUp if the store of the running broker, with the contents c, has its dismissal. The
// recovery has then replaced this cluster's store, so it does not matter at which addresses it ran.
func (sv *Saver) heedStore(ctx context.Context, s metadata.Store, c catalog.Cluster) error {
	if c.ID != sv.cluster.ID || c.Generation <= sv.cluster.Generation {
		return nil
	}
	d, err := sv.readDismissal(ctx, s)
	if err != nil {
		return err
	}
	sv.mu.Lock()
	isOwn := sv.seen != nil && sv.seen.isContinuedBy(d)
	sv.mu.Unlock()
	if isOwn {
		sv.opt.GivenUp()
	}
	return nil
}

// readDismissal returns the dismissal of this directory. Without one, it returns the zero value, which continues no copy.
func (sv *Saver) readDismissal(ctx context.Context, s metadata.Store) (d catalog.Dismissal, _ error) {
	e, err := s.Get(ctx, catalog.DismissalKey(sv.opt.Data.ID))
	if errors.Is(err, metadata.ErrNotFound) {
		return d, nil
	}
	if err == nil {
		err = json.Unmarshal(e.Value, &d)
	}
	return d, err
}

// isDismissedBy reports whether nothing in the dismissal of c's directory points to a restored copy of the cluster.
func (c *Copy) isDismissedBy(d catalog.Dismissal, directory string) bool {
	ranInPlace := c.hasMember(func(b catalog.Broker) bool { return slices.Contains(d.Addresses, b.Address) })
	return ranInPlace && c.isContinuedBy(d) && !c.hasDivergedFrom(d, directory)
}

// isContinuedBy reports whether a recovery has started from the newest state that c knows of a broker's directory. A
// restored directory has an earlier copy than the one that the original has named in its mark.
func (c *Copy) isContinuedBy(d catalog.Dismissal) bool {
	isMember := c.hasMember(func(b catalog.Broker) bool { return b.Directory == d.Source })
	return isMember && d.Generation == c.Generation && d.Mark >= c.markOf(d.Source).Saved
}

// hasDivergedFrom detects restored directories that ran as a cluster before their recovery, and so have advanced their
// marks. Within one history, a later copy has no lower mark than c, and names the same process for c's own directory.
func (c *Copy) hasDivergedFrom(d catalog.Dismissal, directory string) bool {
	source := c.markOf(d.Source)
	own := c.markOf(directory)
	isLater := d.SourceVersion > source.Version || d.LostVersion > own.Version
	isEarlier := d.SourceVersion < source.Version || d.LostVersion < own.Version
	return isLater && (isEarlier || d.LostProcess != own.Process)
}

func (c *Copy) hasMember(matches func(catalog.Broker) bool) bool {
	brokers, _ := catalog.BrokersIn(c.Keys) // without them, none matches
	return slices.ContainsFunc(brokers, func(b catalog.Broker) bool { return !b.Removed && matches(b) })
}

func (c *Copy) markOf(directory string) catalog.DirectoryMark {
	key := catalog.MarkKey(c.Generation, directory)
	return catalog.DecodeMark(metadata.Entry{Value: []byte(c.Keys[key]), Version: c.Versions[key]})
}
