package doctor

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// cluster looks for brokers that are missing, configured wrongly, or report problems. It returns nil without a response.
func (d *Report) cluster(ctx context.Context) *answer.Cluster {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	info, err := ask(ctx, d.source, request.ClusterInfo{})
	if d.isForbidden("cluster", err) {
		return nil
	}
	if err != nil {
		d.Fail("cluster", fixRetry, "cluster: %v", err)
		return nil
	}
	d.addCluster(info)
	return info
}

// addCluster adds the findings about a cluster, and removes the problems from info that other checks report.
func (d *Report) addCluster(info *answer.Cluster) {
	if info.Level > 0 {
		d.brokers = len(info.Brokers)
		d.members = info.Brokers
		d.offline = make(map[string]bool)
		for _, p := range info.Offline {
			d.offline[fmt.Sprintf("%s/%d", p.Topic, p.Partition)] = true
		}
	}
	isFullReported := info.Level == 0 && slices.ContainsFunc(d.findings, func(f answer.Finding) bool { return f.Fix == FixFull })
	seesAllBridges := d.network != nil || d.brokers <= 1
	info.Problems = slices.DeleteFunc(info.Problems, func(p answer.Problem) bool { // other checks report these
		return p.Kind == "disk_full" && isFullReported || p.Kind == "stalled_bridges" && seesAllBridges || p.Kind == "given_up_records"
	})
	d.hasEarly = slices.ContainsFunc(info.Problems, func(p answer.Problem) bool { return p.Kind == "early_topics" })
	d.hasFaults = d.addFaults(ExamineCluster(info))
	for _, n := range info.Notes {
		check := "security"
		if n.Kind == "development" || n.Kind == "monitoring" {
			check = "server"
		}
		d.Note(check, n.Fix, "%s", n.What)
	}
}

// addFaults reports whether there are any.
func (d *Report) addFaults(found []Fault) bool {
	for _, f := range found {
		if f.Failed {
			d.Fail("cluster", f.Fix, "%s", f.What)
		} else {
			d.Warn("cluster", f.Fix, "%s", f.What)
		}
	}
	return len(found) > 0
}

// eachBroker completes the check of the cluster with requests to each running broker. info may be nil.
func (d *Report) eachBroker(ctx context.Context, info *answer.Cluster) {
	if info == nil {
		return
	}
	short, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	damage, unreached := ExamineDamage(short, d.network, info)
	hasDamage := d.addFaults(damage)
	d.noteUnreached("cluster", "corrupt records", unreached)
	d.comparePlugins(ctx)
	d.kafka(ctx, info.Brokers)
	switch {
	case info.Level == 0, d.hasFaults, hasDamage:
	case len(info.Brokers) == 1:
		d.OK("cluster", "1 broker is running")
	default:
		d.OK("cluster", "%d brokers are running", len(info.Brokers))
	}
	d.voters(info)
}

// noteUnreached names the running brokers that a check has left out. It does not warn, because a client may be meant to
// reach only one broker.
func (d *Report) noteUnreached(check, what string, unreached []error) {
	for _, err := range unreached {
		d.Note(check, "run trunkline doctor on a machine that reaches that broker", "not checked: %s on %v", what, err)
	}
}

// unreachedOf adds the broker at the same index to each failure, and leaves out the nil entries.
func unreachedOf(brokers []answer.ClusterBroker, failures []error) (all []error) {
	for i, err := range failures {
		if err != nil {
			all = append(all, fmt.Errorf("broker %d: %w", brokers[i].ID, err))
		}
	}
	return all
}

// ExamineDamage reports damage that could not be repaired. Each broker lists only its own, so all running brokers are
// asked, until ctx ends. It also returns an error for each broker that has not answered. network may be nil.
func ExamineDamage(ctx context.Context, network Network, c *answer.Cluster) (_ []Fault, unreached []error) {
	if c.Level == 0 {
		return nil, nil
	}
	lists := make([][]answer.DamagedReplica, len(c.Brokers))
	failures := make([]error, len(c.Brokers))
	var calls sync.WaitGroup
	for i, b := range c.Brokers {
		if len(c.Damaged) > 0 && c.Damaged[0].Broker == b.ID {
			lists[i] = c.Damaged
		} else if network != nil && b.State == answer.StateRunning && b.Port != 0 && !network.IsSource(b.ID) {
			calls.Go(func() { lists[i], failures[i] = damageAt(ctx, network.At(BrokerAddress(b.Broker)), c.ID) })
		}
	}
	calls.Wait()
	unreached = unreachedOf(c.Brokers, failures)
	all := slices.Concat(lists...)
	if len(all) == 0 {
		return nil, unreached
	}
	d := all[0]
	return []Fault{{true, fmt.Sprintf("%s/%d@%d is damaged on broker %d and could not be repaired%s", d.Topic, d.Partition, d.Offset, d.Broker, others(all)),
		"check the disk, and start the brokers that are down; if all replicas have the damage, these records are lost: " +
			"readers get CORRUPT, and no replica can be added or replaced until trunkline topic trim has deleted them; " +
			"a trim also deletes all earlier records, so save those first, as docs/guides/troubleshoot.md shows"}}, unreached
}

func damageAt(ctx context.Context, broker Source, cluster string) ([]answer.DamagedReplica, error) {
	info, err := ask(ctx, broker, request.ClusterInfo{})
	if err != nil {
		return nil, err
	}
	if info.ID != cluster {
		return nil, fmt.Errorf("its address leads to another cluster, %s", info.ID)
	}
	return info.Damaged, nil
}
