package deadletter

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// formerID returns the id that a restored topic has in its backup, or "".
func formerID(t *broker.Topic) string {
	id, _, _ := strings.Cut(t.Meta.Origin, "@")
	return id
}

func (b Box) groupHash() string {
	sum := sha256.Sum256([]byte(b.Group))
	return hex.EncodeToString(sum[:12])
}

// EndsIn returns Ends with those that the group inherits in a topic, which may be nil. They are from before the topic's
// restore, or from a deleted group of this name. That needs a seal, because only floors identify the later letters.
func (b Box) EndsIn(t *broker.Topic) Ends {
	if t == nil || t.Meta.Seal.Key == "" {
		return b.Ends
	}
	all := slices.Clip(b.Ends)
	inherit := func(e End) {
		if all.find(t.Meta.ID, e.Partition).TopicID == "" {
			all = append(all, End{Topic: t.Meta.Name, TopicID: t.Meta.ID, Origin: t.Meta.Origin, Partition: e.Partition, Next: e.Next, Waiting: e.Waiting})
		}
	}
	for _, e := range slices.Backward(b.Ends) { // the newest first
		isSameBackup := e.Origin != "" && e.Origin == t.Meta.Origin
		if isSameBackup || e.TopicID == formerID(t) {
			inherit(e)
		}
	}
	name := b.groupHash()
	for _, m := range t.Meta.Seal.Marks {
		if m.Group == name {
			inherit(End{Partition: m.Partition, Next: m.Next, Waiting: m.Waiting})
		}
	}
	return all
}

// StoreMarks stores Ends with their topics, before the group is deleted.
func (b Box) StoreMarks(ctx context.Context) error {
	type topic struct{ name, id string }
	marks := make(map[topic][]group.RedrivePosition)
	for _, e := range b.Ends {
		if e.Next > 0 {
			key := topic{e.Topic, e.TopicID}
			marks[key] = append(marks[key], group.RedrivePosition{Group: b.groupHash(), Partition: e.Partition, Next: e.Next, Waiting: e.Waiting})
		}
	}
	for key, all := range marks {
		t := b.Broker.Topics().Lookup([]byte(key.name))
		if t == nil || t.Meta.ID != key.id {
			continue
		}
		if err := b.Broker.Seals().StoreMarks(ctx, t, all); err != nil {
			return err
		}
	}
	return nil
}
