package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// admit returns an error if a topic cannot have this name and these settings. stream is that of catalog.Topic. need is
// prepareLevel before they are stored, and otherwise checkLevel.
func admit(name string, set *setting.Topic, stream json.RawMessage, need func(level int, feature string) *errcode.Error) *errcode.Error {
	switch {
	case set.IsCompacted() && len(stream) > 0:
		return errcode.New(errcode.BadSetting, "a topic cannot both be compacted and have the configuration of a JetStream stream",
			"use max_msgs_per_subject for a stream, and TOPIC ALTER for a compacted topic")
	case set.Kafka.TimeLimits.NeedsLevel7():
		return need(Level7, "a limit for timestamps")
	case !address.IsPlain(name) && !isInternal(name): // earlier versions hide such topics, or cannot open them
		return need(KafkaLevel, "a topic whose name begins with __ or has an empty token")
	case set.Kafka.Query != "":
		return need(KafkaLevel, "a configuration under Kafka's name")
	case set.CompactLagMax != 0:
		return need(KafkaLevel, "compact.lag.max")
	case set.UsesCompaction:
		return need(RemovalLevel, "compaction")
	}
	return nil
}

// checkNew returns the errors of a creation that the served topics decide.
func (b *Broker) checkNew(name string, n *NewTopic) error {
	switch t := b.lookup([]byte(name)); {
	case t != nil && t.Set.Restoring:
		return errcode.New(errcode.TopicExists, errRestoring(name).What, errRestoring(name).Hint)
	case t != nil:
		return errExists(name)
	case !isInternal(name) && isInternal(address.Fold(name)): // even before that topic exists
		return createFailed(name, fmt.Errorf("%w with %s", catalog.ErrCollision, GroupsTopic))
	}
	return b.checkSubjects(name, n.Set)
}

// CheckTopic returns the reason why CreateTopic would refuse a topic with the default partitioner, as far as that is
// known without a change. It sets the numbers of partitions and replicas that n leaves to the broker.
func (b *Broker) CheckTopic(ctx context.Context, name string, n *NewTopic) error {
	if err := cmp.Or(address.ValidTopic(name), b.checkNew(name, n)); err != nil {
		return err
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	if err := catalog.CheckCollision(ctx, store, name); err != nil {
		return createFailed(name, err)
	}
	d, err := b.describeStore(ctx, cmp.Or(n.Storage, catalog.DefaultStore))
	if err != nil {
		return err
	}
	if err := cmp.Or(fits(d, n.Set), admit(name, &n.Set, n.Stream, b.checkLevel)); err != nil {
		return err
	}
	n.Partitions = cmp.Or(n.Partitions, b.Creation().Partitions)
	return b.chooseReplicas(ctx, store, d, name, n)
}

// Creation returns how topics are created now.
func (b *Broker) Creation() Creation { return *b.opt.creation.Load() }
