package tier

import (
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// idleDelays is the time between two sweeps without a reason, in units of Options.DeleteDelay. They find the late uploads
// of earlier leaders.
const idleDelays = 24

type sweepState struct {
	due  time.Time
	last time.Time // of the last attempt
	err  error     // its result
}

// sweepSoon plans a sweep for an object that the manifest may lack.
func (l *Log) sweepSoon() {
	if due := time.Now().Add(l.bucket.opt.DeleteDelay); due.Before(l.sweeps.due) {
		l.sweeps.due = due
	}
}

// sweepRetry is the pause after a failed sweep.
const sweepRetry = 10 * time.Second

// sweepIfDue returns the result of the last sweep.
func (l *Log) sweepIfDue(ctx context.Context) error {
	if err := l.redateExpired(ctx); err != nil {
		return err
	}
	delay := l.bucket.opt.DeleteDelay
	now, _ := l.clock.Load().now()
	before := now - delay.Milliseconds()
	expired := l.Manifest().Expired
	hasExpired := len(expired) > 0 && expired[0].Since <= before
	isDue := hasExpired && time.Since(l.sweeps.last) >= delay/checksPerDelay || !time.Now().Before(l.sweeps.due)
	if !isDue || l.bucket.opt.KeepAll() {
		return l.sweeps.err
	}
	l.sweeps.err = l.sweep(ctx, before, hasExpired)
	l.sweeps.last = time.Now()
	if l.sweeps.err != nil {
		l.sweeps.due = l.sweeps.last.Add(min(sweepRetry, delay))
	}
	return l.sweeps.err
}

// sweep deletes the objects that have expired before a time, or were uploaded before it and never committed.
func (l *Log) sweep(ctx context.Context, before int64, hasExpired bool) error {
	old, young, err := l.listByAge(ctx, before)
	if err != nil {
		return err
	}
	if hasExpired || len(old.garbage(l.Manifest())) > 0 {
		if err := l.deleteGarbage(ctx, old, before); err != nil {
			return err
		}
	}
	l.sweeps.due = time.Now().Add(idleDelays * l.bucket.opt.DeleteDelay)
	if len(young.garbage(l.Manifest())) > 0 {
		l.sweepSoon()
	}
	return nil
}

// listing has objects of a partition by their names.
type listing map[string]objects.Info

func (all listing) garbage(m *manifest.Manifest) []string {
	return m.Garbage(slices.Sorted(maps.Keys(all)))
}

// listByAge divides the partition's objects by the time of their upload.
func (l *Log) listByAge(ctx context.Context, before int64) (old, young listing, _ error) {
	listed, err := l.bucket.List(ctx, string(l.folder))
	old, young = listing{}, listing{}
	for _, info := range listed {
		if info.Modified.UnixMilli() <= before {
			old[l.folder.name(info)] = info
		} else {
			young[l.folder.name(info)] = info
		}
	}
	return old, young, err
}

func (l *Log) deleteGarbage(ctx context.Context, listed listing, before int64) error {
	if err := l.bucket.opt.Owns(ctx, l.identity.Owner, true); err != nil {
		return err
	}
	swept, err := l.commit(ctx, func(m manifest.Manifest) (manifest.Manifest, error) { return m.Sweep(before), nil })
	if err != nil {
		return err
	}
	var keys []string
	for _, name := range listed.garbage(&swept.Manifest) {
		err := l.verifyInsteadOf(ctx, &swept.Manifest, listed[name])
		if isDamage(err) {
			continue
		}
		if err != nil {
			return err
		}
		keys = append(keys, l.folder.Key(name))
	}
	return l.bucket.DeleteAll(ctx, keys)
}

// verifyInsteadOf verifies the listed objects with the offsets of an unlisted one, which may be the last good copy.
func (l *Log) verifyInsteadOf(ctx context.Context, m *manifest.Manifest, unlisted objects.Info) error {
	name := l.folder.name(unlisted)
	base, _ := manifest.BaseOf(name)
	if len(m.Objects) == 0 || base < m.Objects[0].Base && !m.Objects[0].IsHole() { // expired objects cost no request
		return nil
	}
	next := base + 1
	footer, err := l.bucket.readFooter(ctx, name, unlisted)
	if err == nil {
		next = footer.Next
	} else if !isDamage(err) {
		return err
	}
	for _, o := range m.Between(base, next) {
		if err := l.verifyObject(ctx, &o); err != nil {
			return err
		}
	}
	return nil
}

// deleteAtOnce limits the concurrent requests of DeleteAll.
const deleteAtOnce = 8

// DeleteAll deletes objects until the first error.
func (b *Bucket) DeleteAll(ctx context.Context, keys []string) error {
	deletes, ctx := errgroup.WithContext(ctx)
	deletes.SetLimit(deleteAtOnce)
	for _, key := range keys {
		deletes.Go(func() error { return b.Delete(ctx, key) })
	}
	return deletes.Wait()
}
