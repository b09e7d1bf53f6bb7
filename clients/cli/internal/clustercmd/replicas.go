package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// ReplicaNotes returns what the table of a topic's partitions does not show about their replicas.
func ReplicaNotes(ctx context.Context, c *trunkline.Client, t *trunkline.Topic) (notes []string) {
	wanted, _ := strconv.Atoi(fmt.Sprint(t.Settings["replicas"])) // 0 if the user may not see the setting
	if wanted < 2 {
		return nil
	}
	if slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return len(p.Replicas) < wanted }) {
		notes = append(notes, "more replicas are added in the background, if enough brokers are running")
	}
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return append(notes, fmt.Sprintf("the state of the brokers is not known: %v", err))
	}
	for _, b := range info.Brokers {
		if b.State != stateRunning && slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return slices.Contains(p.ISR, b.ID) }) {
			notes = append(notes, fmt.Sprintf("broker %d is in sync, but down; trunkline cluster info shows which partitions refuse publishes", b.ID))
		}
	}
	return notes
}
