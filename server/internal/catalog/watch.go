package catalog

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// WatchOptions describe state in memory that Watch keeps equal to some keys of the metadata store.
type WatchOptions struct {
	Prefixes []string
	// Store returns the present store. A restart of the plugin replaces it.
	Store func(ctx context.Context) (metadata.Store, error)
	// Load reads the whole state, and returns a revision whose changes it includes.
	Load func(ctx context.Context, s metadata.Store) (metadata.Revision, error)
	// Apply gets the later changes in order; those of different prefixes concurrently. nil: each change repeats Load.
	Apply func(ctx context.Context, events []metadata.Event) error
	// Failed gets each error of the store or of the functions above.
	Failed func(err error)
	Pause  time.Duration // after an error
}

// ErrReload, returned by Apply, repeats Load without a pause.
var ErrReload = errors.New("the watched keys have changed")

// Watch loads the state and applies all later changes, until ctx ends. After an error it pauses and loads again.
func Watch(ctx context.Context, o WatchOptions) {
	for ctx.Err() == nil {
		err := o.loadAndApply(ctx)
		if ctx.Err() == nil && !errors.Is(err, ErrReload) {
			o.Failed(err)
			_ = backoff.Sleep(ctx, o.Pause) // the loop checks ctx
		}
	}
}

// loadAndApply always ends with an error.
func (o *WatchOptions) loadAndApply(ctx context.Context) error {
	s, err := o.Store(ctx)
	if err != nil {
		return err
	}
	revision, err := o.Load(ctx, s)
	if err != nil {
		return err
	}
	watches, ctx := errgroup.WithContext(ctx)
	for _, prefix := range o.Prefixes {
		watches.Go(func() error { return o.applyChanges(ctx, s, prefix, revision) })
	}
	return watches.Wait()
}

func (o *WatchOptions) applyChanges(ctx context.Context, s metadata.Store, prefix string, after metadata.Revision) error {
	w, err := s.Watch(ctx, prefix, after)
	if err != nil {
		return err
	}
	defer func() { _ = w.Close() }()
	for {
		events, err := w.Next(ctx)
		if err != nil {
			return err
		}
		if o.Apply == nil {
			return ErrReload
		}
		if err := o.Apply(ctx, events); err != nil {
			return err
		}
	}
}
