package commitlog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// tiering has the tieredLog of the present leadership, and owns the goroutines of all.
type tiering struct {
	current atomic.Pointer[tieredLog] // changed with mu held
	mu      sync.Mutex                // no other lock is taken under it
	tasks   taskset.Set
}

// IsTiered reports whether the topic has old records in a bucket, or will have them.
func (p *Partition) IsTiered() bool { return p.cfg.settings().Tier != nil }

// IsAttached reports whether the topic is only read from the bucket, as during a takeover.
func (p *Partition) IsAttached() bool {
	set := p.cfg.settings().Tier
	return set != nil && set.IsAttached
}

// Tier returns the uploaded part of the log, or nil unless this broker leads a tiered partition.
func (p *Partition) Tier() *tier.Log {
	if t := p.tiered(); t != nil {
		return t.cold
	}
	return nil
}

// tiered returns nil unless this broker leads a tiered partition. It begins and ends the work for a leadership, so it
// follows each change of the route and of the settings.
func (p *Partition) tiered() *tieredLog {
	if t := p.tiering.current.Load(); t.isFor(p.tierTerm()) {
		return t
	}
	p.tiering.mu.Lock()
	defer p.tiering.mu.Unlock()
	term := p.tierTerm()
	t := p.tiering.current.Load()
	if t.isFor(term) {
		return t
	}
	if t != nil {
		t.cancel()
	}
	if term == (tierTerm{}) {
		p.tiering.current.Store(nil)
		return nil
	}
	ctx, cancel := context.WithCancel(p.rules.ctx) // that ends with the partition
	next := newTieredLog(p, term, cancel)
	p.tiering.current.Store(next)
	p.tiering.tasks.Go(func() { next.run(ctx) })
	return next
}

// tierTerm has all that must stay the same for one tieredLog. It is zero if there is to be none.
type tierTerm struct {
	identity tier.Identity
	files    lent
	since    record.Epoch
}

func (p *Partition) tierTerm() tierTerm {
	set := p.cfg.settings().Tier
	if set == nil {
		return tierTerm{}
	}
	r := p.route.Load()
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
		set := t.part.cfg.settings().Tier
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
		"write to it in the cluster that owns it; only if this cluster is to own it, run trunkline tier takeover "+topic)
}

// admitTiered returns why a tiered partition refuses a write group, or nil.
func (p *Partition) admitTiered(g *writeGroup) *errcode.Error {
	t := p.tiered()
	switch {
	case t == nil:
		return nil
	case t.term.identity.IsAttached:
		return ErrAttached(p.Name.Topic)
	}
	t.awaitManifest(context.Background()) // only the manifest shows that all replicas are old copies
	// Readers wait for markers. But an old copy must not decide a transaction whose outcome the bucket has.
	if g.isUrgent() && t.lent.End() >= t.cold.OwnUploadedEnd() {
		return nil
	}
	if err := t.cold.Conflict(); err != nil {
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s takes no records, because %v", p.Address(), err),
			"nothing was written; if this cluster is to continue the topic, run trunkline tier takeover "+p.Name.Topic)
	}
	if t.cold.CrowdsDisk() { // a fast publisher would fill a small disk before the next tick
		p.rollAged()
	}
	return t.awaitSpace()
}

// spacePause is the pause before a publisher looks at a scarce disk again.
const spacePause = 10 * time.Millisecond

// awaitSpace starts the upload of a backlog. On a nearly full disk it waits for that, which leaves room for other topics.
func (t *tieredLog) awaitSpace() *errcode.Error {
	p := t.part
	for waited := time.Duration(0); t.cold.HasBacklog(); waited += spacePause {
		select {
		case t.due <- struct{}{}:
		default:
		}
		if p.cfg.Bucket.Space() != tier.SpaceScarce {
			break
		}
		t.EndTurn()
		if t.cold.IsStuck() || waited >= p.cfg.PublishTimeout/2 || backoff.Sleep(p.rules.ctx, spacePause) != nil {
			return errcode.New(errcode.StorageFull, fmt.Sprintf("the disk is nearly full, and old records of %s wait for their upload", p.Address()),
				"nothing was written; try again; trunkline doctor shows the state of object storage")
		}
	}
	return nil
}

// trimTier stores a new start in the bucket, if the partition is tiered.
func (p *Partition) trimTier(ctx context.Context, to record.Offset) error {
	t := p.tiered()
	switch {
	case t == nil && p.IsTiered():
		return notLeader(p.Address())
	case t == nil:
		return nil
	case t.term.identity.IsAttached:
		return ErrAttached(p.Name.Topic)
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.PublishTimeout)
	defer cancel()
	switch err := t.cold.Trim(ctx, to); {
	case errors.Is(err, tier.ErrNotTrimmed):
		return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("trim of %s: %v", p.Address(), err),
			"trunkline doctor shows the state of object storage, and whether this cluster needs trunkline tier takeover")
	case err != nil:
		return errcode.Wrap(errcode.StorageUnknown, err, fmt.Sprintf("object storage has not confirmed the new start of %s: %v", p.Address(), err),
			"the records may be deleted or not; try again")
	}
	return nil
}

// SyncTier reads the manifest at the leader of an attached topic. When it returns nil, readers get all uploaded records,
// and the logs of the in-sync replicas continue them. The error wraps manifest.ErrDiverged if they have other records.
func (p *Partition) SyncTier(ctx context.Context) error {
	r := p.route.Load()
	t := p.tiered()
	if t == nil || !t.term.identity.IsAttached {
		return notLeader(p.Address())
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
func (p *Partition) PreviewUnclean(ctx context.Context) (*manifest.Manifest, error) {
	return UncleanClaim{Bucket: p.cfg.Bucket, Set: p.cfg.settings().Tier, Partition: p.Name.ID}.Preview(ctx)
}

// ClaimUnclean stores an UncleanClaim for this partition.
func (p *Partition) ClaimUnclean(ctx context.Context, l ReplicaLog, epoch record.Epoch) (end record.Offset, continues bool, err error) {
	return UncleanClaim{p.cfg.Bucket, p.cfg.settings().Tier, p.Name.ID, epoch}.Store(ctx, l)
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

// KeepProducers calls trim, which deletes the records of this broker's replica below an offset. In a tiered partition, it
// first saves the last batches and markers of their producers.
func (p *Partition) KeepProducers(ctx context.Context, l Log, to record.Offset, trim func() error) error {
	return p.derived.evict(ctx, l, to, trim)
}

// Evicted returns the producers of evicted records, which a leader passes to a replica that has never had the records.
func (p *Partition) Evicted() *derived.Evicted { return &p.derived.evicted }
