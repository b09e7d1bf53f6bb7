package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Links keeps the roles of this cluster towards other clusters, and applies the fence of a switchover.
//
// A fence makes every topic read-only in the same way as the copy of a mirror. A broker reads the links before it serves a
// topic, and again after each registration. So once all registered brokers have confirmed a fence, no later leader or
// coordinator lacks it.
type Links struct {
	topics   *Table
	peers    *Peers
	metadata *topicStore
	changes  *changes
	log      *slog.Logger
	// refence serves a topic with the present fence. The caller holds the right to change topics.
	refence func(t *Topic) error

	loading  iolock.Mutex
	current  atomic.Pointer[appliedLinks] // replaced with loading held; nil before the first load
	admitted atomic.Int64                 // changes between Admit and their end
}

type appliedLinks struct {
	catalog.Links
	fence string // the mirror whose role has the fence, or ""
}

var noLinks appliedLinks

func (ls *Links) applied() *appliedLinks {
	if all := ls.current.Load(); all != nil {
		return all
	}
	return &noLinks
}

// Current returns the newest links that the broker has read.
func (ls *Links) Current() catalog.Links { return ls.applied().Links }

// Fence returns the mirror whose role makes the cluster refuse changes, or "".
func (ls *Links) Fence() string { return ls.applied().fence }

// Follows reports whether a mirror with the option trunkline copies its source.
func (ls *Links) Follows(mirror string) bool { return ls.applied().Links.Links[mirror].Role.Follows() }

// Admit refuses a change of the metadata in a fenced cluster. Otherwise the caller must call done after the change,
// because a fence is not confirmed before that.
func (ls *Links) Admit(refusal string) (done func(), _ *errcode.Error) {
	ls.admitted.Add(1) // first, so that either this change sees the fence, or the confirmation sees the change
	done = func() { ls.admitted.Add(-1) }
	if mirror := ls.Fence(); mirror != "" {
		done()
		return nil, setting.ErrFenced(refusal, mirror)
	}
	return done, nil
}

// checkCreation refuses a topic in a fenced cluster, and also after the switchover. A producer that was left behind would
// otherwise write to a topic that the new primary does not have.
func (ls *Links) checkCreation(name string) *errcode.Error {
	for mirror, l := range ls.Current().Links {
		if !isInternal(name) && (l.Role.HasFence() || l.WasPrimary) {
			return setting.ErrFenced("topic "+name+" cannot be created", mirror)
		}
	}
	return nil
}

// derive works like deriveSettings, and adds the fence.
func (ls *Links) derive(set *setting.Topic, meta *catalog.Topic) {
	deriveSettings(set, meta)
	isWritable := set.Mirror == "" && !set.Restoring && !meta.Tier.Attached
	set.IsFenced = isWritable && ls.Fence() != "" && !isInternal(meta.Name)
	if set.IsFenced {
		set.Mirror = ls.Fence()
	}
}

// Load reads the links, and applies them to the served topics.
func (ls *Links) Load(ctx context.Context, store metadata.Store) (metadata.Revision, error) {
	ls.loading.Lock()
	defer ls.loading.Unlock()
	short, cancel := ls.metadata.withTimeout(ctx)
	defer cancel()
	read, err := catalog.ReadLinks(short, store)
	if err != nil {
		return 0, err
	}
	next := &appliedLinks{Links: read}
	next.fence, _ = read.Fence()
	if next.fence == ls.Fence() {
		ls.current.Store(next)
		return read.Revision, nil
	}
	if _, l := read.Inactive(); next.fence == "" && l.Role == switchover.Standby {
		if err := ls.checkAdopted(short, store); err != nil {
			return 0, err
		}
	}
	return read.Revision, ls.changes.run(ctx, func(context.Context) error {
		ls.current.Store(next)
		ls.log.Warn("the fence of a switchover has changed", "fenced", next.fence != "")
		for _, t := range ls.topics.All() {
			if err := ls.refence(t); err != nil { // the partitions have the new settings anyway
				ls.log.Warn("a topic was not synced at the change of the fence", "topic", t.Meta.Name, "err", err)
			}
		}
		return nil
	})
}

// checkAdopted returns an error if only the fence protects a topic that has become a copy. Topics and links have separate
// watches, so a slow broker can read the role Standby first, and would accept writes beside the new primary.
func (ls *Links) checkAdopted(ctx context.Context, store metadata.Store) error {
	for _, t := range ls.topics.All() {
		if !t.Set.IsFenced {
			continue
		}
		stored, err := catalog.Get(ctx, store, t.Meta.Name)
		if err != nil {
			return err
		}
		if stored.Mirror.IsReadOnly() {
			return errUnserved(stored.Name)
		}
	}
	return nil
}

// Refresh returns the links that the store has now.
func (ls *Links) Refresh(ctx context.Context) (catalog.Links, error) {
	store, err := ls.metadata.connect(ctx)
	if err == nil {
		_, err = ls.Load(ctx, store)
	}
	return ls.Current(), err
}

// follow applies the changes that other brokers make, until ctx ends.
func (ls *Links) follow(ctx context.Context) error {
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.StandbyPrefix},
		Store:    ls.metadata.connect,
		Load:     ls.Load,
		Failed:   func(err error) { ls.log.Debug("the roles of the cluster are read again", "err", err) },
		Pause:    reconcilePause,
	})
	return nil
}

// Change lets a function change the link of a mirror, which is zero if there is none. The function is called again if
// another broker was faster. On return, the reachable brokers have the change.
func (ls *Links) Change(ctx context.Context, mirror string, change func(*switchover.Link) *errcode.Error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	store, err := ls.metadata.connect(ctx)
	for isStored := false; err == nil && !isStored; {
		isStored, err = ls.changeOnce(ctx, store, mirror, change)
	}
	if err == nil {
		_, err = ls.reload(ctx)
	}
	if err == nil {
		askOthers(ctx, ls.peers, callLinks, call.NoArgs{}) // the others follow later
	}
	return err
}

func (ls *Links) changeOnce(ctx context.Context, store metadata.Store, mirror string, change func(*switchover.Link) *errcode.Error) (bool, error) {
	all, err := catalog.ReadLinks(ctx, store)
	if err != nil {
		return false, err
	}
	next := all.Links[mirror]
	if fault := change(&next); fault != nil {
		return false, fault
	}
	if reflect.DeepEqual(next, all.Links[mirror]) {
		return true, nil
	}
	isFencing := next.Role == switchover.Fenced && all.Links[mirror].Role == switchover.Primary
	if other, l := all.Inactive(); isFencing && other != "" { // two standbys would become primaries
		return false, errcode.New(errcode.NotSupported, fmt.Sprintf("this cluster has the role %s towards the source of mirror %s", l.Role, other),
			"complete or abandon that switchover first")
	}
	return all.Put(ctx, store, mirror, next)
}

// reload answers callLinks. It also saves the broker's copy of the metadata, so that a recovery keeps a fence.
func (ls *Links) reload(ctx context.Context) (admitted int64, _ error) {
	_, err := ls.Refresh(ctx)
	if err == nil && ls.peers.inCluster() {
		_ = ls.peers.cluster.Copies().Save(ctx) // it is retried
	}
	return ls.admitted.Load(), err
}

// ConfirmBrokers returns nil when all registered brokers have the stored links, and have ended the changes that they
// admitted before.
func (ls *Links) ConfirmBrokers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	ids := []int32{ls.peers.id()}
	if ls.peers.inCluster() {
		store, err := ls.metadata.connect(ctx)
		if err != nil {
			return err
		}
		live, _, err := catalog.LiveBrokers(ctx, store)
		if err != nil {
			return err
		}
		for _, b := range live {
			if b.ID != ls.peers.id() {
				ids = append(ids, b.ID)
			}
		}
	}
	var asks errgroup.Group
	for _, id := range ids {
		asks.Go(func() error { return ls.confirmBroker(ctx, id) })
	}
	return asks.Wait()
}

func (ls *Links) confirmBroker(ctx context.Context, id int32) (err error) {
	var admitted int64
	switch {
	case id == ls.peers.id():
		admitted, err = ls.reload(ctx)
	case !ls.peers.Reaches(id):
		err = errors.New("it cannot be reached, and its session has not ended yet")
	default:
		admitted, err = callLinks.Ask(ctx, ls.peers.cluster, id, call.NoArgs{})
	}
	if err != nil {
		return fmt.Errorf("broker %d has not confirmed the fence: %w", id, err)
	}
	if admitted > 0 {
		return errors.New("a group or user is still being changed")
	}
	return nil
}

// ConfirmLeaders returns nil when no fenced log can change any more. The coordinators must have ended their transactions.
func (ls *Links) ConfirmLeaders(ctx context.Context) error {
	asks, ctx := errgroup.WithContext(ctx)
	asks.SetLimit(refreshAtOnce)
	for _, t := range ls.topics.All() {
		if !t.Set.IsFenced {
			continue
		}
		for id := range partition.ID(t.Meta.Partitions) {
			asks.Go(func() error { return confirmLeader(ctx, t, id) })
		}
	}
	return asks.Wait()
}

func confirmLeader(ctx context.Context, t *Topic, id partition.ID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	p, fault := t.Partition(id)
	if fault == nil {
		_, fault = p.Ask(ctx, commitlog.Question{Action: commitlog.AskFenced})
	}
	if fault != nil {
		return errors.New(fault.What)
	}
	return nil
}
