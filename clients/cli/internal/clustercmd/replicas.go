package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
)

// describeReplicas appends a table of partitions that lack replicas, if there are any.
func describeReplicas(b *strings.Builder, title string, all []trunkline.PartitionReplicas) {
	if len(all) == 0 {
		return
	}
	b.WriteString("\n")
	t := shell.NewTable(b)
	t.Row(title, "LEADER", "REPLICAS", "IN SYNC AND RUNNING", "MIN.INSYNC")
	for _, p := range all[:min(len(all), partitionsShown)] {
		t.Row(fmt.Sprintf("%s/%d", p.Topic, p.Partition), words.Brokers([]int32{p.Leader}),
			words.Brokers(p.Replicas), words.Brokers(p.Running), fmt.Sprint(p.MinInSync))
	}
	_ = t.Flush() // a strings.Builder accepts everything
	noteHidden(b, len(all))
}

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
