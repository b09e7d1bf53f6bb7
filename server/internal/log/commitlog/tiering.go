package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Tiering connects a partition with its records in the bucket. It has the tieredLog of the present leadership, and owns the
// goroutines of all leaderships. It is safe for concurrent use, also in a partition that is not tiered.
type Tiering struct {
	*core
	txns     *Transactions
	derived  *derivedState
	segments *segmentKeeper

	current atomic.Pointer[tieredLog] // changed with mu held
	mu      sync.Mutex                // no other lock is taken under it
	tasks   taskset.Set
}

// stop waits for the goroutines. The context of the core must have ended.
func (tr *Tiering) stop() { tr.tasks.Close() }

// IsAttached reports whether the topic is only read from the bucket, as during a takeover.
func (tr *Tiering) IsAttached() bool {
	set := tr.cfg.settings().Tier
	return set != nil && set.IsAttached
}

// Uploaded returns the uploaded part of the log, or nil unless this broker leads a tiered partition.
func (tr *Tiering) Uploaded() *tier.Log {
	if t := tr.leaderLog(); t != nil {
		return t.cold
	}
	return nil
}

// leaderLog returns nil unless this broker leads a tiered partition. It begins and ends the work for a leadership, so it
// follows each change of the route and of the settings.
func (tr *Tiering) leaderLog() *tieredLog {
	if t := tr.current.Load(); t.isFor(tierTermOf(tr.core)) {
		return t
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	term := tierTermOf(tr.core)
	t := tr.current.Load()
	if t.isFor(term) {
		return t
	}
	if t != nil {
		t.stop()
	}
	if term == (tierTerm{}) {
		tr.current.Store(nil)
		return nil
	}
	ctx, cancel := context.WithCancel(tr.ctx)
	next := newTieredLog(tierLeader{core: tr.core, term: term, txns: tr.txns, derived: tr.derived, segments: tr.segments}, cancel)
	tr.current.Store(next)
	tr.tasks.Go(func() { next.run(ctx) })
	return next
}

// tierTerm has all that must stay the same for one tieredLog. It is zero if there is to be none.
type tierTerm struct {
	identity tier.Identity
	files    lent
	since    record.Epoch
}

func tierTermOf(c *core) tierTerm {
	set := c.cfg.settings().Tier
	if set == nil {
		return tierTerm{}
	}
	r := c.route.Load()
	files, leads := r.log.(lent)
	if !leads {
		return tierTerm{}
	}
	return tierTerm{set.Identity, files, r.since}
}

func (t *tieredLog) isFor(term tierTerm) bool {
	if t == nil {
		return term == tierTerm{}
	}
	return t.term == term
}

// tierTick is the time between two steps without a reason.
const tierTick = time.Second

var tierPauses = backoff.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second, Jitter: 0.2}

// run makes the steps of the leader until ctx ends.
func (t *tieredLog) run(ctx context.Context) {
	tried := sync.OnceFunc(func() { close(t.tried) })
	defer tried()
	for failures := 0; ctx.Err() == nil; {
		set := t.cfg.settings().Tier
		if set == nil {
			return
		}
		more, err := t.cold.Step(ctx, set)
		t.revealShrunk()
		t.hideCold(ctx)
		tried()
		if err != nil {
			failures++
			_ = tierPauses.Wait(ctx, failures)
			continue
		}
		failures = 0
		if more {
			continue
		}
		select {
		case <-t.due:
		case <-backoff.NextTick(tierTick):
		case <-ctx.Done():
		}
	}
}

// manifestWait is how long after the start of a leadership requests wait for the manifest. Then those for local records go
// on without it.
const manifestWait = time.Second

// isLoading reports whether awaitManifest would wait. t may be nil.
func (t *tieredLog) isLoading() bool {
	if t == nil {
		return false
	}
	select {
	case <-t.tried:
		return false
	default:
		return time.Since(t.began) < manifestWait
	}
}

func (t *tieredLog) awaitManifest(ctx context.Context) {
	if !t.isLoading() {
		return
	}
	select {
	case <-t.tried:
	case <-time.After(manifestWait - time.Since(t.began)):
	case <-ctx.Done():
	}
}

// ErrAttached returns the refusal of a change to an attached topic.
func ErrAttached(topic string) *errcode.Error {
	return errcode.New(errcode.NotSupported, fmt.Sprintf("topic %s is attached from object storage, and is read-only", topic),
		"write to it in the cluster that owns it; only if this cluster is to own it, run trunkline tier takeover "+errcode.Quote(topic))
}

// admit returns why a tiered partition refuses a write group, or nil.
func (tr *Tiering) admit(g *writeGroup) *errcode.Error {
	t := tr.leaderLog()
	switch {
	case t == nil:
		return nil
	case t.term.identity.IsAttached:
		return ErrAttached(tr.cfg.name.Topic)
	}
	t.awaitManifest(context.Background()) // only the manifest shows that all replicas are old copies
	// Readers wait for markers. But an old copy must not decide a transaction whose outcome the bucket has.
	if g.isUrgent() && t.lent.End() >= t.cold.OwnUploadedEnd() {
		return nil
	}
	if err := cmp.Or(t.cold.Conflict(), t.cold.CheckOwner()); err != nil {
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s takes no records, because %v", tr.cfg.address, err),
			"nothing was written; if this cluster is to continue the topic, run trunkline tier takeover "+errcode.Quote(tr.cfg.name.Topic))
	}
	if t.cold.CrowdsDisk() { // a fast publisher would fill a small disk before the next tick
		tr.segments.rollAged(tr.wholeLog)
	}
	return t.awaitSpace(tr.ctx)
}

// spacePause is the pause before a publisher looks at a scarce disk again.
const spacePause = 10 * time.Millisecond

// awaitSpace starts the upload of a backlog. On a nearly full disk it waits for that, which leaves room for other topics.
func (t *tieredLog) awaitSpace(ctx context.Context) *errcode.Error {
	for waited := time.Duration(0); t.cold.HasBacklog(); waited += spacePause {
		select {
		case t.due <- struct{}{}:
		default:
		}
		if t.cfg.Bucket.Space() != tier.SpaceScarce {
			break
		}
		if t.cold.IsStuck() || waited >= t.cfg.PublishTimeout/2 || backoff.Sleep(ctx, spacePause) != nil {
			return errcode.New(errcode.StorageFull, fmt.Sprintf("the disk is nearly full, and old records of %s wait for their upload", t.cfg.address),
				"nothing was written; try again; trunkline doctor shows the state of object storage")
		}
	}
	return nil
}

// trim stores a new start in the bucket, if the partition is tiered.
func (tr *Tiering) trim(ctx context.Context, to record.Offset) error {
	t := tr.leaderLog()
	switch {
	case t == nil && tr.cfg.isTiered():
		return notLeader(tr.cfg.address)
	case t == nil:
		return nil
	case t.term.identity.IsAttached:
		return ErrAttached(tr.cfg.name.Topic)
	}
	ctx, cancel := context.WithTimeout(ctx, tr.cfg.PublishTimeout)
	defer cancel()
	switch err := t.cold.Trim(ctx, to); {
	case errors.Is(err, tier.ErrNotTrimmed):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("trim of %s: %v", tr.cfg.address, err),
			"trunkline doctor shows the state of object storage, and whether this cluster needs trunkline tier takeover")
	case err != nil:
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("object storage has not confirmed the new start of %s: %v", tr.cfg.address, err),
			"the records may be deleted or not; try again")
	}
	return nil
}

// Sync reads the manifest at the leader of an attached topic. When it returns nil, readers get all uploaded records,
// and the logs of the in-sync replicas continue them. The error wraps manifest.ErrDiverged if they have other records.
func (tr *Tiering) Sync(ctx context.Context) error {
	r := tr.route.Load()
	t := tr.leaderLog()
	if t == nil || !t.term.identity.IsAttached {
		return notLeader(tr.cfg.address)
	}
	if err := t.cold.Reload(ctx); err != nil {
		return err
	}
	t.hideCold(ctx)
	if r.driver == nil {
		return nil
	}
	return r.driver.AwaitStart(ctx, t.lent.LogStart())
}

// PreviewUnclean returns UncleanClaim.Preview for this partition.
func (tr *Tiering) PreviewUnclean(ctx context.Context) (*manifest.Manifest, error) {
	return UncleanClaim{Bucket: tr.cfg.Bucket, Set: tr.cfg.settings().Tier, Partition: tr.cfg.name.ID}.Preview(ctx)
}

// ClaimUnclean stores an UncleanClaim for this partition.
func (tr *Tiering) ClaimUnclean(ctx context.Context, l ReplicaLog, epoch record.Epoch) (end record.Offset, continues bool, err error) {
	return UncleanClaim{tr.cfg.Bucket, tr.cfg.settings().Tier, tr.cfg.name.ID, epoch}.Store(ctx, l)
}

// UncleanClaim is the claim of a manifest for the winner of an unclean election.
type UncleanClaim struct {
	Bucket    *tier.Bucket
	Set       *tier.Settings // nil: the topic is not tiered
	Partition partition.ID
	Epoch     record.Epoch
}

// Preview returns the manifest with the objects that Store would add, or nil if the topic is not tiered.
func (c UncleanClaim) Preview(ctx context.Context) (*manifest.Manifest, error) {
	if c.Set == nil {
		return nil, nil
	}
	folder := tier.FolderOf(c.Set.ID, c.Partition)
	stored, err := c.Bucket.ReadManifest(ctx, folder)
	if err != nil {
		return nil, err
	}
	if c.Set.IsAttached || stored.Owner != c.Set.Owner {
		return &stored.Manifest, nil
	}
	complete, err := c.Bucket.Complete(ctx, folder, stored.Manifest)
	if err != nil {
		return nil, err
	}
	return &complete, nil
}

// Store works like tier.Bucket.ClaimUnclean. A log continues if the history is not this cluster's.
func (c UncleanClaim) Store(ctx context.Context, l ReplicaLog) (end record.Offset, continues bool, err error) {
	set := c.Set
	files, hasFiles := l.(lent)
	if set == nil || set.IsAttached || !hasFiles {
		return 0, true, nil
	}
	end, continues, err = c.Bucket.ClaimUnclean(ctx, tier.FolderOf(set.ID, c.Partition), manifest.Leader{Owner: set.Owner, Epoch: c.Epoch}, files.Log)
	if errors.Is(err, manifest.ErrForeign) || errors.Is(err, manifest.ErrDeleted) {
		return 0, true, nil
	}
	return end, continues, err
}

// Evict calls trim, which deletes the records of this broker's replica below an offset. In a tiered partition, it fails
// instead if the last batches and markers of their producers are not known yet.
func (tr *Tiering) Evict(ctx context.Context, l Log, to record.Offset, trim func() error) error {
	return tr.derived.evict(ctx, l, to, trim)
}
