package recordcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/tombstone"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// tombstonesNamedMax limits the warnings about single keys.
const tombstonesNamedMax = 10

// tombstones are the deletions of one run of pub.
type tombstones struct {
	to    address.Address
	check tombstone.Check
}

// note takes each message as it is published.
func (t *tombstones) note(m *trunkline.Message) {
	switch {
	case m.Value != nil:
	case m.Key != nil:
		t.check.Add(m.Key, t.to.Partition)
	case t.to.HasKey:
		t.check.Add(t.to.Key, t.to.Partition)
	}
}

// report warns of tombstones that have missed the partition of their key. It ignores errors, as readRecent does.
func (t *tombstones) report(ctx context.Context, sh *shell.Shell, c *trunkline.Client) {
	if t.check.IsEmpty() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*tombstone.ReadTime)
	defer cancel()
	topic := string(t.to.Topic)
	m, err := c.Metadata(ctx, topic)
	if err != nil || len(m.Topics) != 1 || len(m.Topics[0].Partitions) < 2 {
		return
	}
	partitions := len(m.Topics[0].Partitions)
	depth := t.check.Depth(partitions)
	for r := range readRecent(ctx, c, topic, depth, depth*partitions) {
		if !t.check.Observe(r.Partition, r.Key, r.Value) {
			break
		}
	}
	warnings := t.check.Warnings(func(keys *partition.Keys) []partition.ID { return locate(ctx, c, topic, keys) })
	if len(warnings) > 0 {
		warn(sh, slices.Sorted(maps.Values(warnings))[:min(len(warnings), tombstonesNamedMax)]...)
		warn(sh, fmt.Sprintf("%d of the keys may remain; to choose partition N, publish to %s/N", len(warnings), topic))
	}
}

// locate returns the partitions of keys, or nil.
func locate(ctx context.Context, c *trunkline.Client, topic string, keys *partition.Keys) []partition.ID {
	var payload []byte
	for _, key := range keys.All() {
		payload = fmt.Appendf(payload, "%d:%s", len(key), key)
	}
	if payload == nil || len(payload) > c.Info().MaxPayload {
		return nil
	}
	var found answer.Located
	if text, err := c.Command(ctx, "LOCATE "+topic, payload); err != nil || json.Unmarshal(text, &found) != nil {
		return nil
	}
	return found.Partitions
}
