package tier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Reload reads the manifest if it has changed. The local log of an attached topic then moves to its end.
func (l *Log) Reload(ctx context.Context) error {
	if err := l.changing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.changing.Release(1)
	stored, err := l.readIfChanged(ctx)
	if err != nil {
		return err
	}
	next := view{Stored: stored}
	next.isOlder, err = l.predatesEvictions(ctx, &stored.Manifest)
	if err != nil {
		return err
	}
	if l.identity.IsAttached {
		if err := l.checkAttached(ctx, stored.End); err != nil {
			return err
		}
		l.show(next)
		return l.follow(ctx, &stored.Manifest)
	}
	err = manifest.Leader{Owner: l.identity.Owner, Epoch: stored.Epoch}.Check(&stored.Manifest)
	if err == nil {
		err = compare(ctx, l.files, &stored.Manifest)
	}
	if isMismatch(err) || errors.Is(err, manifest.ErrForeign) {
		next.conflict = err
	}
	l.show(next)
	if err == nil {
		l.bypassShrunk(&stored.Manifest)
	}
	return err
}

// checkAttached calls Options.CheckAttached if a manifest with this end has records that readers do not get yet.
func (l *Log) checkAttached(ctx context.Context, end record.Offset) error {
	known := l.Manifest()
	if l.bucket.opt.CheckAttached == nil || known != nil && end <= known.End {
		return nil
	}
	return l.bucket.opt.CheckAttached(ctx, l.name.TopicID)
}

func (l *Log) readIfChanged(ctx context.Context) (*Stored, error) {
	if v := l.view.Load(); v != nil {
		_, info, err := l.bucket.readRange(ctx, l.folder.ManifestKey(), 0, 1)
		if err != nil || info.Version == v.Version {
			return l.bucket.amend(l.folder, v.Stored), err
		}
	} else {
		l.bucket.loadStarts(ctx)
	}
	stored, err := l.bucket.ReadManifest(ctx, l.folder)
	if err != nil {
		return nil, err
	}
	stored.Manifest = l.withKnownStart(stored.Manifest)
	return stored, nil
}

// show passes a manifest to the readers.
func (l *Log) show(next view) {
	next.bytes = next.Bytes()
	before := l.view.Swap(&next)
	if before == nil || before.Start != next.Start {
		l.leader.Wake()
	}
}

func isMismatch(err error) bool {
	return errors.Is(err, manifest.ErrBehind) || errors.Is(err, manifest.ErrDiverged)
}

// compare applies Manifest.Compare to a local log.
func compare(ctx context.Context, files *logdir.Log, m *manifest.Manifest) error {
	stats := files.Stats()
	if stats.Down != nil {
		return stats.Down
	}
	last, err := batchIDBefore(ctx, files, m.End)
	if err != nil {
		return err
	}
	return m.Compare(manifest.Log{Start: stats.LogStart, End: stats.Confirmed, Last: last})
}

// localTime limits a call about the local log.
const localTime = 30 * time.Second

// localContext is for calls that can reach the storage plugin, whose process a cancelled call would end.
func localContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), localTime)
}

// batchIDBefore returns the id of the local batch with the offset before end. It is zero if that is missing or damaged.
func batchIDBefore(ctx context.Context, files *logdir.Log, end record.Offset) (manifest.BatchID, error) {
	if end > files.End() {
		return manifest.BatchID{}, nil
	}
	ctx, cancel := localContext(ctx)
	defer cancel()
	var b record.Batch
	r, err := files.NewReader(ctx, end-1)
	if err == nil {
		defer r.Idle()
		b, err = r.Next(ctx, end)
	}
	_, isDamaged := errors.AsType[*logio.CorruptError](err)
	switch {
	case isDamaged, errors.Is(err, logio.ErrEnd), errors.Is(err, storage.ErrOffsetOutOfRange):
		return manifest.BatchID{}, nil
	case err != nil:
		return manifest.BatchID{}, err
	}
	return manifest.BatchIDOf(b), nil
}

// follow makes the local log of an attached topic begin at the end of the manifest, unless it has other records.
func (l *Log) follow(ctx context.Context, m *manifest.Manifest) error {
	if m.Deleted {
		return manifest.ErrDeleted
	}
	if l.identity.IsCopy && l.files.End() >= m.End {
		return nil
	}
	if err := compare(ctx, l.files, m); !errors.Is(err, manifest.ErrBehind) {
		return err
	}
	end := l.files.End()
	if end > l.files.LogStart() && !l.identity.IsCopy {
		if err := l.checkUploaded(ctx, m, end); err != nil {
			return err
		}
	}
	ctx, cancel := localContext(ctx)
	defer cancel()
	return l.leader.RestartLocal(ctx, end, m.End)
}

// checkUploaded returns nil if the bucket has the local batch that ends at an offset.
func (l *Log) checkUploaded(ctx context.Context, m *manifest.Manifest, end record.Offset) error {
	if end <= m.Start {
		return fmt.Errorf("%w: the local log ends at %d, and object storage starts at %d", manifest.ErrDiverged, end, m.Start)
	}
	local, err := batchIDBefore(ctx, l.files, end)
	if err != nil {
		return err
	}
	n, err := l.borrow(ctx, end-1, end, 1)
	if err != nil {
		return err
	}
	defer n.release()
	if uploaded := manifest.BatchIDOf(n.batches); uploaded.Next != local.Next || uploaded.CRC != local.CRC {
		return fmt.Errorf("%w, from offset %d or an earlier one on", manifest.ErrDiverged, end-1)
	}
	return nil
}

// commit applies a rule as the leader, and returns the stored result.
func (l *Log) commit(ctx context.Context, rule Rule) (*Stored, error) {
	if err := l.changing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer l.changing.Release(1)
	if err := l.bucket.opt.Owns(ctx, l.identity.Owner, false); err != nil {
		return nil, err
	}
	var known *Stored
	if v := l.view.Load(); v != nil {
		known = v.Stored
	}
	stored, err := l.bucket.ChangeManifest(ctx, l.folder, known, func(m manifest.Manifest) (manifest.Manifest, error) {
		start := l.files.LogStart() // before Confirm, because a follower gets the start of a later leader
		epoch, err := l.leader.Confirm(ctx)
		if err != nil {
			return m, err
		}
		claimed, err := l.bucket.claim(ctx, l.folder, l.withKnownStart(m), claimant{manifest.Leader{Owner: l.identity.Owner, Epoch: epoch}, start})
		if err != nil {
			return m, err
		}
		if err := compare(ctx, l.files, &m); err != nil {
			return m, err
		}
		return rule(claimed)
	})
	if err != nil {
		return nil, err
	}
	l.show(view{Stored: stored})
	return stored, nil
}

// trimPause is the pause between two looks at a trim of the local log.
const trimPause = 10 * time.Millisecond

// awaitLocalTrims waits until the local start is certain. A trim from before tier=on would look like an eviction, or like a loss.
func (l *Log) awaitLocalTrims(ctx context.Context) error {
	for l.files.IsTrimming() {
		if err := backoff.Sleep(ctx, trimPause); err != nil {
			return err
		}
	}
	ctx, cancel := localContext(ctx)
	defer cancel()
	return l.files.ConfirmStart(ctx)
}

// claim makes the first commit of a leadership, and reads the bucket's clock from it. It also stores an amended start.
func (l *Log) claim(ctx context.Context) error {
	clock := l.clock.Load()
	isClaimed := clock != nil && !clock.isEstimate
	if isClaimed && !l.view.Load().IsAmended && l.files.LogStart() <= l.Manifest().End {
		return nil
	}
	if err := l.awaitLocalTrims(ctx); err != nil {
		return err
	}
	_, err := l.commit(ctx, func(m manifest.Manifest) (manifest.Manifest, error) { return m, nil })
	if err != nil {
		return err
	}
	_, info, err := l.bucket.readRange(ctx, l.folder.ManifestKey(), 0, 1)
	if err != nil {
		return err
	}
	l.clock.Store(l.clockShowing(info.Modified))
	return nil
}

func (l *Log) clockShowing(shown time.Time) *bucketClock {
	return &bucketClock{shown: shown, read: time.Now(), broker: l.bucket.opt.Clock}
}

// bucketClock is a reading of the bucket's clock. An age counts only if both clocks show it, so one wrong clock deletes
// nothing early.
type bucketClock struct {
	shown  time.Time
	read   time.Time // by the broker's clock
	broker *ageclock.Clock
	watch  ageWatch // only for Step

	isEstimate bool // see estimateClock
}

// now returns the earlier and the later time of both clocks, in milliseconds since 1970.
func (c *bucketClock) now() (early, late int64) {
	broker := c.broker.Wall().UnixMilli()
	bucket := c.shown.Add(time.Since(c.read)).UnixMilli()
	return min(broker, bucket), max(broker, bucket)
}

// ClaimUnclean claims a manifest for a replica that may lack committed records, before it leads. The bucket has only
// committed records, so it wins: unless the log continues them, it must begin again at the returned end.
func (b *Bucket) ClaimUnclean(ctx context.Context, f Folder, leader manifest.Leader, files *logdir.Log) (end record.Offset, continues bool, _ error) {
	if err := b.opt.Owns(ctx, leader.Owner, false); err != nil {
		return 0, false, err
	}
	stored, err := b.restart(ctx, f, func(m manifest.Manifest) (manifest.Manifest, error) {
		m.StraysAfter = max(m.StraysAfter, files.End()) // the log may continue
		restart := manifest.Restart{End: m.End, Milli: time.Now().UnixMilli()}
		if compare(ctx, files, &m) == nil {
			restart.End = files.End()
		}
		m = m.WithRestart(restart)
		return b.claim(ctx, f, m, claimant{leader, files.LogStart()})
	})
	if err != nil {
		return 0, false, err
	}
	err = compare(ctx, files, &stored.Manifest)
	if isMismatch(err) {
		return stored.End, false, nil
	}
	return stored.End, true, err
}
