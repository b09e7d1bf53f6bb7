package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/compact"
)

// Cleaning gives the cleaner its partitions and their rules, and controls it at all brokers.
type Cleaning struct {
	topics  *Table
	peers   *Peers
	data    *datadir.Dir
	cleaner *cleaner.Cleaner
	clock   *ageclock.Clock
}

// Cleaner returns the cleaner of this broker's replicas.
func (cl *Cleaning) Cleaner() *cleaner.Cleaner { return cl.cleaner }

// cleaningJob returns the rules for a partition of t, or false if the cleaner has nothing to do with it.
func cleaningJob(t *Topic, p *commitlog.Partition) (cleaner.Job, bool) {
	rules := compact.Rules{Lag: t.Set.CompactLag, LagMax: t.Set.CompactLagMax, Tombstones: t.Set.CompactTombstones}
	switch {
	case t.Set.Restoring, !t.Set.IsCompacted() && !p.HasRemovals():
		return cleaner.Job{}, false
	case !t.Set.IsCompacted():
		rules = compact.Rules{Removed: p.Removals().ForGood()}
	}
	rules.Retention = t.Set.StoreAge()
	rules.SegmentBytes = logSettings(t).Bounded().SegmentBytes
	return cleaner.Job{Partition: p, Rules: rules, IDWindow: t.Set.DuplicateWindow, IsCopy: t.Meta.Mirror.Cluster != ""}, true
}

// cleanedPartitions returns the open partitions of t that have rules for the cleaner.
func (t *Topic) cleanedPartitions() (all []*commitlog.Partition) {
	for p := range t.open() {
		if _, ok := cleaningJob(t, p); ok {
			all = append(all, p)
		}
	}
	return all
}

func (cl *Cleaning) run(ctx context.Context) error {
	cl.cleaner.Run(ctx, func() (all []*commitlog.Partition) {
		for _, t := range cl.topics.withInternal() {
			all = append(all, t.cleanedPartitions()...)
		}
		return all
	}, func(p *commitlog.Partition) (cleaner.Job, bool) {
		if t := cl.topics.lookup([]byte(p.Name.Topic)); t != nil && t.Meta.ID == p.Name.TopicID && !cl.peers.RetentionPaused() {
			job, ok := cleaningJob(t, p)
			job.Clock = cl.clock
			if t.diskBytes > 0 {
				job.Disk = cl.data
			}
			return job, ok
		}
		return cleaner.Job{}, false
	})
	return nil
}

// Compact requests a pass over the replicas of a topic. It fails if a broker with a replica does not answer.
func (cl *Cleaning) Compact(ctx context.Context, t *Topic) *errcode.Error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	t.RefreshAll(ctx)
	if !t.isCleaned() {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("topic %s is not compacted, and has no removed messages", t.Meta.Name),
			"to keep only the newest record of each key, set cleanup=compact")
	}
	if cl.peers.RetentionPaused() {
		return errcode.New(errcode.BadSetting, "the cleaner is paused, because the recovered metadata may have old settings",
			"check them, then run trunkline cluster confirm")
	}
	for p := range t.open() {
		if p.HasRemovals() { // the cleaner sees only stored removals
			if err := p.Remove(ctx, nil); err != nil {
				return errcode.From(err, errcode.StorageUnavailable)
			}
		}
	}
	cl.ownStatus(t.Meta.Name, true)
	answers := askOthers(ctx, cl.peers, callCompact, topicArgs{t.Meta.Name})
	for id := range int(t.Meta.Partitions) {
		assigned, _ := t.Assignment(id) // a standalone server has none
		for _, broker := range assigned.Replicas {
			if _, answered := answers[broker]; !answered && broker != cl.peers.id() {
				return errcode.New(errcode.BrokerAway, fmt.Sprintf("broker %d did not answer, so its replicas of %s are not compacted", broker, t.Meta.Name),
					"the other brokers have begun; repeat the request when all brokers run")
			}
		}
	}
	return cl.eraseLastMessages(ctx, t)
}

// HasGaps reports whether compaction or deleted messages may have left offsets without records.
func (t *Topic) HasGaps() bool { return t.Set.UsesCompaction || t.isCleaned() }

func (t *Topic) isCleaned() bool {
	return t.Set.IsCompacted() || t.Set.IsExact() || len(t.cleanedPartitions()) > 0
}

// ownStatus returns the states of this broker's replicas by partition. With start, it first requests a pass.
func (cl *Cleaning) ownStatus(topic string, start bool) map[int]answer.Cleaning {
	all := make(map[int]answer.Cleaning)
	if t := cl.topics.Lookup([]byte(topic)); t != nil {
		for _, p := range t.cleanedPartitions() {
			if a, ok := t.Assignment(int(p.Name.ID)); ok && !slices.Contains(a.Replicas, cl.peers.id()) {
				continue
			}
			if start {
				cl.cleaner.Request(p)
			}
			if s, ok := cl.cleaner.Status(p); ok {
				all[int(p.Name.ID)] = s
			}
		}
	}
	return all
}

// Status returns the state of each partition at all brokers that answer, or nil if the topic is not cleaned.
func (cl *Cleaning) Status(ctx context.Context, t *Topic) []answer.Cleaning {
	if !t.isCleaned() {
		return nil
	}
	byBroker := askOthers(ctx, cl.peers, callCleaning, topicArgs{t.Meta.Name})
	byBroker[cl.peers.id()] = cl.ownStatus(t.Meta.Name, false)
	all := make([]answer.Cleaning, len(t.partitions))
	for id := range all {
		var replicas []answer.Cleaning
		for broker, states := range byBroker {
			if s, ok := states[id]; ok {
				if s.Error != "" && cl.peers.inCluster() {
					s.Error = fmt.Sprintf("broker %d: %s", broker, s.Error)
				}
				replicas = append(replicas, s)
			}
		}
		all[id] = cleaner.FurthestBehind(replicas)
		assigned, _ := t.Assignment(id) // a standalone server has none
		for _, broker := range assigned.Replicas {
			if _, answered := byBroker[broker]; !answered {
				all[id].Unanswered++
			}
		}
	}
	return all
}
