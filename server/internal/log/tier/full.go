package tier

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Starts keeps the start of a log in the metadata while a full store refuses its manifest. Deleting objects first would
// leave a manifest that lists missing objects. A reserve would not help in a bucket that is far above its quota.
type Starts interface {
	// Raise stores a start durably, and then works like Load.
	Raise(ctx context.Context, f Folder, owner string, start record.Offset) error
	// Load reads all starts.
	Load(ctx context.Context) error
	// Of returns a start as it was read last, or 0.
	Of(f Folder, owner string) record.Offset
}

type noStarts struct{}

func (noStarts) Raise(context.Context, Folder, string, record.Offset) error { return objects.ErrFull }
func (noStarts) Load(context.Context) error                                 { return nil }
func (noStarts) Of(Folder, string) record.Offset                            { return 0 }

func (b *Bucket) lacksStart(f Folder, m *manifest.Manifest) bool {
	return m != nil && !m.Deleted && b.opt.Starts.Of(f, m.Owner) > m.Start
}

// amend applies the start from the metadata. The next write of the manifest stores it.
func (b *Bucket) amend(f Folder, stored *Stored) *Stored {
	if !b.lacksStart(f, &stored.Manifest) {
		return stored
	}
	amended := *stored
	amended.Manifest = stored.Trim(b.opt.Starts.Of(f, stored.Owner), time.Now().UnixMilli())
	amended.IsAmended = true
	return &amended
}

// startsWait limits how long the readers of a new leader wait for the metadata.
const startsWait = 500 * time.Millisecond

// loadStarts finds a start that the previous leader has just stored.
func (b *Bucket) loadStarts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startsWait)
	defer cancel()
	_ = b.opt.Starts.Load(ctx) // the broker repeats it regularly
}

// trimInFullStore is Trim after the store has refused the manifest.
func (l *Log) trimInFullStore(ctx context.Context, to record.Offset) error {
	if err := l.Reload(ctx); err != nil { // the refused write has not checked the owner
		return err
	}
	if err := l.bucket.opt.Starts.Raise(ctx, l.folder, l.identity.Owner, max(to, l.Start())); err != nil {
		return err
	}
	if _, err := l.leader.Confirm(ctx); err != nil { // a later leader may have loaded the starts already
		return err
	}
	return l.Reload(ctx)
}

// estimateClock gives retention a clock although the claim has failed. The token shows about when the store has filled up.
// That time is in the past, so nothing expires early.
func (l *Log) estimateClock(ctx context.Context) error {
	if l.clock.Load() != nil {
		return nil
	}
	_, token, err := l.bucket.Read(ctx, TokenKey(l.identity.Owner))
	if err == nil {
		estimate := l.clockShowing(token.Modified)
		estimate.isEstimate = true
		l.clock.CompareAndSwap(nil, estimate)
	}
	return err
}

// sweepFullStore deletes the expired objects whose delay has passed. That needs no write, because no manifest can list them
// again. Only the broker's clock counts, because reading the bucket's clock needs a write.
func (l *Log) sweepFullStore(ctx context.Context) error {
	before := time.Now().Add(-l.bucket.opt.DeleteDelay).UnixMilli()
	due := make(map[string]bool)
	for _, e := range l.Manifest().Expired {
		if e.Since <= before {
			due[l.folder.Key(e.Name)] = true
		}
	}
	if len(due) == 0 || l.bucket.opt.KeepAll() {
		return nil
	}
	if err := l.bucket.opt.Owns(ctx, l.identity.Owner, true); err != nil {
		return err
	}
	if err := l.Reload(ctx); err != nil {
		return err
	}
	if err := l.bucket.DeleteAll(ctx, slices.Sorted(maps.Keys(due))); err != nil {
		return err
	}
	return l.forgetExpired(ctx, due)
}

// forgetExpired removes deleted objects from the known manifest.
func (l *Log) forgetExpired(ctx context.Context, keys map[string]bool) error {
	if err := l.changing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.changing.Release(1)
	next := *l.view.Load()
	next.Stored = new(*next.Stored)
	next.Expired = slices.DeleteFunc(slices.Clone(next.Expired), func(e manifest.Expired) bool { return keys[l.folder.Key(e.Name)] })
	l.show(next)
	return nil
}

// stepInFullStore does the work of Step that frees space, in the store and on the disks.
func (l *Log) stepInFullStore(ctx context.Context, s *Settings) error {
	if err := l.estimateClock(ctx); err != nil {
		return err
	}
	return cmp.Or(l.expire(ctx, s.Retention), l.evict(ctx, s.Local), l.sweepFullStore(ctx))
}
