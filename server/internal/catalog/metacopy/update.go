package metacopy

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// advance raises the version of the mark and returns it.
func (sv *Saver) advance(ctx context.Context) (metadata.Version, error) {
	return sv.advanceAfter(ctx, math.MaxInt64)
}

// advanceAfter is advance, unless that has happened after a revision.
func (sv *Saver) advanceAfter(ctx context.Context, change metadata.Revision) (metadata.Version, error) {
	if err := sv.commits.Acquire(ctx, math.MaxInt32); err != nil {
		return 0, awayError{err}
	}
	defer sv.commits.Release(math.MaxInt32)
	sv.mu.Lock()
	s := sv.store
	mark := catalog.DirectoryMark{Version: sv.mark, Saved: sv.savedMark(sv.cluster), Process: sv.process}
	isCovered := sv.advanced > change
	sv.mu.Unlock()
	if isCovered {
		return mark.Version, nil
	}
	t := mark.Advance(sv.key)
	t.Guards = nil // commit adds it
	revision, before, err := guarded{s, sv}.commit(ctx, t)
	if err != nil {
		return 0, err
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	sv.mark = max(sv.mark, before+1)
	sv.advanced = revision
	return before + 1, nil
}

// update saves the changes that the watch has delivered; if it is awaited, all that were made before the call. After
// any trouble it reads the whole store instead. It returns the errors of the store.
func (sv *Saver) update(ctx context.Context, awaited bool) error {
	if !sv.catchUp(ctx, awaited) {
		if sv.followed != nil {
			sv.followed.abandon() // so that no later update waits for a silent watch, or relies on it
		}
		sv.followed = nil
		return sv.reread(ctx, false)
	}
	events := sv.followed.dequeue()
	sv.mu.Lock()
	d := sv.seen.deltaOf(events, sv.key)
	if d != nil {
		sv.seen = sv.seen.apply(d)
	}
	seen := sv.seen
	sv.mu.Unlock()
	if d != nil || sv.Unsaved() != nil {
		sv.write(seen, d)
	}
	return nil
}

// catchUp reports whether the followed feed has the changes that an update must save.
func (sv *Saver) catchUp(ctx context.Context, awaited bool) bool {
	sv.mu.Lock()
	s, seen := sv.store, sv.seen
	sv.mu.Unlock()
	if sv.followed == nil || !sv.followed.await(ctx, seen.Mark) {
		return false
	}
	if seen.objected && sv.checkObjections(ctx, s, sv.cluster) != nil { // a change of the brokers can give them the majority
		return false
	}
	if !awaited {
		return true
	}
	mark, err := sv.advance(ctx) // its event follows those of all earlier changes
	return err == nil && sv.followed.await(ctx, mark)
}

// reread reads the store, and saves a copy if something has changed or always is true. It returns the errors of the
// store. It is also the only place at which a lost store counts again, because one read shows mark and contents.
func (sv *Saver) reread(ctx context.Context, always bool) error {
	watching := sv.feed.Load() // first, so that it begins before the read
	sv.mu.Lock()
	s, least, seen, unsaved := sv.store, sv.mark, sv.seen, sv.unsaved
	sv.mu.Unlock()
	snap, err := s.List(ctx, "/")
	if err != nil {
		return err
	}
	var mark metadata.Entry
	if i := slices.IndexFunc(snap.Entries, func(e metadata.Entry) bool { return e.Key == sv.key }); i >= 0 {
		mark = snap.Entries[i]
	}
	if err := sv.verify(ctx, s, mark, least); err != nil {
		if lost, ok := errors.AsType[*LostError](err); ok && lost.older {
			return errors.Join(err, catalog.Object(ctx, s, sv.opt.Data.ID))
		}
		return err
	}
	if slices.ContainsFunc(snap.Entries, func(e metadata.Entry) bool { return catalog.IsObjection(e.Key) }) {
		err := sv.checkObjections(ctx, s, sv.cluster)
		if lost, ok := errors.AsType[*LostError](err); ok {
			sv.setLost(lost)
		}
		if err != nil {
			return err
		}
	}
	sv.setLost(nil)
	if now := newCopy(sv.cluster, snap); always || now.differsFrom(seen) {
		seen, err = sv.cover(ctx, s, now)
		if err != nil {
			return err
		}
		sv.followed = watching
	} else if unsaved == nil {
		return nil
	}
	sv.mu.Lock()
	sv.seen = seen
	sv.mu.Unlock()
	sv.write(seen, nil)
	return nil
}

// write calls file.save. Unsaved returns its error.
func (sv *Saver) write(c *Copy, d *delta) {
	err := sv.file.save(c, d)
	if err != nil && sv.Unsaved() == nil {
		sv.opt.Logger.Warn("the copy of the metadata was not saved; will retry", "err", err)
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	sv.unsaved = err
	if err == nil {
		sv.saved = c
	}
}

// cover advances the mark after a first read, and returns a later read with the mark that covers it. Only that read has
// a version of the mark from after the changes. So its position is ahead of every store that lacks them.
func (sv *Saver) cover(ctx context.Context, s metadata.Store, first *Copy) (*Copy, error) {
	mark, err := sv.advance(ctx)
	if err != nil {
		return nil, err
	}
	snap, err := guarded{s, sv}.List(ctx, "/")
	if err != nil {
		return nil, err
	}
	now := newCopy(sv.cluster, snap)
	now.Mark = mark
	if now.differsFrom(first) {
		now.provisional = true
		now.Mark, err = sv.advance(ctx)
	}
	return now, err
}
