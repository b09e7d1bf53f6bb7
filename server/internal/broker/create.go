package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/bridgeflow"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// InternalTopic returns a topic for the broker's own data, which it creates if necessary.
func (b *Broker) InternalTopic(ctx context.Context, name string, set setting.Topic) (*Topic, error) {
	t := b.topics.lookup([]byte(name))
	if t != nil {
		return t, nil
	}
	return b.ensure(ctx, name, func(ctx context.Context) (*Topic, error) {
		return b.createLocked(ctx, name, NewTopic{Partitions: 1, Set: set})
	})
}

// ensure returns the topic of that name, and creates it if it is missing. If another broker is creating it, ensure
// waits for the end of that.
func (b *Broker) ensure(ctx context.Context, name string, createLocked func(ctx context.Context) (*Topic, error)) (*Topic, error) {
	return b.ensureWith(ctx, name, b.changes.run, createLocked)
}

// ensureBeside works like ensure, but runs beside the creations of topics with other names and subjects.
func (b *Broker) ensureBeside(ctx context.Context, name string, patterns []string, partitions int32,
	createLocked func(ctx context.Context) (*Topic, error)) (*Topic, error) {
	run := func(ctx context.Context, f func(context.Context) error) error {
		return b.changes.runCreation(ctx, name, patterns, partitions, f)
	}
	return b.ensureWith(ctx, name, run, createLocked)
}

func (b *Broker) ensureWith(ctx context.Context, name string, run func(context.Context, func(context.Context) error) error,
	createLocked func(ctx context.Context) (*Topic, error)) (*Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for {
		var t, created *Topic
		err := run(ctx, func(ctx context.Context) (err error) {
			t = b.topics.lookup([]byte(name))
			if t == nil {
				t, err = createLocked(ctx)
				created = t
			}
			return err
		})
		if t != nil {
			err = nil // an adoption was completed
		} else if b.InCluster() && errors.Is(err, errcode.Of(errcode.TopicExists)) {
			if t, err = b.fromElsewhere(ctx, name); t == nil && err == nil {
				continue
			}
			return t, err
		}
		if err == nil {
			b.peers.awaitApplied(ctx, name)
		}
		if created != nil {
			b.report(Event{Kind: TopicCreated, Topic: created})
		}
		return t, err
	}
}

// NewTopic configures a new topic.
type NewTopic struct {
	Partitions  int32  // 0: the server's default, or for an adopted topic the number of its directories
	Partitioner string // empty: the default partitioner
	Storage     string // empty: the default store
	Set         setting.Topic
	Given       []string        // the keys of Set that topics.defaults must not replace
	DeadLetters bool            // the server creates it for the dead letters of a group
	Adopt       bool            // the topic is adopted: its directories are moved here from the adopt directory
	Stream      json.RawMessage // see catalog.Topic
	Chosen      ChosenReplicas  // must have passed CheckCounts
	User        string          // see Alteration
	Copied      []string        // the subjects of NoteCopies

	restored *backup.RestoreTopic     // nil: it is not from a backup
	attached *tiercatalog.Description // nil: it is not from the bucket
	mirror   mirroring.State          // zero: no mirror creates it
	details  *backup.Topic            // see mirroring.Topic
	isEarly  bool                     // see catalog.Topic
	defaults setting.Preset           // set by applyDefaults
}

// CreateTopic creates a topic and serves it. On return it is durable. It returns TOPIC_EXISTS, NAME_COLLISION,
// BAD_NAME, or the error of a plugin.
func (b *Broker) CreateTopic(ctx context.Context, name string, n NewTopic) (*Topic, error) {
	if err := address.ValidTopic(name); err != nil {
		return nil, err
	}
	defer b.Reservations().Reserve(name)()
	if fault := b.DropIfDeleted(ctx, name); fault != nil {
		return nil, fault
	}
	if kept := b.topics.keptWithName(name); b.Mirrors().YieldsName(kept) {
		if err := b.CheckTopic(ctx, name, new(n)); err != nil { // a refused request must leave the copy as it is
			return nil, err
		}
		if err := b.Mirrors().renameKept(ctx, kept, clientRenameTime); err != nil {
			return nil, err
		}
	}
	var t *Topic
	create := func(ctx context.Context) (err error) {
		t, err = b.createLocked(ctx, name, n)
		return err
	}
	err := b.tiering.RetrySlow(ctx, func() error {
		if n.Adopt { // its id may be that of another topic
			return b.changes.run(ctx, create)
		}
		return b.changes.runCreation(ctx, name, n.Set.Patterns(), cmp.Or(n.Partitions, b.Creation().Partitions), create)
	})
	if err == nil {
		b.peers.awaitApplied(ctx, name)
		b.report(Event{Kind: TopicCreated, Topic: t})
		b.tiering.DescribeNow(ctx, name)
	}
	return t, err
}

// HasRoomForTopic reports whether a publish may create one more topic.
func (b *Broker) HasRoomForTopic() bool {
	return b.topics.count() < b.Creation().Max
}

// EnsureTopic returns the topic of that name, and creates it for a publish if it is missing. It returns UNKNOWN_TOPIC
// if automatic creation is off, and LIMIT_EXCEEDED above its maximum.
//
// id is the partition in the address of the publish, or partition.None. If the new topic would not have it, no topic is
// created.
func (b *Broker) EnsureTopic(ctx context.Context, name string, id partition.ID) (*Topic, error) {
	if err := address.ValidTopic(name); err != nil {
		return nil, err
	}
	if err := b.topics.CheckRestoring(name); err != nil {
		return nil, err
	}
	if !b.Creation().Auto {
		return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", name), "create it with TOPIC CREATE "+name)
	}
	if count := b.Creation().Partitions; id >= partition.ID(count) {
		return nil, errcode.New(errcode.UnknownPartition, fmt.Sprintf("topic %s does not exist, and a publish would create it with %d partitions", name, count),
			"create it with TOPIC CREATE "+name+" partitions=N")
	}
	if err := b.Reservations().await(ctx, name); err != nil {
		return nil, err
	}
	t, err := b.ensure(ctx, name, func(ctx context.Context) (*Topic, error) {
		limit := b.Creation().Max
		n := b.topics.count()
		if n >= limit { // count includes hidden topics; All leaves them out, but is slower
			n = len(b.topics.All())
		}
		if n >= limit {
			return nil, errcode.New(errcode.LimitExceeded, fmt.Sprintf("there are %d topics and topics.auto_create_max is %d", n, limit),
				"create it with TOPIC CREATE, or raise the limit")
		}
		engine, err := b.plugins.source.Engine(ctx, catalog.DefaultStore)
		if err != nil {
			return nil, err
		}
		var full *logio.FullError
		if errors.As(engine.Healthy(), &full) { // the first record would be refused, and an empty topic would stay
			return nil, errcode.Wrap(errcode.StorageFull, full, "there is no room for a new topic "+name, "nothing was written; free space, then try again")
		}
		return b.createLocked(ctx, name, NewTopic{Set: setting.Defaults()})
	})
	if t != nil && t.Set.Restoring { // the restore has begun meanwhile
		return nil, errRestoring(name)
	}
	return t, err
}

func (b *Broker) createLocked(ctx context.Context, name string, n NewTopic) (*Topic, error) {
	if err := b.topics.checkNew(name, &n); err != nil {
		return nil, err
	}
	if fault := b.links.checkCreation(name); fault != nil && n.mirror.Cluster == "" {
		return nil, fault
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	if stored, err := b.metadata.read(ctx, store, name); err == nil && b.adopts(&stored) {
		return b.continueAdoptionLocked(ctx, store, stored, n.Adopt)
	} else if err == nil && b.InCluster() && !b.clearHalfMade(ctx, store, name) { // another broker has created it
		return nil, errExists(name)
	}
	d, err := b.applyDefaults(ctx, name, &n)
	if err != nil {
		return nil, err
	}
	stream := setting.ParseStream(n.Stream)
	if err := stream.CheckPartitions(n.Partitions); err != nil {
		return nil, err
	}
	if err := fits(d, n.Set); err != nil {
		return nil, err
	}
	if err := admit(name, &n.Set, n.Stream, b.levels.Check); err != nil {
		return nil, err
	}
	if err := b.provisioner.chooseReplicas(ctx, store, d, name, &n); err != nil {
		return nil, err
	}
	meta := catalog.Topic{
		Name: name, ID: datadir.RandomID(), Partitions: n.Partitions, Storage: n.Storage,
		Adopt: n.Adopt, Stream: n.Stream,
	}
	meta.Settings = n.Set.Text()
	meta.Bridging.Subjects = declare(nil, n.User, n.Set.Patterns()).With(bridging.Copied, n.Copied)
	meta.Early = n.isEarly
	meta.Pinned = !n.isEarly && n.Set.Replicas == 1
	meta.Mirror = n.mirror
	if n.attached != nil {
		meta.Tier = tiercatalog.AttachedTo(n.attached.ID)
		meta.Transactions = n.attached.Transactions
		meta.Bridging.Subjects = meta.Bridging.Subjects.With(bridging.Copied, n.attached.Bridging.Subjects.All())
	}
	if meta.Partitions == 0 {
		meta.Partitions = b.Creation().Partitions
	}
	meta.Epochs = make([]record.Epoch, meta.Partitions)
	inherited := n.defaults.Without(n.Given...)
	meta.DefaultTime = inherited["retention.time"]
	meta.DefaultBytes = inherited["retention.bytes"]
	if n.Adopt {
		engine, err := b.plugins.source.Engine(ctx, meta.Storage)
		if err == nil {
			err = b.prepareAdoption(ctx, engine, &meta, n.Partitions)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := b.planNew(ctx, &meta, &n); err != nil {
		return nil, err
	}
	if err := admit(name, &n.Set, n.Stream, b.levels.Prepare); err != nil {
		return nil, err
	}
	if n.restored != nil {
		meta.Transactions = n.restored.UsesTransactions()
		meta.Bridging = bridgeflow.Restored(&n.restored.Topic)
		meta.Restored = tiercatalog.RestoredState(n.restored, n.Set.Tier.IsOn)
	}
	meta.Seal = b.Seals().firstSeal(&n)
	followDetails(&meta, n.details)
	if n.Set.Tier.IsOn { // nothing deletes the manifests of a refused topic, and publishers may retry for ever
		if err := catalog.CheckCollision(ctx, store, name); err != nil {
			return nil, createFailed(name, err)
		}
	}
	b.changes.bucket.Lock()
	meta.Tier, err = b.tiering.NextTier(ctx, &meta, n.Set.Tier.IsOn, meta.Partitions)
	b.changes.bucket.Unlock()
	if err != nil {
		return nil, err
	}
	return b.storeNewLocked(ctx, store, meta, n.Chosen)
}

// planNew gives a new topic its plan. A copy must place keys as its source does.
func (b *Broker) planNew(ctx context.Context, meta *catalog.Topic, n *NewTopic) error {
	first, err := b.partitioners().firstPlan(ctx, meta.Name, n, meta.Partitions)
	if err != nil {
		return err
	}
	meta.Plan = first.Plan
	meta.Reference = first.reference
	source := n.details
	if n.restored != nil {
		source = &n.restored.Topic
	}
	if n.attached != nil {
		meta.Plan.Reorders = n.attached.Plan.Reorders
	}
	if source == nil {
		return nil
	}
	meta.Plan.Reorders = source.Plan.Reorders
	return checkPlacement(ctx, source, first)
}

// storeNewLocked writes a new topic to the metadata, and serves it.
func (b *Broker) storeNewLocked(ctx context.Context, store metadata.Store, meta catalog.Topic, chosen ChosenReplicas) (*Topic, error) {
	name := meta.Name
	if b.InCluster() {
		meta.State = catalog.Creating
		meta.Creator = b.peers.creator()
		chosen.addTo(&meta)
		defer b.provisioner.unserved.forget(meta.ID)
		if err := b.provisioner.assign(ctx, store, &meta); err != nil {
			b.metadata.unassign(ctx, store, meta, err)
			if errors.Is(err, catalog.ErrUnknown) && !meta.Adopt { // another broker was faster
				return nil, errExists(name)
			}
			if errors.Is(err, errcode.Of(errcode.StorageUnavailable)) {
				return nil, err
			}
			return nil, errcode.Wrap(errcode.MetadataUnavailable, err,
				fmt.Sprintf("the brokers of topic %s could not be written to metadata%s", name, because(err)), "try again")
		}
	}
	err := catalog.Create(ctx, store, &meta)
	if errors.Is(err, catalog.ErrExists) && b.clearHalfMade(ctx, store, name) {
		err = catalog.Create(ctx, store, &meta)
	}
	if err != nil {
		b.metadata.unassign(ctx, store, meta, err)
		return nil, createFailed(name, err)
	}
	t, err := b.serveLocked(ctx, store, meta)
	if err != nil && b.InCluster() && !meta.Adopt {
		b.abandonLocked(ctx, store, meta)
	}
	return t, err
}

// abandonLocked deletes a topic whose creation has failed, so that every broker can use its name.
func (b *Broker) abandonLocked(ctx context.Context, store metadata.Store, half catalog.Topic) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), metadataTimeout) // ctx may be the reason for the failure
	defer cancel()
	if !b.removeHalfMade(ctx, store, half) {
		b.changes.requestReconcile()
	}
}

// clearHalfMade deletes a topic whose creation was interrupted. No client has got an answer that this topic exists. It
// leaves adopted topics, because their directories have records.
func (b *Broker) clearHalfMade(ctx context.Context, store metadata.Store, name string) bool {
	half, err := b.metadata.read(ctx, store, name)
	if err != nil || half.State != catalog.Creating || !b.peers.mayFinish(&half) || half.Adopt {
		return false
	}
	return b.removeHalfMade(ctx, store, half)
}

func (b *Broker) removeHalfMade(ctx context.Context, store metadata.Store, half catalog.Topic) bool {
	name := half.Name
	grave, err := catalog.Delete(ctx, store, half)
	if err != nil {
		return false
	}
	if err := b.finishDeletionLocked(ctx, store, grave); err != nil {
		b.changes.incomplete.Store(true)
		b.log.Warn("files of an incomplete topic remain; will retry", "topic", name, "id", grave.ID, "err", err)
	}
	return true
}

func errExists(name string) *errcode.Error {
	return errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s exists", name), "use it, or choose another name")
}

func createFailed(name string, err error) error {
	switch {
	case errors.Is(err, catalog.ErrExists):
		return errExists(name)
	case errors.Is(err, catalog.ErrCollision):
		return errcode.New(errcode.NameCollision, fmt.Sprintf("topic %s: %v", name, err), "names may not differ only in . against _")
	}
	return errcode.Wrap(errcode.MetadataUnavailable, err,
		fmt.Sprintf("topic %s could not be written to metadata%s", name, because(err)), "check with TOPIC LIST, then try again")
}

// checkNew returns the errors of a creation that the served topics decide.
func (tt *Table) checkNew(name string, n *NewTopic) error {
	switch t := tt.lookup([]byte(name)); {
	case t != nil && t.Set.Restoring:
		return errcode.New(errcode.TopicExists, errRestoring(name).What, errRestoring(name).Hint)
	case t != nil:
		return errExists(name)
	case !isInternal(name) && isInternal(address.Fold(name)): // even before that topic exists
		return createFailed(name, fmt.Errorf("%w with %s", catalog.ErrCollision, GroupsTopic))
	}
	return tt.checkNewSubjects(name, n)
}

func (tt *Table) checkNewSubjects(name string, n *NewTopic) error {
	n.Set.Stream = setting.ParseStream(n.Stream)
	n.Set.ReadOnly = n.mirror.ReadOnly()
	return tt.checkSubjects(name, n.Set)
}

// CheckTopic returns the reason why CreateTopic would refuse a topic with the default partitioner, as far as that is
// known without a change. It completes the settings that n leaves to the broker.
func (b *Broker) CheckTopic(ctx context.Context, name string, n *NewTopic) error {
	check := b.topics.checkNew
	replacesKept := b.Mirrors().YieldsName(b.topics.keptWithName(name))
	if replacesKept {
		check = b.topics.checkNewSubjects
	}
	if err := cmp.Or(address.ValidTopic(name), check(name, n)); err != nil {
		return err
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	if err := catalog.CheckCollision(ctx, store, name); err != nil && !replacesKept {
		return createFailed(name, err)
	}
	d, err := b.applyDefaults(ctx, name, n)
	if err != nil {
		return err
	}
	if err := cmp.Or(fits(d, n.Set), admit(name, &n.Set, n.Stream, b.levels.Check)); err != nil {
		return err
	}
	n.Partitions = cmp.Or(n.Partitions, b.Creation().Partitions)
	return b.provisioner.chooseReplicas(ctx, store, d, name, n)
}

// Creation returns how topics are created now.
func (b *Broker) Creation() Creation { return *b.opt.creation.Load() }
