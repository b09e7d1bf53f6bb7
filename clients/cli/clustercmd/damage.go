package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"sync"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// levelReplicas is the first level of a cluster that has replicas.
const levelReplicas = 2

// ExamineDamage reports damage that could not be repaired. Each broker lists only its own, so all running brokers are
// asked, until ctx ends. Those that this machine cannot reach are left out.
func ExamineDamage(ctx context.Context, first *trunkline.Client, c *trunkline.Cluster) []Finding {
	if c.Level < levelReplicas {
		return nil
	}
	lists := make([][]trunkline.DamagedReplica, len(c.Brokers))
	var calls sync.WaitGroup
	for i, b := range c.Brokers {
		if len(c.Damaged) > 0 && c.Damaged[0].Broker == b.ID {
			lists[i] = c.Damaged
		} else if b.State == stateRunning && b.Port != 0 {
			calls.Go(func() { lists[i] = damageAt(ctx, first, addressOf(b), c.ID) })
		}
	}
	calls.Wait()
	all := slices.Concat(lists...)
	if len(all) == 0 {
		return nil
	}
	d := all[0]
	return []Finding{{true, fmt.Sprintf("%s/%d@%d is damaged on broker %d and could not be repaired%s", d.Topic, d.Partition, d.Offset, d.Broker, others(all)),
		"check the disk, and start the brokers that are down; if all replicas have the damage, these records are lost: " +
			"readers get CORRUPT, and no replica can be added or replaced until trunkline topic trim has deleted them"}}
}

func damageAt(ctx context.Context, first *trunkline.Client, address, cluster string) []trunkline.DamagedReplica {
	c, err := trunkline.Dial(ctx, address, trunkline.WithLoginOf(first), trunkline.WithName("trunkline-cli"), trunkline.WithoutRetry())
	if err != nil {
		return nil
	}
	defer c.Close()
	info, err := c.ClusterInfo(ctx)
	if err != nil || info.ID != cluster {
		return nil
	}
	return info.Damaged
}
