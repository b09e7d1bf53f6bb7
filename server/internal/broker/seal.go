package broker

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"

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

// lacksSeal reports whether Seal would change a topic.
func (b *Broker) lacksSeal(t *Topic) bool { return t.Meta.Seal.Key == "" && b.signsLetters() }

// SealKey returns the key of a topic's seal, or the key that it will get. So a letter stays valid if another broker
// sees the new level first, and seals the topic meanwhile. A single server seals a topic before it signs.
func (b *Broker) SealKey(t *Topic) string {
	switch {
	case t.Meta.Seal.Key != "":
		return t.Meta.Seal.Key
	case !b.InCluster():
		return datadir.RandomID()
	}
	mac := hmac.New(sha256.New, b.opt.Cluster.StoredSecret())
	mac.Write([]byte("seal of topic " + t.Meta.ID))
	return hex.EncodeToString(mac.Sum(nil))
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
	seal := group.Seal{Key: b.SealKey(t), From: make(map[partition.ID]record.Offset)}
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

// marksBytesMax leaves half of a metadata value to the rest of the topic. It is enough for about 4,000 marks.
const marksBytesMax = 256 << 10

// StoreMarks replaces the marks of one group in a topic's seal. It does nothing below Level7. If the seal is full, it
// drops the marks whose letters are deleted. It returns LIMIT_EXCEEDED if that is not enough.
func (b *Broker) StoreMarks(ctx context.Context, t *Topic, marks []group.Mark) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := b.Seal(ctx, t)
	if err != nil || t.Meta.Seal.Key == "" {
		return err
	}
	var starts map[partition.ID]record.Offset
	change := func(all []group.Mark) []group.Mark {
		all = slices.DeleteFunc(slices.Clone(all), func(m group.Mark) bool { return m.Group == marks[0].Group })
		return slices.DeleteFunc(append(all, marks...), func(m group.Mark) bool { return m.Next <= starts[m.Partition] })
	}
	if !fitsSeal(change(t.Meta.Seal.Marks)) {
		starts = readLogStarts(ctx, t)
	}
	if !fitsSeal(change(t.Meta.Seal.Marks)) {
		return errcode.New(errcode.LimitExceeded, "the group's topic for dead letters stores the progress of too many deleted groups",
			"remove its old letters with TOPIC TRIM, then try again")
	}
	return b.AlterTopic(ctx, t.Meta.Name, Alteration{marks: change})
}

func fitsSeal(marks []group.Mark) bool {
	text, _ := json.Marshal(marks) // texts and numbers: this cannot fail
	return len(text) <= marksBytesMax
}

// readLogStarts leaves out the partitions that are offline.
func readLogStarts(ctx context.Context, t *Topic) map[partition.ID]record.Offset {
	starts := make(map[partition.ID]record.Offset)
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.Partition(id)
		if fault == nil {
			fault = p.Refresh(ctx)
		}
		if fault == nil {
			starts[id] = p.Log().LogStart()
		}
	}
	return starts
}
