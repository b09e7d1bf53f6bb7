// Package failover waits for the next leader of a partition.
//
// Deprecated: the programs do not use this package.
package failover

import (
	"context"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Await returns t, or a new description after waiting for the leaders of its offline partitions.
func Await(ctx context.Context, c *trunkline.Client, t *trunkline.Topic) (*trunkline.Topic, error) {
	return lookup.Await(ctx, c, t)
}

// TopicInfo describes a topic after Await.
func TopicInfo(ctx context.Context, c *trunkline.Client, name string) (*trunkline.Topic, error) {
	return lookup.TopicInfo(ctx, c, name)
}
