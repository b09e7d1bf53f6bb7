// Package lookup finds names, partitions and offsets for the commands of the CLI.
package lookup

import (
	"context"
	"fmt"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Await returns t if no partition with several replicas is offline. Otherwise it waits as long as the server lets
// readers wait for a leader, and returns a new description.
func Await(ctx context.Context, c *trunkline.Client, t *trunkline.Topic) (*trunkline.Topic, error) {
	if !slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return p.Error != "" && len(p.Replicas) > 1 }) {
		return t, nil
	}
	_, _ = c.Offsets(ctx, t.Name+"@latest") // it waits for leaders; the description shows what stays offline
	return c.TopicInfo(ctx, t.Name)
}

// TopicInfo describes a topic after Await.
func TopicInfo(ctx context.Context, c *trunkline.Client, name string) (*trunkline.Topic, error) {
	t, err := c.TopicInfo(ctx, name)
	if err != nil {
		return nil, err
	}
	return Await(ctx, c, t)
}

// Partition finds a partition that is there, with its log.
func Partition(topic *trunkline.Topic, id partition.ID) (*trunkline.Partition, error) {
	if id < 0 || int(id) >= len(topic.Partitions) {
		return nil, &trunkline.ServerError{Code: errcode.UnknownPartition,
			Text: fmt.Sprintf("topic %s has the partitions 0 to %d, not %d; name one of these", topic.Name, len(topic.Partitions)-1, id)}
	}
	part := &topic.Partitions[id]
	if part.Log == nil {
		return nil, fmt.Errorf("%s/%d: %w", topic.Name, part.Partition,
			&trunkline.ServerError{Code: part.Error, Text: "the partition is unavailable; try again"})
	}
	return part, nil
}

// Offset turns a position into an offset: that of the first record from there on, or the end.
func Offset(ctx context.Context, c *trunkline.Client, addr address.Address, part *trunkline.Partition) (trunkline.Offset, error) {
	reading, err := c.Get(ctx, addr.String(), 1)
	if err != nil {
		return 0, err
	}
	defer reading.Close()
	for r, err := range reading.Messages(ctx) {
		if err != nil {
			return 0, err
		}
		return r.Offset, nil
	}
	return part.HighWatermark, nil
}

// CountReplicas returns the largest number of replicas that a partition has.
func CountReplicas(t *trunkline.Topic) (n int) {
	for i := range t.Partitions {
		n = max(n, len(t.Partitions[i].Replicas))
	}
	return n
}

// IsOffline reports whether a partition cannot be used now. The extent of its log can be old.
func IsOffline(p *trunkline.Partition) bool { return p.Error != "" && p.Error.Retriable() }
