package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// Election is the result of ElectUnclean.
type Election = replication.Election

// ElectUnclean gives a partition without a leader one that may lack records. With dryRun it changes nothing. With
// force it ignores the running brokers that do not describe their replicas.
func (b *Broker) ElectUnclean(ctx context.Context, topic string, id partition.ID, dryRun, force bool) (e Election, _ error) {
	t := b.topics.lookup([]byte(topic))
	switch {
	case t == nil:
		return e, errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", topic), "TOPIC LIST lists the topics")
	case id < 0 || int(id) >= len(t.partitions):
		_, unknown := t.Partition(id)
		return e, unknown
	case t.state.replicas == nil:
		return e, replication.ErrSingleReplica
	}
	if a, _ := t.Assignment(int(id)); a.IsInDoubt() && a.Leader != b.ID() {
		ctx, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()
		e, err := callElect.Ask(ctx, b.peers.cluster, a.Leader, partitionArgs{Topic: topic, Partition: id, DryRun: dryRun})
		if err != nil {
			return e, errcode.From(err, errcode.StorageUnavailable)
		}
		return e, nil
	} else if a.IsInDoubt() {
		err := b.changes.run(ctx, func(ctx context.Context) (err error) {
			e, err = b.acceptOnlyCopyLocked(ctx, t, int(id), dryRun)
			return err
		})
		return e, err
	} else if !a.IsReplicated() && t.Set.Tier.IsOn {
		return b.opener.giveUpOnlyCopy(ctx, t, int(id), dryRun)
	}
	e, err := t.state.replicas.ElectUnclean(ctx, catalog.PartID{TopicID: t.Meta.ID, Partition: int(id)}, dryRun, force)
	if err != nil {
		return Election{}, err
	}
	return e, nil
}

// errInDoubt is the reason why the only replica of a partition is not opened.
func errInDoubt(name storage.Partition) error {
	return fmt.Errorf("its only replica is from an older or replaced data directory, and may lack records; "+
		"see trunkline cluster elect --unclean %s --dry-run", errcode.Quote(name.Address()))
}

// InDoubt returns why a partition is offline if its only replica waits for an election, and otherwise nil. It needs only
// the metadata, so all brokers know it.
func (t *Topic) InDoubt(id int) *errcode.Error {
	if a, _ := t.Assignment(id); !a.IsInDoubt() {
		return nil
	}
	return notServed(t.name(id), errInDoubt(t.name(id)))
}

// acceptOnlyCopyLocked makes this broker's log of a partition valid again, as it is. A missing log begins empty.
func (b *Broker) acceptOnlyCopyLocked(ctx context.Context, t *Topic, id int, dryRun bool) (e Election, _ error) {
	a, _ := t.Assignment(id)
	if !a.IsInDoubt() { // another election was faster
		return e, replication.ErrSingleReplica
	}
	end, err := b.opener.endOfClosedLog(ctx, t, id, a.Epoch, !dryRun)
	if err != nil {
		return e, notServed(t.name(id), err)
	}
	e = Election{Leader: a.Leader, Epoch: a.Epoch + 1, End: end, Certain: end}
	if dryRun {
		return e, nil
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return e, err
	}
	a.ISR = []catalog.InSync{{Broker: a.Leader, Incarnation: b.peers.cluster.Self().Incarnation}}
	a.Epoch = e.Epoch
	if err := t.storeUnclean(ctx, store, id, a, end); err != nil {
		return e, errcode.Wrap(errcode.MetadataUnavailable, err, "the election was not confirmed"+because(err), "check with TOPIC INFO, then try again")
	}
	b.log.Warn("unclean election: records beyond the only replica are lost", "partition", t.name(id).Address(), "log_end", int64(end))
	b.queue.retryNow(t.Meta.Store())
	return e, nil
}

// storeUnclean stores an assignment whose epoch begins with an unclean election of a log with this end.
func (t *Topic) storeUnclean(ctx context.Context, store metadata.Store, id int, a catalog.Assignment, end record.Offset) error {
	a.SetUnclean(end, a.Truncations())
	change := []catalog.PartChange{{ID: catalog.PartID{TopicID: t.Meta.ID, Partition: id}, Next: a}}
	if err := catalog.ChangeParts(ctx, store, change); err != nil {
		return err
	}
	t.state.replicas.Note(change[0].ID, change[0].Next)
	return nil
}

// giveUpOnlyCopy puts the only replica of a tiered partition in doubt while its broker is dead, so that an empty directory
// can replace it. The alternative, a deletion of the topic, would also delete the uploaded records.
func (op *opener) giveUpOnlyCopy(ctx context.Context, t *Topic, id int, dryRun bool) (e Election, _ error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	a, _ := t.Assignment(id)
	end, err := op.tiering.UploadedEnd(ctx, t.served(), id)
	if err != nil {
		return e, errcode.From(err, errcode.StorageUnavailable)
	}
	store, err := op.metadata.connect(ctx)
	if err != nil {
		return e, err
	}
	live, _, err := catalog.LiveBrokers(ctx, store)
	if err != nil {
		return e, err
	}
	if a.IsReplicated() || slices.ContainsFunc(live, func(b catalog.LiveBroker) bool { return b.ID == a.Leader }) {
		return e, replication.ErrSingleReplica
	}
	e = Election{Leader: a.Leader, Epoch: a.Epoch + 1, End: end, Certain: end}
	if dryRun {
		return e, nil
	}
	change := catalog.PartChange{ID: catalog.PartID{TopicID: t.Meta.ID, Partition: id}, Next: a.Withdrawn(a.Leader)}
	return e, catalog.ChangeParts(ctx, store, []catalog.PartChange{change})
}
