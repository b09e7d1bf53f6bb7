package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// ListBrokers returns ids of brokers for a table, or "none". It leaves out trunkline.NoLeader.
func ListBrokers(ids []int32) string {
	var texts []string
	for _, id := range ids {
		if id != trunkline.NoLeader {
			texts = append(texts, strconv.Itoa(int(id)))
		}
	}
	return cmp.Or(strings.Join(texts, ","), "none")
}

// describeReplicas appends a table of partitions that lack replicas, if there are any.
func describeReplicas(b *strings.Builder, title string, all []trunkline.PartitionReplicas) {
	if len(all) == 0 {
		return
	}
	b.WriteString("\n")
	t := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, title+"\tLEADER\tREPLICAS\tIN SYNC AND RUNNING\tMIN.INSYNC")
	for _, p := range all[:min(len(all), partitionsShown)] {
		fmt.Fprintf(t, "%s/%d\t%s\t%s\t%s\t%d\n", p.Topic, p.Partition, ListBrokers([]int32{p.Leader}), ListBrokers(p.Replicas), ListBrokers(p.Running), p.MinInSync)
	}
	_ = t.Flush() // a strings.Builder accepts everything
	noteHidden(b, len(all))
}

// aboveMinimum returns the under-replicated partitions with at least min.insync running replicas.
func aboveMinimum(c *trunkline.Cluster) []trunkline.PartitionReplicas {
	return slices.DeleteFunc(slices.Clone(c.UnderReplicated), func(p trunkline.PartitionReplicas) bool { return len(p.Running) < p.MinInSync })
}

// isStalled reports whether a partition waits for a replica that only the metadata store can remove from the ISR.
func isStalled(c *trunkline.Cluster, p trunkline.PartitionReplicas) bool {
	return c.MetadataError != "" && len(p.Running) < len(p.ISR)
}

// stalled returns the partitions that have enough replicas, but wait for the metadata store.
func stalled(c *trunkline.Cluster) []trunkline.PartitionReplicas {
	return slices.DeleteFunc(aboveMinimum(c), func(p trunkline.PartitionReplicas) bool { return !isStalled(c, p) })
}

// examineReplicas reports the partitions that lack replicas, each under its worst problem.
func examineReplicas(c *trunkline.Cluster) (all []Finding) {
	var orphans, refusing []trunkline.PartitionReplicas
	for _, p := range c.BelowMinInSync {
		if p.Leader == trunkline.NoLeader {
			orphans = append(orphans, p)
		} else {
			refusing = append(refusing, p)
		}
	}
	if len(orphans) > 0 {
		p := orphans[0]
		brokers := p.ISR
		if len(brokers) == 0 {
			brokers = p.Replicas
		}
		noun, whose := "brokers", "their"
		if len(brokers) == 1 {
			noun, whose = "broker", "its"
		}
		because, fix := "runs", fmt.Sprintf("start %s %s", noun, ListBrokers(brokers))
		if !isAnyDown(c, brokers) {
			because, fix = "has an intact log", fmt.Sprintf("look at the log of %s %s, and put missing files back", noun, ListBrokers(brokers))
		}
		all = append(all, Finding{true, fmt.Sprintf("%s/%d has no leader, because none of its in-sync replicas %s%s", p.Topic, p.Partition, because, others(orphans)),
			fmt.Sprintf("%s; if %s data are lost, see trunkline cluster elect --unclean %s/%d --dry-run", fix, whose, p.Topic, p.Partition)})
	}
	if len(refusing) > 0 {
		p := refusing[0]
		effect, fix := "publishes are refused", "start the brokers that are down"
		if !isAnyDown(c, p.Replicas) {
			fix = "all its brokers run: look at their disks and logs, and at the network between them"
		}
		if p.Topic == GroupsTopic {
			effect = "consumer groups wait"
		}
		fix += "; or accept fewer copies with trunkline topic alter " + p.Topic + " --set min.insync=" + strconv.Itoa(max(len(p.Running), 1))
		all = append(all, Finding{true, fmt.Sprintf("%s/%d has %d of the %d in-sync replicas that it needs, so %s%s",
			p.Topic, p.Partition, len(p.Running), p.MinInSync, effect, others(refusing)), fix})
	}
	if stopped := stalled(c); len(stopped) > 0 {
		p := stopped[0]
		all = append(all, Finding{true, fmt.Sprintf("%s/%d has stopped: an in-sync replica is down, and cannot be removed without the metadata store%s", p.Topic, p.Partition, others(stopped)),
			"start " + storeOf(c) + ", and the brokers that are down"})
	}
	if short := slices.DeleteFunc(aboveMinimum(c), func(p trunkline.PartitionReplicas) bool { return isStalled(c, p) }); len(short) > 0 {
		p := short[0]
		all = append(all, Finding{false, fmt.Sprintf("%s/%d works, but has only %d of its %d replicas in sync%s", p.Topic, p.Partition, len(p.Running), len(p.Replicas), others(short)),
			"start the brokers that are down; a running one catches up by itself, or its log says why not"})
	}
	return all
}

// isAnyDown reports whether one of some brokers is not known to run.
func isAnyDown(c *trunkline.Cluster, ids []int32) bool {
	return slices.ContainsFunc(ids, func(id int32) bool {
		return !slices.ContainsFunc(c.Brokers, func(b trunkline.ClusterBroker) bool { return b.ID == id && b.State == stateRunning })
	})
}

// others returns the end of a finding that names the first of several things.
func others[T any](all []T) string {
	if len(all) < 2 {
		return ""
	}
	return fmt.Sprintf(" (and %d more)", len(all)-1)
}

// replicasAdvised is the number of replicas with which a topic works while any one broker is down.
const replicasAdvised = 3

// ExamineTopics reports topics with a single replica in a cluster with enough brokers for more, and those with a low
// min.insync.
func ExamineTopics(brokers int, topics []trunkline.Topic) (all []Finding) {
	single := slices.DeleteFunc(slices.Clone(topics), func(t trunkline.Topic) bool {
		return fmt.Sprint(t.Settings["replicas"]) != "1" || t.Settings["storage"] != "filelog" // other stores have no replicas
	})
	if brokers >= replicasAdvised && len(single) > 0 {
		all = append(all, Finding{false, fmt.Sprintf("%s has one replica, so a dead disk loses its records%s", single[0].Name, others(single)),
			fmt.Sprintf("trunkline topic alter %s --replicas %d adds copies", single[0].Name, replicasAdvised)})
	}
	low := slices.DeleteFunc(slices.Clone(topics), func(t trunkline.Topic) bool {
		return numberOf(&t, "replicas") < replicasAdvised || numberOf(&t, "min.insync") != 1
	})
	if len(low) > 0 {
		all = append(all, lowMinInSync(low[0].Name, others(low)))
	}
	return all
}

// lowMinInSync reports a setting that is easily forgotten after an outage.
func lowMinInSync(topic, more string) Finding {
	return Finding{false, topic + " has min.insync=1, so an acknowledged record may be on a single disk" + more,
		"when two replicas are in sync: trunkline topic alter " + topic + " --set min.insync=2"}
}

// numberOf returns a numeric setting, or 0.
func numberOf(t *trunkline.Topic, key string) int {
	n, _ := strconv.Atoi(fmt.Sprint(t.Settings[key]))
	return n
}

// ReplicaNotes returns what the table of a topic's partitions does not show about their replicas.
func ReplicaNotes(ctx context.Context, c *trunkline.Client, t *trunkline.Topic) (notes []string) {
	wanted := numberOf(t, "replicas")
	if wanted < 2 {
		return nil
	}
	if slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return len(p.Replicas) < wanted }) {
		notes = append(notes, "more replicas are added in the background, as far as brokers run")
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
