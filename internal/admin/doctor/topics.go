package doctor

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// topicsExamined bounds how many topics are looked at one by one.
const topicsExamined = 1000

func (d *Report) topics(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 10*Patience)
	defer cancel()
	list, err := ask(ctx, d.source, request.ListTopics{})
	if err != nil {
		d.Fail("topics", fixRetry, "list topics: %v", err)
		return
	}
	topics := list.Topics
	examined := topics
	if d.hasEarly { // one warning of single replicas at a time
		examined = slices.DeleteFunc(slices.Clone(topics), func(t answer.Topic) bool { return numberOf(&t, "replicas") == 1 })
	}
	for _, f := range ExamineTopics(d.brokers, examined) {
		d.Warn("topics", f.Fix, "%s", f.What)
	}
	d.copies = make(map[string]bool)
	for _, t := range topics {
		if t.Mirror != "" {
			d.copies[t.Name] = true
		}
		for _, f := range ExamineLocalRetention(t.Name, t.Settings) {
			d.Warn("tier", f.Fix, "%s", f.What)
		}
	}
	d.ignoredConfigs(topics)
	partitions := 0
	offline := 0
	var tiered TierSum
	for i, t := range topics {
		if i == topicsExamined {
			d.Warn("topics", "trunkline topic info NAME checks a single topic", "only the first %d of %d topics were checked", i, len(topics))
			break
		}
		whole, err := ask(ctx, d.source, request.TopicInfo{Name: t.Name})
		if isNotFound(err) { // deleted meanwhile
			continue
		}
		if err != nil {
			d.Fail("topics", fixRetry, "topic %s: %v", t.Name, err)
			return
		}
		tiered.Add(whole)
		for _, p := range whole.Partitions {
			partitions++
			if p.Extent == nil || p.Error != "" {
				offline++
				address := fmt.Sprintf("%s/%d", t.Name, p.Partition)
				if d.offline[address] {
					continue
				}
				d.Fail("topics", "trunkline get "+errcode.Quote(address)+" shows the reason and what to do", "%s is offline: %s", address, p.Error)
			} else if p.Extent.Bytes > d.largest.bytes && isOnlyOnDisk(whole) {
				d.largest.address = fmt.Sprintf("%s/%d", t.Name, p.Partition)
				d.largest.bytes = p.Extent.Bytes
			}
		}
	}
	if offline == 0 {
		d.OK("topics", "%d with %d partitions", len(topics), partitions)
	}
	d.tiers(tiered)
}

// isOnlyOnDisk reports whether the size of a topic is disk space that a trim would free.
func isOnlyOnDisk(t *answer.Topic) bool {
	return t.Settings["storage"] != "memory" && t.Settings["tier"] != "on"
}

// ReplicasAdvised is the number of replicas with which a topic works while any one broker is down.
const ReplicasAdvised = 3

// ExamineTopics reports topics with a single replica in a cluster with enough brokers for more, and those with a low
// min.insync.
func ExamineTopics(brokers int, topics []answer.Topic) (all []Fault) {
	single := slices.DeleteFunc(slices.Clone(topics), func(t answer.Topic) bool {
		return fmt.Sprint(t.Settings["replicas"]) != "1" || t.Settings["storage"] != "filelog" // other stores have no replicas
	})
	if brokers >= ReplicasAdvised && len(single) > 0 {
		all = append(all, Fault{false, fmt.Sprintf("%s has one replica, so a dead disk loses its records%s", single[0].Name, others(single)),
			fmt.Sprintf("trunkline topic alter %s --replicas %d adds replicas", errcode.Quote(single[0].Name), ReplicasAdvised)})
	}
	low := slices.DeleteFunc(slices.Clone(topics), func(t answer.Topic) bool {
		return numberOf(&t, "replicas") < ReplicasAdvised || numberOf(&t, "min.insync") != 1
	})
	if len(low) > 0 {
		all = append(all, lowMinInSync(low[0].Name, others(low)))
	}
	pairs := slices.DeleteFunc(slices.Clone(topics), func(t answer.Topic) bool {
		return numberOf(&t, "replicas") != 2 || numberOf(&t, "min.insync") > 1
	})
	if brokers >= ReplicasAdvised && len(pairs) > 0 {
		all = append(all, Fault{false, pairs[0].Name + " has two replicas and min.insync=1, so an acknowledged record may be on a single disk" + others(pairs),
			fmt.Sprintf("trunkline topic alter %s --replicas %d --set min.insync=2; give MirrorMaker replication.factor = -1",
				errcode.Quote(pairs[0].Name), ReplicasAdvised)})
	}
	return all
}

// lowMinInSync reports a setting that is easily forgotten after an outage.
func lowMinInSync(topic, more string) Fault {
	return Fault{false, topic + " has min.insync=1, so an acknowledged record may be on a single disk" + more,
		"when two replicas are in sync: trunkline topic alter " + errcode.Quote(topic) + " --set min.insync=2"}
}

// numberOf returns a numeric setting, or 0.
func numberOf(t *answer.Topic, key string) int {
	n, _ := strconv.Atoi(fmt.Sprint(t.Settings[key]))
	return n
}
