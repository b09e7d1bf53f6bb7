package broker

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// signsLetters reports whether all brokers sign their dead letters.
func (b *Broker) signsLetters() bool { return b.CheckLevel7("a signed dead letter") == nil }

// firstSeal returns the seal of a new topic.
func (b *Broker) firstSeal(n *NewTopic) group.Seal {
	switch {
	case n.Adopt || !b.signsLetters():
		return group.Seal{}
	case n.restored != nil:
		return n.restored.Seal
	}
	return group.Seal{Key: datadir.RandomID()}
}

// lacksSeal reports whether Seal would change a topic.
func (b *Broker) lacksSeal(t *Topic) bool { return t.Meta.Seal.Key == "" && b.signsLetters() }

// levelTimeout is short, because dead letters must not depend on the metadata store.
const levelTimeout = time.Second

// MayHaveNewSeal reports whether a topic without a seal may have got one since it was looked up. It asks the metadata
// store, because another broker may have seen the new level first.
func (b *Broker) MayHaveNewSeal(ctx context.Context, t *Topic) bool {
	if t.Meta.Seal.Key != "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, levelTimeout)
	defer cancel()
	store, err := b.Metadata(ctx)
	if err != nil {
		return b.signsLetters()
	}
	c, _ := catalog.ReadCluster(ctx, store) // after a failure, this broker's view decides
	return c.Level >= Level7 || b.signsLetters()
}

// Seal gives a topic of an earlier version its seal, if the cluster's level allows that. It returns the changed topic.
func (b *Broker) Seal(ctx context.Context, t *Topic) (*Topic, error) {
	if !b.lacksSeal(t) {
		return t, nil
	}
	return b.sealFromEnd(ctx, t)
}

// PrepareLetters keeps earlier versions away from a single server, because their dead letters would lack the signature.
func (b *Broker) PrepareLetters() *errcode.Error {
	if b.InCluster() {
		return nil
	}
	return b.PrepareLevel7("a signed dead letter")
}

// AcceptEarlierLetters is called at the start for a topic with dead letters. Before PrepareLetters, an earlier version
// may have run in between, and added letters.
func (b *Broker) AcceptEarlierLetters(ctx context.Context, topic string) error {
	t := b.Lookup([]byte(topic))
	if t == nil || t.Meta.Seal.Key == "" || b.InCluster() || b.opt.Plugins.Data.HasRaised(Level7) {
		return nil
	}
	_, err := b.sealFromEnd(ctx, t)
	return err
}

func (b *Broker) sealFromEnd(ctx context.Context, t *Topic) (*Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	seal := group.Seal{Key: cmp.Or(t.Meta.Seal.Key, datadir.RandomID()), From: make(map[partition.ID]record.Offset)}
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.Partition(id)
		if fault == nil {
			fault = p.Refresh(ctx)
		}
		if fault != nil {
			return nil, fault
		}
		seal.From[id] = p.HighWatermark()
	}
	if maps.Equal(seal.From, t.Meta.Seal.From) {
		return t, nil
	}
	err := b.AlterTopic(ctx, t.Meta.Name, Alteration{seal: seal})
	return t.Current(), err
}

// marksMax limits the metadata of a topic. The oldest marks are dropped.
const marksMax = 256

// StoreMarks adds the marks of one group to a topic's seal.
func (b *Broker) StoreMarks(ctx context.Context, topic string, marks []group.Mark) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return b.AlterTopic(ctx, topic, Alteration{marks: marks})
}

func withMarks(all, added []group.Mark) []group.Mark {
	if len(added) == 0 {
		return all
	}
	all = slices.DeleteFunc(slices.Clone(all), func(m group.Mark) bool { return m.Group == added[0].Group })
	all = append(all, added...)
	return all[max(len(all)-marksMax, 0):]
}
