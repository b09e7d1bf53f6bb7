package broker

import (
	"cmp"
	"context"
	"maps"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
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

// LacksSeal reports whether Seal would change a topic.
func (b *Broker) LacksSeal(t *Topic) bool { return t.Meta.Seal.Key == "" && b.signsLetters() }

// Seal gives a topic of an earlier version its seal, if the cluster's level allows that. It returns the changed topic.
func (b *Broker) Seal(ctx context.Context, t *Topic) (*Topic, error) {
	if !b.LacksSeal(t) {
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
