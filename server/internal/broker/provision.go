package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// newPartitions returns the interval of the partitions that a topic is getting.
func newPartitions(meta *catalog.Topic) (first, end int) {
	switch {
	case meta.State == catalog.Creating:
		return 0, int(meta.Partitions)
	case meta.Grow != nil:
		return int(meta.Partitions), int(meta.Grow.Partitions)
	}
	return int(meta.Partitions), int(meta.Partitions)
}

// provisioner chooses the replicas of new partitions, and has their brokers create the directories.
type provisioner struct {
	topics   *Table
	peers    *Peers
	metadata *topicStore
	plugins  *Plugins
	pool     pluginSource
	log      *slog.Logger

	unserved unserved
}

// assign chooses brokers for the partitions that a topic is getting. An earlier attempt may have chosen some, and stays
// valid for brokers that can be reached and have not failed. Directories at the others are empty, and are not used.
// Partitions with ChosenReplicas get no other brokers.
func (pv *provisioner) assign(ctx context.Context, store metadata.Store, meta *catalog.Topic, failed ...int32) error {
	first, end := newPartitions(meta)
	parts := make([]catalog.Assignment, 0, end)
	if first > 0 || meta.Parts != nil {
		known, err := catalog.Parts(ctx, store, meta.ID)
		if err != nil {
			return err
		}
		parts = append(parts, known[:min(len(known), end)]...)
	}
	placer, err := pv.newPlacer(ctx, store, meta, failed)
	if err != nil {
		return err
	}
	for len(parts) < end {
		parts = append(parts, catalog.Assignment{Leader: catalog.NoBroker})
	}
	for i := first; i < min(end, len(meta.Parts)); i++ {
		if meta.Parts[i].IsChosen {
			a, err := placer.placeAt(meta.Parts[i].Replicas)
			if err != nil {
				return err
			}
			a.Version = parts[i].Version
			parts[i] = a
		}
	}
	for _, i := range pv.place(placer, meta, parts[first:]) {
		if id := first + i; id < len(meta.Epochs) {
			parts[id].Epoch = meta.Epochs[id]
		}
	}
	if err := catalog.PutParts(ctx, store, meta, first, parts[first:]); err != nil {
		return err
	}
	return addLeaders(meta, parts)
}

const (
	// makeTime limits how long a broker may take to create its directories.
	makeTime = 20 * time.Second
	// makeLag is how much longer than min.insync other brokers it may take. Then its disk may be frozen.
	makeLag = 8 * time.Second
)

// makeEverywhere has the in-sync replicas of partitions from first on create their directories. If some brokers fail,
// it assigns the partitions again as if these were down. The caller opens the partitions whose only replica is here.
func (pv *provisioner) makeEverywhere(ctx context.Context, meta *catalog.Topic, first int) error {
	if meta.Parts == nil {
		return nil
	}
	set, err := setting.Parse(meta.Settings)
	if err != nil {
		return err
	}
	failed, err := pv.makeAtAll(ctx, meta, first, set.InSyncMin())
	if err == nil || meta.Adopt || len(pv.peers.reachable())+1-len(failed) < set.InSyncMin() {
		return err
	}
	if store, away := pv.metadata.connect(ctx); away != nil || pv.assign(ctx, store, meta, failed...) != nil {
		return err
	}
	pv.log.Warn("new partitions begin without some brokers", "topic", meta.Name, "brokers", failed, "err", err)
	_, err = pv.makeAtAll(ctx, meta, first, set.InSyncMin())
	return err
}

// makeAtAll makes one attempt, and returns the brokers that have failed. When enough have succeeded, the others get
// makeLag more.
func (pv *provisioner) makeAtAll(ctx context.Context, meta *catalog.Topic, first, enough int) (failed []int32, _ error) {
	ctx, cancel := context.WithTimeout(ctx, makeTime)
	defer cancel()
	brokers := make(map[int32]bool)
	for _, a := range meta.Parts[first:] {
		for _, one := range a.ISR {
			brokers[one.Broker] = true
		}
	}
	late := time.AfterFunc(makeTime, cancel)
	defer late.Stop()
	var mu sync.Mutex
	var errs []error
	var tasks sync.WaitGroup
	for id := range brokers {
		tasks.Go(func() {
			begin := time.Now()
			err := pv.makeAt(ctx, id, meta)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed = append(failed, id)
				errs = append(errs, err)
				return
			}
			enough--
			if enough == 0 {
				late.Reset(time.Since(begin) + makeLag)
			}
		})
	}
	tasks.Wait()
	return failed, errors.Join(errs...)
}

func (pv *provisioner) makeAt(ctx context.Context, id int32, meta *catalog.Topic) error {
	if id == pv.peers.id() {
		return pv.makeDirectories(ctx, meta, !meta.Adopt)
	}
	if _, err := callMake.Ask(ctx, pv.peers.cluster, id, topicArgs{meta.Name}); err != nil {
		return errcode.Wrap(errcode.StorageUnavailable, err,
			fmt.Sprintf("broker %d did not create its partitions of topic %s: %v", id, meta.Name, err), "try again")
	}
	return nil
}

// makeOwn creates the directories of the partitions that this broker will have, for the broker that makes the topic. It
// takes no turn among the changes, because that broker may wait for a change of its own here.
func (pv *provisioner) makeOwn(ctx context.Context, topic string) error {
	store, err := pv.metadata.connect(ctx)
	if err != nil {
		return err
	}
	meta, err := pv.metadata.read(ctx, store, topic)
	if err != nil {
		return err
	}
	if err := pv.topics.awaitDeletion(ctx, &meta); err != nil {
		return err
	}
	return pv.makeDirectories(ctx, &meta, true)
}

// makeDirectories creates this broker's directories of new partitions, with or without those that have no other
// replica.
func (pv *provisioner) makeDirectories(ctx context.Context, meta *catalog.Topic, sole bool) error {
	e, err := pv.pool.Engine(ctx, meta.Store())
	if err != nil {
		return err
	}
	var tasks errgroup.Group
	tasks.SetLimit(openParallel)
	first, end := newPartitions(meta)
	for i := first; i < min(end, len(meta.Parts)); i++ {
		if a := meta.Parts[i]; !slices.Contains(a.Replicas, pv.peers.id()) || !sole && !a.IsReplicated() {
			continue
		}
		name := (&Topic{Meta: *meta}).name(i)
		tasks.Go(func() error {
			l, _, err := e.OpenLog(ctx, name, logdir.OpenOptions{Create: true})
			if err == nil {
				err = l.Close(ctx)
			}
			if err != nil {
				return notServed(name, err)
			}
			return nil
		})
	}
	return tasks.Wait()
}
