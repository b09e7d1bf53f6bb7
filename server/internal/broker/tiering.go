package broker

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
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Tiering connects topics with the bucket of tiered storage. It is safe for concurrent use.
type Tiering struct {
	opt       TierOptions
	bucket    *tier.Bucket
	owner     *tiercatalog.Owner
	starts    *tiercatalog.Starts
	leftovers tiercatalog.Leftovers
	meter     *tiercatalog.Meter // it is opt.Store, unless that is nil
	topics    *Table
	peers     *Peers
	metadata  *topicStore
	log       *slog.Logger

	isProbed atomic.Bool
	timedOut atomic.Pointer[time.Time] // when a change of a topic has last waited in vain

	tokenJob, descriptionJob, deletionJob, startJob tierJob
	deletions                                       atomic.Int64 // that are pending
}

func (b *Broker) newTiering() *Tiering {
	o := b.opt.Tier
	meter := tiercatalog.NewMeter(o.Store)
	if o.Store != nil {
		o.Store = meter
	}
	tg := &Tiering{opt: o, meter: meter, topics: b.topics, peers: b.peers, metadata: b.metadata, log: b.log}
	tg.leftovers = tiercatalog.NewLeftovers()
	tg.starts = &tiercatalog.Starts{Prepare: func() error {
		if fault := b.levels.Prepare(Level8, "a trim while object storage is full"); fault != nil {
			return fault
		}
		return nil
	}}
	tg.bucket = tier.NewBucket(tier.Options{
		Store: o.Store, Budget: b.opt.Budget, DeleteDelay: o.DeleteDelay, Starts: tg.starts,
		Owns:    func(ctx context.Context, owner string, fresh bool) error { return tg.owner.Owns(ctx, owner, fresh) },
		KeepAll: b.peers.RetentionPaused, Disk: b.Data().LogDisk, Clock: b.opt.Clock, Logger: b.log,
	})
	tg.owner = tiercatalog.NewOwner(tiercatalog.OwnerOptions{
		Bucket: tg.bucket, Metadata: b.metadata.connect, DeleteDelay: o.DeleteDelay, SaveCopies: tg.saveCopies, CheckBrokers: tg.checkBrokers,
		Cluster: func() string { return b.Data().ClusterID },
	})
	tg.starts.Owner = tg.owner
	return tg
}

// Bucket returns this broker's access to the object store.
func (tg *Tiering) Bucket() *tier.Bucket { return tg.bucket }

// IsConfigured reports whether this broker has a tier.url.
func (tg *Tiering) IsConfigured() bool { return tg.opt.Store != nil }

// checkStore refuses tiering at a broker without a bucket.
func (tg *Tiering) checkStore() *errcode.Error {
	if tg.opt.Store != nil {
		return nil
	}
	return errcode.New(errcode.BadSetting, "tiered storage needs object storage, and "+tier.ErrNoStore.Error(),
		"set it in the configuration of every broker, as s3://bucket/prefix or file:///path")
}

// saveCopies succeeds if any copy of the metadata is saved. Otherwise one full disk would stop retention in the bucket.
func (tg *Tiering) saveCopies(ctx context.Context) error {
	if !tg.peers.inCluster() {
		return nil
	}
	saved := askOthers(ctx, tg.peers, callSaveToken, call.NoArgs{})
	if err := tg.saveToken(ctx); len(saved) == 0 {
		return err
	}
	return nil
}

func (tg *Tiering) saveToken(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	_, err := tg.owner.Load(ctx)
	return cmp.Or(err, tg.peers.cluster.Copies().Save(ctx))
}

var errOtherBroker = errors.New("not all brokers can use it")

// checkBrokers returns an error if a broker reports a wrong configuration. One that does not answer notices it by itself.
func (tg *Tiering) checkBrokers(ctx context.Context, owner string) error {
	for id, reason := range askOthers(ctx, tg.peers, callSeeToken, ownerArgs{owner}) {
		if reason != "" {
			return fmt.Errorf("%w: broker %d reports: %s", errOtherBroker, id, reason)
		}
	}
	return nil
}

// seeToken returns what is wrong with this broker's configuration, or "".
func (tg *Tiering) seeToken(ctx context.Context, owner string) string {
	if err := tg.owner.CheckVisible(ctx, owner); isMisconfigured(err) {
		return err.Error()
	}
	return ""
}

func isMisconfigured(err error) bool {
	causes := []error{tier.ErrNoStore, tiercatalog.ErrNoToken, objects.ErrDenied, objects.ErrUnconditional, errOtherBroker}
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
	case tiercatalog.IsNotOwned(err):
		return errcode.Wrap(errcode.NotSupported, err, what, "if this cluster is to continue the topic, run trunkline tier takeover")
	case tiercatalog.IsDamage(err):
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

// retrySlow makes a change of a topic. If the bucket was too slow, it waits for the bucket, and tries once more.
func (tg *Tiering) retrySlow(ctx context.Context, change func() error) error {
	err := change()
	if errors.Is(err, errBucketSilent) && tg.probe(ctx) == nil {
		return change()
	}
	return err
}

// prepareOwner checks the store once, and then works like tiercatalog.Owner.Ensure.
func (tg *Tiering) prepareOwner(ctx context.Context, isNeeded func(owner string) bool) (string, error) {
	if !tg.isProbed.Load() {
		if err := tg.probe(ctx); err != nil {
			return "", err
		}
	}
	return tg.owner.Ensure(ctx, isNeeded)
}

func (tg *Tiering) hasTopicsOf(owner string) bool {
	return slices.ContainsFunc(tg.topics.withInternal(), func(t *Topic) bool { return t.Meta.Tier.Owner == owner })
}

var errBucketSilent = errors.New("it does not answer in time")

// provide creates the manifests of the partitions [first, count). For the zero Tier, it begins a new history.
//
// The caller delays all other changes of topics. So after a timeout, the next calls fail at once.
func (tg *Tiering) provide(ctx context.Context, t catalog.Tier, first, count int32) (_ catalog.Tier, err error) {
	if at := tg.timedOut.Load(); at != nil && time.Since(*at) < 2*tiercatalog.Patience {
		return t, tg.explain(errBucketSilent)
	}
	short, cancel := context.WithTimeout(ctx, tiercatalog.Patience)
	defer cancel()
	isNew := t.ID == ""
	if isNew {
		t.ID = datadir.RandomID()
		t.Owner, err = tg.prepareOwner(short, tg.hasTopicsOf)
	} else {
		err = tg.owner.CheckTopic(short, t)
	}
	if err == nil {
		err = tiercatalog.CreateManifests(ctx, tg.bucket, t, first, count)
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

// nextTier prepares the bucket for a topic that will have so many partitions, and returns its Tier.
func (tg *Tiering) nextTier(ctx context.Context, meta *catalog.Topic, isOn bool, partitions int32) (catalog.Tier, error) {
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
