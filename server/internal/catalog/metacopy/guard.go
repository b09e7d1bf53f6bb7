package metacopy

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Guard returns s as a store that is away while it lacks the mark. So nothing is read from an empty, older or foreign
// store, and nothing is written to it. Call it after Begin, for each process of the plugin.
func (sv *Saver) Guard(s metadata.Store) metadata.Store {
	sv.abandonFeed()
	sv.mu.Lock()
	defer sv.mu.Unlock()
	sv.store = s
	return guarded{&sharing{Store: s}, sv}
}

// Away returns why the store counts as away although it answers, or nil.
func (sv *Saver) Away() error {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	return sv.lost
}

func (sv *Saver) setLost(why error) {
	sv.mu.Lock()
	before := sv.lost
	sv.lost = why
	sv.mu.Unlock()
	if why != nil {
		sv.abandonFeed()
	}
	switch {
	case why == nil && before != nil:
		sv.opt.Logger.Info("the metadata store has the cluster's data again")
	case why != nil && (before == nil || before.Error() != why.Error()):
		sv.opt.Logger.Error("the metadata store is treated as unavailable", "err", why)
		raise(sv.changed)
	}
}

// awayError makes a reason a temporary error of the store.
type awayError struct{ error }

func (e awayError) Unwrap() []error { return []error{e.error, metadata.ErrUnavailable} }

// verify returns an error unless e, which was read when the mark had at least a version, is the mark of this process.
func (sv *Saver) verify(ctx context.Context, s metadata.Store, e metadata.Entry, least metadata.Version) error {
	var why error
	switch mark := catalog.DecodeMark(e); {
	case mark.Version < least:
		c, err := catalog.ReadCluster(ctx, s)
		if err != nil {
			return err
		}
		if err := sv.heedStore(ctx, s, c); err != nil {
			return err
		}
		why = sv.Lost(c)
	case mark.Process != sv.process:
		why = ErrReplaced
		sv.opt.Replaced()
	default:
		sv.mu.Lock()
		defer sv.mu.Unlock()
		sv.mark = max(sv.mark, mark.Version) // after an attempt with an unknown outcome
		return nil
	}
	sv.setLost(why)
	return awayError{why}
}

// guarded checks the mark after each read, and with each commit.
type guarded struct {
	metadata.Store
	saver *Saver
}

// known returns the least version of the mark, or why the store is away.
func (g guarded) known() (metadata.Version, error) {
	sv := g.saver
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if sv.lost != nil {
		return 0, awayError{sv.lost}
	}
	return sv.mark, nil
}

func (g guarded) check(ctx context.Context) error {
	least, err := g.known()
	if err != nil {
		return err
	}
	e, err := g.Store.Get(ctx, g.saver.key)
	if err != nil && !errors.Is(err, metadata.ErrNotFound) {
		return err
	}
	return g.saver.verify(ctx, g.Store, e, least)
}

// checked returns the result of a read if it is from the right store. That a key is missing is a result too.
func checked[T any](ctx context.Context, g guarded, read func() (T, error)) (result T, _ error) {
	if _, err := g.known(); err != nil {
		return result, err
	}
	got, err := read()
	if err == nil || errors.Is(err, metadata.ErrNotFound) {
		if err := g.check(ctx); err != nil {
			return result, err
		}
	}
	return got, err
}

// Describe implements metadata.Store. The guard of the mark takes one operation of each transaction.
func (g guarded) Describe(ctx context.Context) (metadata.Description, error) {
	d, err := g.Store.Describe(ctx)
	if d.OperationsMax > 0 {
		d.OperationsMax--
	}
	return d, err
}

// Get implements metadata.Store.
func (g guarded) Get(ctx context.Context, key string) (metadata.Entry, error) {
	return checked(ctx, g, func() (metadata.Entry, error) { return g.Store.Get(ctx, key) })
}

// List implements metadata.Store.
func (g guarded) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	return checked(ctx, g, func() (metadata.Snapshot, error) { return g.Store.List(ctx, prefix) })
}

// Commit implements metadata.Store.
func (g guarded) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if err := g.saver.commits.Acquire(ctx, 1); err != nil {
		return 0, awayError{err}
	}
	defer g.saver.commits.Release(1)
	revision, _, err := g.commit(ctx, t)
	return revision, err
}

// commit also returns the version that the mark had. The mark is a condition of the transaction, because a commit can
// wait for a store that then returns with other data.
func (g guarded) commit(ctx context.Context, t metadata.Txn) (metadata.Revision, metadata.Version, error) {
	own := slices.Clip(t.Guards)
	for {
		version, err := g.known()
		if err != nil {
			return 0, 0, err
		}
		t.Guards = append(own, metadata.Guard{Key: g.saver.key, Version: version})
		revision, err := g.Store.Commit(ctx, t)
		conflict, ok := errors.AsType[*metadata.ConflictError](err)
		if !ok {
			return revision, version, err
		}
		if err := g.check(ctx); err != nil {
			return 0, 0, err
		}
		if conflict.Key != g.saver.key { // otherwise the mark has advanced meanwhile
			return 0, 0, conflict
		}
	}
}

// Watch implements metadata.Store.
func (g guarded) Watch(ctx context.Context, prefix string, after metadata.Revision) (metadata.Watcher, error) {
	w, err := g.Store.Watch(ctx, prefix, after)
	if err != nil {
		return nil, err
	}
	return guardedWatcher{w, g}, nil
}

type guardedWatcher struct {
	metadata.Watcher
	store guarded
}

// Next implements metadata.Watcher.
func (w guardedWatcher) Next(ctx context.Context) ([]metadata.Event, error) {
	return checked(ctx, w.store, func() ([]metadata.Event, error) { return w.Watcher.Next(ctx) })
}

// Session implements metadata.Store.
func (g guarded) Session(ctx context.Context) (metadata.Session, error) {
	if err := g.check(ctx); err != nil {
		return nil, err
	}
	s, err := g.Store.Session(ctx)
	if err != nil {
		return nil, err
	}
	return guardedSession{s, g}, nil
}

type guardedSession struct {
	metadata.Session
	store guarded
}

// Renew implements metadata.Session. A restored store may know the session, but its promise means nothing.
func (s guardedSession) Renew(ctx context.Context) (time.Time, error) {
	return checked(ctx, s.store, func() (time.Time, error) { return s.Session.Renew(ctx) })
}
