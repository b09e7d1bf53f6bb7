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

// Heed calls Options.GivenUp and returns true if a dismissal of this directory comes from a recovery of this very
// cluster. It returns false for the recovery of a restored copy.
func (sv *Saver) Heed(dismissal string) bool {
	var d catalog.Dismissal
	if json.Unmarshal([]byte(dismissal), &d) != nil {
		return false
	}
	sv.mu.Lock()
	isOwn := sv.seen != nil && sv.seen.isContinuedBy(d)
	sv.mu.Unlock()
	if isOwn {
		sv.opt.GivenUp()
	}
	return isOwn
}

// isContinuedBy reports whether a recovery has started from the newest state that c knows of a broker's directory. A
// restored directory has an earlier copy than the one that the original has named in its mark.
func (c *Copy) isContinuedBy(d catalog.Dismissal) bool {
	brokers, _ := catalog.BrokersIn(c.Keys) // without them, no directory matches
	isMember := slices.ContainsFunc(brokers, func(b catalog.Broker) bool { return b.Directory == d.Source && !b.Removed })
	return isMember && d.Generation == c.Generation && d.Mark >= c.namedMark(d.Source)
}

// namedMark returns the mark of the last copy that a directory has saved, as far as c knows.
func (c *Copy) namedMark(directory string) metadata.Version {
	return catalog.DecodeMark(metadata.Entry{Value: []byte(c.Keys[catalog.MarkKey(c.Generation, directory)])}).Saved
}

// readDismissal heeds the dismissal of this directory in a store with the contents c, if there is one.
func (sv *Saver) readDismissal(ctx context.Context, s metadata.Store, c catalog.Cluster) error {
	if c.ID != sv.cluster.ID || c.Generation <= sv.cluster.Generation {
		return nil
	}
	e, err := s.Get(ctx, catalog.DismissalKey(sv.opt.Data.ID))
	if errors.Is(err, metadata.ErrNotFound) {
		return nil
	}
	if err == nil {
		sv.Heed(string(e.Value))
	}
	return err
}
