package storagerpc

import (
	"context"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	// lateSyncs is the number of syncs for which a late call may still wait. A call needs up to ten, and shares the disk
	// with other calls.
	lateSyncs = 64
	// lateTimeMax bounds that wait, because the disk may hang.
	lateTimeMax = 2 * time.Minute
)

// diskClock measures time in syncs of a disk. So a plugin that hangs on a fast disk is noticed without a delay, and one
// that only waits for a slow disk is not killed. It is safe for concurrent use.
type diskClock struct {
	sync   func() error       // nil: the disk is unknown
	shared singleflight.Group // all late calls count the same syncs
}

// awaitSyncs returns after lateSyncs syncs, after a sync has failed, after lateTimeMax, or when ctx ends.
func (d *diskClock) awaitSyncs(ctx context.Context) {
	if d.sync == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lateTimeMax)
	defer cancel()
	for range lateSyncs {
		select {
		case result := <-d.shared.DoChan("", func() (any, error) { return nil, d.sync() }):
			if result.Err != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}
