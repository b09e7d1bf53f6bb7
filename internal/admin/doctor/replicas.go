package doctor

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// groupsTopic holds the state of the consumer groups.
const groupsTopic = "__groups"

// AboveMinimum returns the under-replicated partitions with at least min.insync running replicas.
func AboveMinimum(c *answer.Cluster) []answer.PartitionReplicas {
	return slices.DeleteFunc(slices.Clone(c.UnderReplicated), func(p answer.PartitionReplicas) bool { return len(p.Running) < p.MinInSync })
}

// isStalled reports whether a partition waits for a replica that only the metadata store can remove from the ISR.
func isStalled(c *answer.Cluster, p answer.PartitionReplicas) bool {
	return c.MetadataError != "" && len(p.Running) < len(p.ISR)
}

// stalled returns the partitions that have enough replicas, but wait for the metadata store.
func stalled(c *answer.Cluster) []answer.PartitionReplicas {
	return slices.DeleteFunc(AboveMinimum(c), func(p answer.PartitionReplicas) bool { return !isStalled(c, p) })
}

// examineReplicas reports the partitions that lack replicas, each under its worst problem.
func examineReplicas(c *answer.Cluster) (all []Fault) {
	var orphans, refusing []answer.PartitionReplicas
	for _, p := range c.BelowMinInSync {
		if p.Leader == answer.NoLeader {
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
		noun := "brokers"
		whose := "their"
		if len(brokers) == 1 {
			noun = "broker"
			whose = "its"
		}
		because := "runs"
		fix := fmt.Sprintf("start %s %s", noun, words.Brokers(brokers))
		if !isAnyDown(c, brokers) {
			because = "has an intact log"
			fix = fmt.Sprintf("look at the log of %s %s, and put missing files back", noun, words.Brokers(brokers))
		}
		fix += fmt.Sprintf("; if %s data is lost, see trunkline cluster elect --unclean %s/%d --dry-run", whose, errcode.Quote(p.Topic), p.Partition)
		if len(orphans) > 1 {
			fix += ", or trunkline cluster elect --unclean --all --dry-run for all offline partitions"
		}
		all = append(all,
			Fault{true, fmt.Sprintf("%s/%d has no leader, because none of its in-sync replicas %s%s", p.Topic, p.Partition, because, others(orphans)), fix})
	}
	if len(refusing) > 0 {
		p := refusing[0]
		effect := "publishes are refused"
		fix := "start the brokers that are down"
		if !isAnyDown(c, p.Replicas) {
			fix = "all its brokers are running: check their disks and logs, and the network between them"
		}
		if p.Topic == groupsTopic {
			effect = "consumer groups wait"
		}
		if !lacksMajority(c) {
			fix += fmt.Sprintf("; or accept fewer replicas with trunkline topic alter %s --set min.insync=%d", errcode.Quote(p.Topic), max(len(p.Running), 1))
		}
		all = append(all, Fault{true, fmt.Sprintf("%s/%d has %d of the %d in-sync replicas that it needs, so %s%s",
			p.Topic, p.Partition, len(p.Running), p.MinInSync, effect, others(refusing)), fix})
	}
	if stopped := stalled(c); len(stopped) > 0 {
		p := stopped[0]
		all = append(all, Fault{true, fmt.Sprintf("%s/%d has stopped: an in-sync replica is down, and cannot be removed without the metadata store%s",
			p.Topic, p.Partition, others(stopped)),
			fixStore(c, "and the brokers that are down")})
	}
	if short := slices.DeleteFunc(AboveMinimum(c), func(p answer.PartitionReplicas) bool { return isStalled(c, p) }); len(short) > 0 {
		p := short[0]
		all = append(all, Fault{false, fmt.Sprintf("%s/%d works, but has only %d of its %d replicas in sync%s",
			p.Topic, p.Partition, len(p.Running), len(p.Replicas)+p.Missing, others(short)),
			fixShort(c, p)})
	}
	return all
}

// fixShort returns the advice for a partition that works with too few replicas.
func fixShort(c *answer.Cluster, p answer.PartitionReplicas) string {
	staying := slices.DeleteFunc(slices.Clone(c.Brokers), func(b answer.ClusterBroker) bool { return b.Draining })
	lacksBrokers := p.Missing > 0 && len(staying) < len(p.Replicas)+p.Missing
	switch {
	case !lacksBrokers || len(p.Running) < len(p.Replicas):
		return "start the brokers that are down; a running broker catches up automatically, or its log says why not"
	case p.Topic == groupsTopic:
		return "add a broker"
	}
	return fmt.Sprintf("add a broker, or accept fewer replicas with trunkline topic alter %s --replicas %d", errcode.Quote(p.Topic), len(p.Replicas))
}

// isAnyDown reports whether one of some brokers is not known to run.
func isAnyDown(c *answer.Cluster, ids []int32) bool {
	return slices.ContainsFunc(ids, func(id int32) bool {
		return !slices.ContainsFunc(c.Brokers, func(b answer.ClusterBroker) bool { return b.ID == id && b.State == answer.StateRunning })
	})
}

// others returns the end of a finding that names the first of several things.
func others[T any](all []T) string {
	if len(all) < 2 {
		return ""
	}
	return fmt.Sprintf(" (and %d more)", len(all)-1)
}
