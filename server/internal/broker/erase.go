package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

const (
	// eraseCheckTime is below the five seconds that NATS's libraries wait, so that their users see the refusal.
	eraseCheckTime = 3 * time.Second
	// eraseTime is enough to rewrite the largest segment.
	eraseTime = 2 * time.Minute
)

// CheckErasure returns an error unless all replicas of a partition can erase a message now.
func (b *Broker) CheckErasure(ctx context.Context, t *Topic, id partition.ID) *errcode.Error {
	const unchanged = "nothing was deleted; "
	const withoutErasure = `delete the message with "no_erase":true, which leaves its bytes on disk`
	if fault := b.levels.Check("erasing a message"); fault != nil {
		return errcode.New(fault.Code, fault.What, unchanged+"upgrade all brokers, or "+withoutErasure)
	}
	store, err := b.plugins.describeStore(ctx, t.Meta.Store())
	if err != nil {
		return errcode.From(err, errcode.StorageUnavailable)
	}
	if !store.Compacts && store.Durability != "memory" {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("the storage plugin %s cannot erase a message", t.Meta.Store()), unchanged+withoutErasure)
	}
	ctx, cancel := context.WithTimeout(ctx, eraseCheckTime)
	defer cancel()
	if err := b.Cleaning().eraseAll(ctx, t, eraseArgs{TopicID: t.Meta.ID, Partition: id, DryRun: true}); err != nil {
		return errcode.New(errcode.StorageUnavailable, "a replica cannot erase the message: "+err.Error(),
			unchanged+"try again when all replicas are online, or "+withoutErasure)
	}
	return nil
}

// Erase takes a removed message out of the files of all replicas. It does nothing for any other offset. It continues if
// the client leaves.
func (cl *Cleaning) Erase(ctx context.Context, t *Topic, id partition.ID, at record.Offset) *errcode.Error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), eraseTime)
	defer cancel()
	p, fault := t.present(ctx, id)
	if fault != nil {
		return notErased(fault)
	}
	isRemoved := at < p.Log().LogStart() || p.HasRemovals() && at < p.HighWatermark() && p.Removed().Has(at)
	if !isRemoved {
		return nil
	}
	if t.Current().Set.IsExact() { // standbys copy the list of erasures
		if _, fault := p.Ask(ctx, commitlog.Question{Action: commitlog.AskRemove, Erased: &at}); fault != nil {
			return notErased(fault)
		}
	}
	if err := cl.eraseAll(ctx, t, eraseArgs{TopicID: t.Meta.ID, Partition: id, Offset: at}); err != nil {
		return notErased(err)
	}
	return nil
}

// eraseLastMessages erases the last message of each partition if it is removed, because a pass keeps that record.
func (cl *Cleaning) eraseLastMessages(ctx context.Context, t *Topic) *errcode.Error {
	for p := range t.open() {
		if !p.HasRemovals() || p.HighWatermark() == 0 {
			continue
		}
		if fault := cl.Erase(ctx, t, p.Name.ID, p.HighWatermark()-1); fault != nil {
			return errcode.New(fault.Code, fault.What, "repeat the request")
		}
	}
	return nil
}

func notErased(cause error) *errcode.Error {
	return errcode.New(errcode.StorageUnknown, "the message is deleted, but a replica has not erased it: "+cause.Error(),
		"repair the log if it is corrupt, and repeat the request until it reports that the sequence is not found")
}

func (cl *Cleaning) eraseAll(ctx context.Context, t *Topic, args eraseArgs) error {
	assigned, inCluster := t.Assignment(int(args.Partition))
	if !inCluster {
		return cl.eraseOwn(ctx, args)
	}
	var replicas errgroup.Group
	for _, broker := range assigned.Replicas {
		replicas.Go(func() (err error) {
			if broker == cl.peers.id() {
				err = cl.eraseOwn(ctx, args)
			} else {
				_, err = AskPatiently(ctx, cl.peers, callErase, broker, args)
			}
			if err != nil {
				return fmt.Errorf("broker %d: %w", broker, err)
			}
			return nil
		})
	}
	return replicas.Wait()
}

func (cl *Cleaning) eraseOwn(ctx context.Context, args eraseArgs) error {
	t := cl.topics.ByID(args.TopicID)
	if t == nil {
		return commitlog.ErrNoReplica
	}
	p, fault := t.Partition(args.Partition)
	if fault != nil {
		return fault
	}
	_, err := p.LocalReplica()
	if errors.Is(err, commitlog.ErrNotCleanable) { // CheckErasure has found that the store has no files
		return nil
	}
	if err != nil || args.DryRun {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, eraseTime)
	defer cancel()
	return cleaner.Erase(ctx, p, args.Offset)
}
