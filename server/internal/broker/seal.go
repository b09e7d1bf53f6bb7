package broker

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Seals maintains the group.Seal of each topic, with which its dead letters are signed.
type Seals struct {
	topics  *Table
	peers   *Peers
	data    *datadir.Dir
	changer sealChanger
}

// sealChanger makes the changes of topics that Seals needs. A Broker is one.
type sealChanger interface {
	AlterTopic(ctx context.Context, name string, a Alteration) error
}

// firstSeal returns the seal of a new topic.
func (sl *Seals) firstSeal(n *NewTopic) group.Seal {
	switch {
	case n.Adopt:
		return group.Seal{}
	case n.restored != nil:
		return n.restored.Seal
	}
	return group.Seal{Key: datadir.RandomID()}
}

// Key returns the key of a topic's seal, or the key that it will get. So a letter stays valid if another broker
// seals the topic meanwhile. A single server seals a topic before it signs.
func (sl *Seals) Key(t *Topic) string {
	switch {
	case t.Meta.Seal.Key != "":
		return t.Meta.Seal.Key
	case !sl.peers.inCluster():
		return datadir.RandomID()
	}
	mac := hmac.New(sha256.New, sl.peers.cluster.StoredSecret())
	mac.Write([]byte("seal of topic " + t.Meta.ID))
	return hex.EncodeToString(mac.Sum(nil))
}

// Seal gives a topic of an earlier version its seal. It returns the changed topic.
func (sl *Seals) Seal(ctx context.Context, t *Topic) (*Topic, error) {
	if t.Meta.Seal.Key != "" {
		return t, nil
	}
	return sl.sealFromEnd(ctx, t)
}

// PrepareLetters must succeed before a dead letter is signed. From then on, no start accepts unsigned letters.
func (sl *Seals) PrepareLetters() *errcode.Error { return markError(sl.data.MarkLettersSigned()) }

// AcceptEarlierLetters is called at the start for a topic with dead letters. Before PrepareLetters, an earlier version
// may have run in between, and added letters.
func (sl *Seals) AcceptEarlierLetters(ctx context.Context, topic string) error {
	t := sl.topics.Lookup([]byte(topic))
	if t == nil || t.Meta.Seal.Key == "" || sl.peers.inCluster() || !sl.data.MayHaveUnsignedLetters() {
		return nil
	}
	_, err := sl.sealFromEnd(ctx, t)
	return err
}

func (sl *Seals) sealFromEnd(ctx context.Context, t *Topic) (*Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	seal := group.Seal{Key: sl.Key(t), From: make(map[partition.ID]record.Offset)}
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
	err := sl.changer.AlterTopic(ctx, t.Meta.Name, Alteration{state: sealing(seal)})
	return t.Current(), err
}

// sealing returns the change that stores a seal, unless the topic has another key.
func sealing(seal group.Seal) func(*catalog.Topic) {
	return func(m *catalog.Topic) {
		if m.Seal.Key == "" || m.Seal.Key == seal.Key {
			m.Seal.Key = seal.Key
			m.Seal.From = seal.From
		}
	}
}

// marksBytesMax leaves half of a metadata value to the rest of the topic. It is enough for about 4,000 marks.
const marksBytesMax = 256 << 10

// StoreMarks replaces the marks of one group in a topic's seal. If the seal is full, it
// drops the marks whose letters are deleted. It returns LIMIT_EXCEEDED if that is not enough.
func (sl *Seals) StoreMarks(ctx context.Context, t *Topic, marks []group.RedrivePosition) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := sl.Seal(ctx, t)
	if err != nil {
		return err
	}
	var starts map[partition.ID]record.Offset
	change := func(all []group.RedrivePosition) []group.RedrivePosition {
		all = slices.DeleteFunc(slices.Clone(all), func(m group.RedrivePosition) bool { return m.Group == marks[0].Group })
		return slices.DeleteFunc(append(all, marks...), func(m group.RedrivePosition) bool { return m.Next <= starts[m.Partition] })
	}
	if !fitsSeal(change(t.Meta.Seal.Marks)) {
		starts = readLogStarts(ctx, t)
	}
	if !fitsSeal(change(t.Meta.Seal.Marks)) {
		return errcode.New(errcode.LimitExceeded, "the group's dead-letter topic stores the progress of too many deleted groups",
			"remove its old letters with TOPIC TRIM, then try again")
	}
	return sl.changer.AlterTopic(ctx, t.Meta.Name, Alteration{state: func(m *catalog.Topic) { m.Seal.Marks = change(m.Seal.Marks) }})
}

func fitsSeal(marks []group.RedrivePosition) bool {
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
