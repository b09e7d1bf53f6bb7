package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// ErrNotTrimmed is the cause of an error of Trim after which the start is certainly unchanged.
var ErrNotTrimmed = errors.New("nothing was deleted")

// Trim stores a new start of the whole log in the bucket. Only then may the caller trim the local log.
func (l *Log) Trim(ctx context.Context, to record.Offset) error {
	if err := l.bucket.opt.Owns(ctx, l.identity.Owner, true); err != nil {
		return fmt.Errorf("%w, because %w", ErrNotTrimmed, err)
	}
	err := l.claim(ctx)
	if err == nil {
		_, err = l.commit(ctx, func(m manifest.Manifest) (manifest.Manifest, error) {
			_, now := l.clock.Load().now()
			return m.Trim(to, now), nil
		})
	} else if !errors.Is(err, objects.ErrFull) {
		return fmt.Errorf("%w, because %w", ErrNotTrimmed, err)
	}
	if errors.Is(err, objects.ErrFull) {
		return l.trimInFullStore(ctx, to)
	}
	return err
}

// expire applies retention. It also completes a trim that has reached only the bucket.
func (l *Log) expire(ctx context.Context, limit logdir.Retention) error {
	m := l.Manifest()
	decided := l.leader.Decided()
	if start := min(l.retainedFrom(m, limit), decided); start > m.Start && !l.bucket.opt.KeepAll() {
		if err := l.Trim(ctx, start); err != nil {
			return err
		}
		l.bucket.opt.Logger.Info("retention moved the log start", "partition", l.name.Address(), "from", int64(m.Start), "to", int64(start))
	}
	return l.trimLocal(ctx, min(l.Manifest().Start, decided))
}

func (l *Log) trimLocal(ctx context.Context, to record.Offset) error {
	if to <= l.files.LogStart() {
		return nil
	}
	ctx, cancel := localContext(ctx)
	defer cancel()
	l.cold.evicted.Store(max(l.cold.evicted.Load(), int64(to)))
	return l.leader.TrimLocal(ctx, to)
}

// evict deletes the uploaded segments that exceed the local limit. It looks at the bucket first, because the upload can be
// days ago.
func (l *Log) evict(ctx context.Context, limit logdir.Retention) error {
	local := l.local()
	if len(local.Closed) > 0 && spaceOf(l.tightestDisk()) != SpaceAmple {
		limit.Time = time.Nanosecond
	}
	evictable := func() record.Offset {
		return l.Manifest().LocalFrom(local, limit, l.bucket.opt.Clock.Late().UnixMilli())
	}
	if evictable() <= l.files.LogStart() {
		return nil
	}
	if err := l.bucket.opt.Owns(ctx, l.identity.Owner, false); err != nil {
		return err
	}
	if err := l.Reload(ctx); err != nil {
		return err
	}
	to := evictable()
	if err := l.verify(ctx, to); err != nil {
		return err
	}
	return l.trimLocal(ctx, to)
}

// verifyAtOnce limits the concurrent requests of verify.
const verifyAtOnce = 8

// verify reads the trailers of the objects with the local records below an offset. If one is missing or damaged, it uploads
// the records again, and still returns the error.
func (l *Log) verify(ctx context.Context, to record.Offset) error {
	start := l.files.LogStart()
	m := l.Manifest()
	all := m.From(start)
	errs := make([]error, len(all))
	reads, reading := errgroup.WithContext(ctx)
	reads.SetLimit(verifyAtOnce)
	for i := 0; i < len(all) && all[i].Base < to; i++ {
		reads.Go(func() error {
			errs[i] = l.verifyObject(reading, &all[i])
			if isDamage(errs[i]) {
				return nil
			}
			return errs[i]
		})
	}
	if err := reads.Wait(); err != nil {
		return err
	}
	for i, o := range all {
		if errs[i] == nil {
			continue
		}
		for _, s := range l.replacementsOf(&o, max(o.Base, m.Start)) {
			l.bucket.opt.Logger.Error("an object is unusable; uploading its records again", "partition", l.name.Address(), "err", errs[i])
			l.sweepSoon()
			if err := l.upload(ctx, []manifest.Segment{s}); err != nil {
				return err
			}
		}
	}
	return cmp.Or(errs...)
}

// replacementsOf returns the local records that can replace an entry from an offset on. A hole takes any part. An object is
// only replaced as a whole, because it may still be restored.
func (l *Log) replacementsOf(o *manifest.Object, from record.Offset) (parts []manifest.Segment) {
	start := l.files.LogStart()
	if !o.IsHole() {
		if from < start {
			return nil
		}
		return []manifest.Segment{{Base: from, Next: o.Next, Bytes: o.Bytes, Written: o.Written}}
	}
	for _, s := range l.local().Closed {
		s.Base = max(s.Base, from, start)
		s.Next = min(s.Next, o.Next)
		if s.Base < s.Next {
			parts = append(parts, s)
		}
	}
	return parts
}

func (l *Log) verifyObject(ctx context.Context, o *manifest.Object) error {
	if o.IsHole() { // this replica has the records that another one has lost
		return errHole
	}
	key := l.folder.Key(o.Name)
	packed, _, err := l.bucket.readRange(ctx, key, o.Bytes, o.TrailerBytes)
	if err != nil {
		return err
	}
	if _, err := manifest.DecodeTrailer(o, packed); err != nil {
		return fmt.Errorf("read %s from object storage: %w", key, err)
	}
	return nil
}
