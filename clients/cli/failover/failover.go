// Package failover lets commands wait for the next leader of a partition. Descriptions of topics do not wait: they show
// the partition as offline.
package failover

import (
	"context"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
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
