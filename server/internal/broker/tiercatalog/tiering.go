package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Tiering connects topics with the bucket of tiered storage. It is safe for concurrent use.
type Tiering struct {
	opt       Options
	bucket    *tier.Bucket
	owner     *Owner
	starts    *Starts
	leftovers Leftovers
	meter     *Meter // it is opt.Store, unless that is nil
	topics    Topics
	cluster   Cluster
	log       *slog.Logger

	isProbed atomic.Bool
	timedOut atomic.Pointer[time.Time] // when a change of a topic has last waited in vain

	tokenJob, descriptionJob, deletionJob, startJob tierJob
	deletions                                       atomic.Int64 // that are pending
}

// New makes no request.
func New(o Options) *Tiering {
	meter := NewMeter(o.Store)
	if o.Store != nil {
		o.Store = meter
	}
	tg := &Tiering{opt: o, meter: meter, topics: o.Topics, cluster: o.Cluster, log: o.Logger, leftovers: NewLeftovers()}
	tg.starts = new(Starts)
	tg.bucket = tier.NewBucket(tier.Options{
		Store: o.Store, Budget: o.Budget, DeleteDelay: o.DeleteDelay, Starts: tg.starts,
		Owns:          func(ctx context.Context, owner string, fresh bool) error { return tg.owner.Owns(ctx, owner, fresh) },
		IsFrozen:      func(owner string) bool { return tg.owner.IsFrozen(owner) },
		CheckAttached: tg.checkSubjectsKnown,
		KeepAll:       o.Cluster.RetentionPaused, Disk: o.Disk, Clock: o.Clock, Logger: o.Logger,
	})
	tg.owner = NewOwner(OwnerOptions{
		Bucket: tg.bucket, Metadata: o.Metadata, DeleteDelay: o.DeleteDelay, Cluster: o.ClusterID,
		SaveCopies: tg.saveCopies, CheckBrokers: tg.checkBrokers, Directory: o.Directory, Origins: o.Calls.Origins, Logger: o.Logger,
	})
	tg.starts.Owner = tg.owner
	return tg
}

// Bucket returns this broker's access to the object store.
func (tg *Tiering) Bucket() *tier.Bucket { return tg.bucket }

// IsConfigured reports whether this broker has a tier.url.
func (tg *Tiering) IsConfigured() bool { return tg.opt.Store != nil }

// CheckStore refuses tiering at a broker without a bucket.
func (tg *Tiering) CheckStore() *errcode.Error {
	if tg.opt.Store != nil {
		return nil
	}
	return errcode.New(errcode.BadSetting, "tiered storage needs object storage, and "+tier.ErrNoStore.Error(),
		"set it in the configuration of every broker, as s3://bucket/prefix or file:///path")
}

// saveCopies succeeds if any copy of the metadata is saved. Otherwise one full disk would stop retention in the bucket.
func (tg *Tiering) saveCopies(ctx context.Context) error {
	if !tg.cluster.InCluster() {
		return nil
	}
	saved := tg.opt.Calls.SaveToken(ctx)
	if err := tg.SaveToken(ctx); saved == 0 {
		return err
	}
	return nil
}

// SaveToken reads the tokens, and saves this broker's copy of the metadata.
func (tg *Tiering) SaveToken(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTime)
	defer cancel()
	_, err := tg.owner.Load(ctx)
	return cmp.Or(err, tg.cluster.SaveCopy(ctx))
}

// Origin reports whether this broker's data directory is a copy.
func (tg *Tiering) Origin() datadir.Origin { return tg.opt.Directory.Origin() }

var errOtherBroker = errors.New("not all brokers can use it")

// checkBrokers returns an error if a broker reports a wrong configuration. One that does not answer notices it by itself.
func (tg *Tiering) checkBrokers(ctx context.Context, owner string) error {
	for id, reason := range tg.opt.Calls.SeeToken(ctx, owner) {
		if reason != "" {
			return fmt.Errorf("%w: broker %d reports: %s", errOtherBroker, id, reason)
		}
	}
	return nil
}

// SeeToken returns what is wrong with this broker's configuration, or "".
func (tg *Tiering) SeeToken(ctx context.Context, owner string) string {
	if err := tg.owner.CheckVisible(ctx, owner); isMisconfigured(err) {
		return err.Error()
	}
	return ""
}

func isMisconfigured(err error) bool {
	causes := []error{tier.ErrNoStore, ErrNoToken, objects.ErrDenied, objects.ErrUnconditional, errOtherBroker}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// explain returns an error about the bucket for a client, or nil for nil.
func (tg *Tiering) explain(err error) error {
	if _, hasCode := errors.AsType[*errcode.Error](err); hasCode || err == nil {
		return err
	}
	what := fmt.Sprintf("object storage %s: %v", tg.opt.URL, err)
	switch {
	case isMisconfigured(err):
		return errcode.Wrap(errcode.BadSetting, err, what, "check tier.url and its credentials at every broker")
	case errors.Is(err, objects.ErrFull):
		return errcode.Wrap(errcode.StorageUnavailable, err, what, fixBucket(err))
	case IsNotOwned(err):
		return errcode.Wrap(errcode.NotSupported, err, what, "if this cluster is to continue the topic, run trunkline tier takeover")
	case IsDamage(err):
		return errcode.Wrap(errcode.StorageUnavailable, err, what, "restore that object from a backup, or use the version that has written it")
	case errors.Is(err, manifest.ErrDeleted):
		return errcode.Wrap(errcode.UnknownTopic, err, what, "trunkline tier ls shows the topics there")
	}
	return errcode.Wrap(errcode.StorageUnavailable, err, what, "try again; if the error persists, check object storage and tier.endpoint")
}

const probeTime = 20 * time.Second

func (tg *Tiering) probe(ctx context.Context) error {
	if tg.opt.Store == nil {
		return tier.ErrNoStore
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	key := objects.ProbePrefix + datadir.RandomID()
	if err := tg.bucket.Probe(ctx, key); err != nil {
		if !errors.Is(err, objects.ErrDenied) {
			tg.leftovers.Add(key)
		}
		return err
	}
	tg.isProbed.Store(true)
	tg.timedOut.Store(nil)
	return nil
}

// RetrySlow makes a change of a topic. If the bucket was too slow, it waits for the bucket, and tries once more.
func (tg *Tiering) RetrySlow(ctx context.Context, change func() error) error {
	err := change()
	if errors.Is(err, errBucketSilent) && tg.probe(ctx) == nil {
		return change()
	}
	return err
}

// prepareOwner checks the store once, and then works like Owner.Ensure.
func (tg *Tiering) prepareOwner(ctx context.Context, isNeeded func(owner string) bool) (string, error) {
	if !tg.isProbed.Load() {
		if err := tg.probe(ctx); err != nil {
			return "", err
		}
	}
	return tg.owner.Ensure(ctx, isNeeded)
}

var errBucketSilent = errors.New("it does not answer in time")

// provide creates the manifests of the partitions [first, count). For the zero Tier, it begins a new history.
//
// The caller delays all other changes of topics. So after a timeout, the next calls fail at once.
func (tg *Tiering) provide(ctx context.Context, t catalog.Tier, first, count int32) (_ catalog.Tier, err error) {
	if at := tg.timedOut.Load(); at != nil && time.Since(*at) < 2*Patience {
		return t, tg.explain(errBucketSilent)
	}
	short, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	isNew := t.ID == ""
	if isNew {
		t.ID = datadir.RandomID()
		t.Owner, err = tg.prepareOwner(short, tg.topics.HasOwner)
	} else {
		err = tg.owner.CheckTopic(short, t)
	}
	if err == nil {
		err = CreateManifests(ctx, tg.bucket, t, first, count)
		if err != nil && isNew {
			tg.leftovers.Add(t.ID + "/")
		}
	}
	if err != nil && short.Err() != nil {
		now := time.Now()
		tg.timedOut.Store(&now)
		err = fmt.Errorf("%w: %w", errBucketSilent, err)
	}
	return t, tg.explain(err)
}

// NextTier prepares the bucket for a topic that will have so many partitions, and returns its Tier.
func (tg *Tiering) NextTier(ctx context.Context, meta *catalog.Topic, isOn bool, partitions int32) (catalog.Tier, error) {
	switch {
	case !isOn:
		return catalog.Tier{}, nil
	case meta.Tier.ID == "" && meta.Grow != nil:
		return tg.provide(ctx, meta.Tier, 0, meta.Grow.Partitions)
	case meta.Tier.ID == "":
		return tg.provide(ctx, meta.Tier, 0, partitions)
	case partitions > meta.Partitions && !meta.Tier.Attached:
		return tg.provide(ctx, meta.Tier, meta.Partitions, partitions)
	}
	return meta.Tier, nil
}
