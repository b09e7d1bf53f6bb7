package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// reconcile makes the served topics equal to the metadata: it finishes interrupted deletions and creations, serves
// missing topics, and removes deleted ones. It runs at the start, and after changes whose outcome was unknown.
func (b *Broker) reconcile(ctx context.Context) error {
	// Opening has no deadline, because it may take long. Each call fails if it makes no progress.
	return b.changes.alone(ctx, func(ctx context.Context) error {
		store, err := b.Metadata(ctx)
		if err != nil {
			return err
		}
		contents, err := b.loadMetadata(ctx, store)
		if err != nil {
			return fmt.Errorf("read topics from metadata: %w", err)
		}
		known, ids := make(map[string]string, len(contents.Topics)), make(map[string]bool, len(contents.Topics))
		for _, meta := range contents.Topics {
			known[meta.Name], ids[meta.ID] = meta.ID, true
		}
		b.incomplete.Store(false)
		for _, t := range b.allTopics() {
			if known[t.Meta.Name] != t.Meta.ID {
				b.dropLocked(t)
				defer b.forget(t)
			}
		}
		if err := b.opt.Snapshots.Retain(ids); err != nil {
			b.log.Warn("snapshots of deleted topics remain until the next start", "err", err)
		}
		b.buryLocked(ctx, store, contents.Tombstones)
		b.serveAllLocked(ctx, store, contents.Topics)
		return context.Cause(ctx) // if ctx has ended, the comparison is incomplete
	})
}

func (b *Broker) loadMetadata(ctx context.Context, store metadata.Store) (catalog.Contents, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	contents, err := catalog.Load(ctx, store)
	if err != nil || b.opt.Cluster == nil {
		return contents, err
	}
	parts, err := catalog.AllParts(ctx, store)
	if err != nil {
		return contents, err
	}
	topics := contents.Topics[:0]
	for _, meta := range contents.Topics {
		if err := b.addLeaders(&meta, parts[meta.ID]); err != nil {
			b.log.Error("topic is offline", "topic", meta.Name, "err", err)
			continue
		}
		topics = append(topics, meta)
	}
	contents.Topics = topics
	return contents, nil
}

// buryLocked deletes this broker's files of deleted topics. It logs errors and continues with the next topic.
func (b *Broker) buryLocked(ctx context.Context, store metadata.Store, graves []catalog.Tombstone) {
	for _, grave := range graves {
		if t := b.lookup([]byte(grave.Name)); t != nil && t.Meta.ID == grave.ID {
			continue // its deletion is applied soon
		}
		if err := b.finishDeletionLocked(ctx, store, grave); err != nil {
			b.incomplete.Store(true)
			b.log.Warn("files of a deleted topic remain; will retry", "topic", grave.Name, "id", grave.ID, "err", err)
		}
	}
}

// serveAllLocked serves every topic that is not served yet, and applies changes to the others. It logs errors and
// continues with the next topic.
func (b *Broker) serveAllLocked(ctx context.Context, store metadata.Store, topics []catalog.Topic) {
	for _, meta := range topics {
		t := b.lookup([]byte(meta.Name))
		if t == nil && meta.State == catalog.Creating && meta.Maker != nil {
			if meta.Maker.Broker != b.opt.Cluster.Self().Broker {
				continue // that broker creates it
			}
			if !meta.Adopt { // otherwise there are records, and the creation is completed
				if !b.removeHalfMade(ctx, store, meta) {
					b.incomplete.Store(true)
				}
				continue
			}
		}
		if t == nil {
			var err error
			if t, err = b.serveLocked(ctx, store, meta); err != nil {
				b.log.Error("topic is offline", "topic", meta.Name, "err", err)
				continue
			}
			meta = t.Meta
		}
		_, err := b.catchUpLocked(ctx, store, t, meta)
		if errors.Is(err, errOvertaken) { // the other change is applied soon
			continue
		}
		if err != nil {
			b.incomplete.Store(true)
			b.log.Error("a change of the topic is not applied yet; will retry", "topic", meta.Name, "err", err)
		}
	}
}

// reconcileLater schedules a reconciliation after a metadata or storage plugin has restarted. During the first start it
// does nothing.
func (b *Broker) reconcileLater() {
	select {
	case <-b.ready:
		b.requestReconcile()
	default:
	}
}

// serveLocked makes a topic available to Lookup. The partitions of an existing topic are opened later (see opener). For
// a topic that is being created, all partitions are opened first, and the creation is completed here.
func (b *Broker) serveLocked(ctx context.Context, store metadata.Store, meta catalog.Topic) (*Topic, error) {
	evaluator, err := partition.NewEvaluator(meta.Plan)
	if err != nil {
		return nil, errcode.Wrap(errcode.PartitionerUnavailable, err, fmt.Sprintf("topic %s has a plan this version cannot run", meta.Name),
			"start a newer version")
	}
	set, err := setting.Parse(meta.Settings)
	if err != nil {
		return nil, err
	}
	if meta.State != catalog.Live {
		if err := b.makeEverywhere(ctx, &meta, 0); err != nil {
			return nil, err
		}
	}
	t := &Topic{
		Meta: meta, Set: set, Plan: evaluator, state: newTopicState(), altered: make(chan struct{}),
		partitions: make([]*commitlog.Partition, meta.Partitions), faults: make([]*errcode.Error, meta.Partitions),
	}
	if meta.Plan.Kind == partition.KindCalled {
		t.remote = b.newRemotePartitioner(meta.Name, meta.Plan)
	}
	if b.opt.Cluster != nil {
		t.state.replicas = b.opt.Cluster.Replicas()
	}
	t.state.newest.Store(t)
	b.openRemote(t, 0)
	if meta.State == catalog.Live {
		b.opener.admit(t)
	} else if err := b.makeLocked(ctx, store, t); err != nil {
		b.closePartitions(t)
		return nil, err
	}
	_ = b.replicate(t) // only a change of settings can fail
	b.mu.Lock()
	b.topics[meta.Name], b.ids[meta.ID] = t, t.state
	b.recordings.setLocked(meta.Name, set)
	b.changeLog.addLocked(meta.Name)
	b.mu.Unlock()
	return t, nil
}

// makeLocked opens all partitions of a topic that is being created. Then it records in the metadata that the topic is
// complete (catalog.Live).
func (b *Broker) makeLocked(ctx context.Context, store metadata.Store, t *Topic) error {
	if dirty := b.openPartitions(ctx, t, 0); len(dirty) > 0 {
		if err := b.advanceEpochs(ctx, store, t, dirty); err != nil {
			return err
		}
	}
	for _, fault := range t.faults {
		if fault != nil {
			return fault
		}
	}
	t.Meta.State, t.Meta.Adopt, t.Meta.Maker = catalog.Live, false, nil
	if err := catalog.Update(ctx, store, &t.Meta); err != nil {
		return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("topic %s could not be written to metadata%s", t.Meta.Name, because(err)),
			"look with TOPIC LIST, then try again")
	}
	return nil
}

// openParallel is the number of partitions of a topic that are opened concurrently.
const openParallel = 32

// openPartitions opens the partitions of t whose index is at least first. It returns the indexes of those whose
// recovery may have lost acknowledged records.
func (b *Broker) openPartitions(ctx context.Context, t *Topic, first int) (dirty []int) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, openParallel)
	for i := first; i < len(t.partitions); i++ {
		if t.partitions[i] != nil { // another broker leads it
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			cut, err := b.openPartition(ctx, t, i)
			if err != nil {
				b.markOffline(t, i, err)
			}
			if cut != nil && cut.Dirty {
				mu.Lock()
				defer mu.Unlock()
				dirty = append(dirty, i)
			}
		})
	}
	wg.Wait()
	return dirty
}

// markOffline logs and stores the reason why partition i of t is not open.
func (b *Broker) markOffline(t *Topic, i int, err error) {
	b.log.Error("partition is offline", "partition", t.name(i).Address(), "err", err)
	t.faults[i] = notServed(t.name(i), err)
}

func (b *Broker) openPartition(ctx context.Context, t *Topic, i int) (*storage.Cut, error) {
	keep, err := b.plugins.Engine(ctx, t.Meta.Store())
	if err != nil {
		return nil, err
	}
	part, cut, err := b.openAs(ctx, keep, t, t.name(i), opening{
		create: t.Meta.State == catalog.Creating || i >= int(t.Meta.Partitions), adopt: t.Meta.Adopt, epoch: t.Meta.Epochs[i],
	})
	if err != nil {
		return nil, err
	}
	t.partitions[i] = part
	return cut, nil
}

// opening has the options for opening a partition that are not settings of its topic.
type opening struct {
	create, adopt bool
	epoch         record.Epoch
	wait          time.Duration // wait for a plugin and a descriptor; 0: until the context ends
}

// openAs opens a partition of t. If recovery has cut the log, it also returns a description of the removed records.
func (b *Broker) openAs(ctx context.Context, keep pluginpool.Engine, t *Topic, name storage.Partition, o opening) (*commitlog.Partition, *storage.Cut, error) {
	var reopened reopened
	l, cut, err := keep.OpenLog(ctx, name, logdir.OpenOptions{
		Create: o.create, Adopt: o.adopt, Epoch: o.epoch, Settings: logSettings(t),
		Advance:  func(ctx context.Context) (record.Epoch, error) { return b.advanceEpoch(ctx, name) },
		Reopened: reopened.tell, BeforeTrim: reopened.beforeTrim, KeepAll: b.RetentionPaused, Wait: o.wait,
	})
	if err != nil {
		return nil, nil, err
	}
	b.logCut(name, cut)
	p := commitlog.Open(name, l, commitlog.Options{
		PublishTimeout: b.opt.PublishTimeout, Durable: keep.Description().Durability, Set: partitionSettings(t), Logger: b.log,
		Observe: b.opt.ObserveWrite, Snapshots: b.opt.Snapshots,
	})
	if missing := p.MissingFiles(); missing != nil {
		b.log.Error("records are missing", "partition", name.Address(), "err", missing)
	}
	reopened.log = l
	reopened.part.Store(p)
	reopened.tell() // the log may have been reopened before part was stored
	return p, cut, nil
}

// logCut logs what recovery has removed, if anything.
func (b *Broker) logCut(name storage.Partition, cut *storage.Cut) {
	if cut == nil {
		return
	}
	level := b.log.Warn
	if cut.Dirty {
		level = b.log.Error
	}
	level("recovery cut the end of a partition", "partition", name.Address(), "offset", int64(cut.Offset), "bytes", cut.Bytes,
		"reason", cut.Reason, "saved", cut.SavedAs, "acknowledged records may be missing", cut.Dirty)
}

// reopened passes the events of a log to its partition, which is made after it.
type reopened struct {
	log  commitlog.Log // set before part
	part atomic.Pointer[commitlog.Partition]
}

func (r *reopened) tell() {
	if p := r.part.Load(); p != nil {
		p.Reopened()
	}
}

func (r *reopened) beforeTrim(ctx context.Context, to record.Offset) {
	if p := r.part.Load(); p != nil {
		p.KeepIDs(ctx, r.log, to)
	}
}

func nextEpochs(epochs []record.Epoch) []record.Epoch {
	next := make([]record.Epoch, len(epochs))
	for i, e := range epochs {
		next[i] = e + 1
	}
	return next
}

// advanceTries is how often an epoch is written if the topic changes at the same time.
const advanceTries = 5

// advanceEpoch gives one partition of a served topic a new leader epoch.
func (b *Broker) advanceEpoch(ctx context.Context, name storage.Partition) (record.Epoch, error) {
	if b.opt.Cluster != nil {
		epochs, err := b.advanceParts(ctx, name.TopicID, []int{int(name.ID)})
		if err != nil {
			return 0, err
		}
		return epochs[name.ID], nil
	}
	meta, err := b.advance(ctx, name, func(epochs []record.Epoch) []record.Epoch {
		epochs[name.ID]++
		return epochs
	})
	if err != nil {
		return 0, err
	}
	return meta.Epochs[name.ID], nil
}

// advanceParts gives partitions new leader epochs in a cluster, and returns the epochs of all partitions of the topic.
func (b *Broker) advanceParts(ctx context.Context, topicID string, ids []int) ([]record.Epoch, error) {
	store, err := b.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	epochs, err := catalog.AdvanceEpochs(ctx, store, topicID, ids)
	if err == nil && slices.Max(ids) >= len(epochs) {
		err = catalog.ErrUnknown
	}
	return epochs, err
}

// advance changes the leader epochs of a partition's topic. It does not wait for a running change of topics, because
// that change may be waiting for the plugin that is being attached. If the metadata changes at the same time, the
// transaction fails and is repeated.
func (b *Broker) advance(ctx context.Context, name storage.Partition, change func([]record.Epoch) []record.Epoch) (catalog.Topic, error) {
	store, err := b.Metadata(ctx)
	if err != nil {
		return catalog.Topic{}, err
	}
	for range advanceTries {
		var meta catalog.Topic
		if meta, err = catalog.Get(ctx, store, name.Topic); err != nil {
			return meta, err
		}
		if meta.ID != name.TopicID || int(name.ID) >= len(meta.Epochs) {
			return meta, catalog.ErrUnknown
		}
		meta.Epochs = change(meta.Epochs)
		if err = catalog.Update(ctx, store, &meta); err == nil {
			return meta, nil
		}
		if !errors.Is(err, catalog.ErrUnknown) {
			return meta, err
		}
	}
	return catalog.Topic{}, fmt.Errorf("give %s a new epoch: %w", name, err)
}

// advanceEpochs handles partitions that may have lost records. It opens them again under a new leader epoch, so that
// new records can be distinguished from lost ones with the same offsets. If that fails, the partition is offline.
func (b *Broker) advanceEpochs(ctx context.Context, store metadata.Store, t *Topic, dirty []int) error {
	t.Meta.Epochs = append([]record.Epoch(nil), t.Meta.Epochs...)
	for _, i := range dirty {
		t.Meta.Epochs[i]++
		p := t.partitions[i]
		t.partitions[i] = nil
		p.Close(errShuttingDown)
		if err := p.Log().Close(ctx); err != nil {
			b.markOffline(t, i, fmt.Errorf("close %s to open it under a new epoch: %w", p.Name, err))
		}
	}
	var err error
	if b.opt.Cluster != nil {
		t.Meta.Epochs, err = b.advanceParts(ctx, t.Meta.ID, dirty)
	} else {
		err = catalog.Update(ctx, store, &t.Meta)
	}
	if err != nil {
		return fmt.Errorf("write new epochs of %s: %w", t.Meta.Name, err)
	}
	for _, i := range dirty {
		if t.faults[i] != nil {
			continue
		}
		if _, err := b.openPartition(ctx, t, i); err != nil {
			b.markOffline(t, i, err)
		}
	}
	return nil
}

// closePartitions closes the open partitions of a topic that will not be served. Their directories remain for the next
// attempt.
func (b *Broker) closePartitions(t *Topic) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for _, p := range t.partitions {
		if p == nil {
			continue
		}
		p.Close(errShuttingDown)
		if err := p.Log().Close(ctx); err != nil {
			b.log.Warn("partition was not closed", "partition", p.Name.Address(), "err", err)
		}
	}
}

// requestReconcile requests a comparison of the topics with the metadata, which runs in the background.
func (b *Broker) requestReconcile() {
	select {
	case b.reconcileDue <- struct{}{}:
	default: // a request is pending already
	}
}

const (
	// reconcilePause is the pause between attempts to reconcile after a change of unknown outcome.
	reconcilePause = time.Second
	// retryPause is the pause between attempts to apply changes that have failed.
	retryPause = 30 * time.Second
)

// reconcileLoop compares topics with the metadata after each request, and retries until that succeeds. Requests follow
// changes with an unknown outcome and restarts of plugins.
func (b *Broker) reconcileLoop(ctx context.Context) error {
	select {
	case <-b.ready:
	case <-ctx.Done():
		return nil
	}
	retry := time.NewTicker(retryPause)
	defer retry.Stop()
	for {
		select {
		case <-b.reconcileDue:
		case <-retry.C:
			if !b.incomplete.Load() {
				continue
			}
		case <-ctx.Done():
			return nil
		}
		for warned := false; ; {
			err := b.reconcile(ctx)
			if err == nil {
				b.log.Info("topics are in agreement with the metadata store")
				break
			}
			if !warned {
				warned = true
				b.log.Warn("topics could not be compared with the metadata store; will retry", "err", err)
			}
			pause := time.NewTimer(reconcilePause)
			select {
			case <-pause.C:
			case <-ctx.Done():
				pause.Stop()
				return nil
			}
		}
	}
}

// because returns the text of the metadata backend's error for a client, if the error may disappear without an
// operator.
func because(err error) string {
	if pluginpool.Temporary(err) {
		return " (" + err.Error() + ")"
	}
	return ""
}
