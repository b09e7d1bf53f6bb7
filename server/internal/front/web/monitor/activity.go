package monitor

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// topicsMax limits the topics for which one broker has metrics. It chooses those to which it has written most.
const topicsMax = 1000

var (
	topicWrittenRecords = desc("topic_written_records_total", "Records that this broker has written to the topic as the leader.", "topic")
	topicWrittenBytes   = desc("topic_written_bytes_total", "Bytes of record batches that this broker has written to the topic as the leader.", "topic")
	topicRecords        = desc("topic_records", "Records in the topic's partitions that this broker leads; an upper bound if it was ever compacted.", "topic")
	topicBytes          = desc("topic_stored_bytes", "Size of the partitions of the topic that this broker leads.", "topic")
	topicReplicaLag     = desc("topic_replica_lag_records",
		"Largest follower lag, in records, among the topic's partitions that this broker leads. Only in a cluster.", "topic")
	topicsLeftOut = desc("topics_without_metrics", "Topics that have no metrics, because this broker reports at most 1,000 topics.")
	replicaLag    = desc("replica_lag_records",
		"Lag of the follower, in records, summed over all partitions that this broker leads. Only in a cluster.", "follower")
	isrShrinks       = desc("isr_shrinks_total", "Times that a partition led by this broker has lost in-sync replicas. Only in a cluster.")
	isrExpansions    = desc("isr_expansions_total", "Times that a partition led by this broker has gained in-sync replicas. Only in a cluster.")
	elections        = desc("elections_total", "Times that this broker has become the leader of a partition. Only in a cluster.")
	uncleanElections = desc("unclean_elections_total", "Unclean leader elections, which may have lost records. Only in a cluster.")
	movesEnded       = desc("moves_total", "Replica moves that have finished in partitions led by this broker. Only in a cluster.")
	diskFree         = desc("disk_free_bytes", "Free space on the disk of the data directory.")
	diskSize         = desc("disk_size_bytes", "Size of the disk that holds the data directory.")
)

// samples receives the values of one page.
type samples chan<- prometheus.Metric

func (out samples) gauge(d *prometheus.Desc, v float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, validLabels(labels)...)
}

func (out samples) counter(d *prometheus.Desc, v int64, labels ...string) {
	out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), validLabels(labels)...)
}

// activity adds the metrics of one broker's topics, replicas and disk. brokers is nil without a cluster.
func (out samples) activity(a answer.Activity, brokers []answer.ClusterBroker) {
	byTopic, byFollower := make(map[string]int64), make(map[int32]int64)
	for _, r := range a.Replicas {
		byTopic[r.Topic] = max(byTopic[r.Topic], r.Lag)
		byFollower[r.Broker] += r.Lag
	}
	names := busiestFirst(a.Topics)
	out.gauge(topicsLeftOut, float64(max(0, len(names)-topicsMax)))
	for _, name := range names[:min(len(names), topicsMax)] {
		t := a.Topics[name]
		out.counter(topicWrittenRecords, t.WrittenRecords, name)
		out.counter(topicWrittenBytes, t.WrittenBytes, name)
		out.gauge(topicRecords, float64(t.Records), name)
		out.gauge(topicBytes, float64(t.Bytes), name)
		if brokers != nil {
			out.gauge(topicReplicaLag, float64(byTopic[name]), name)
		}
	}
	for _, own := range a.Brokers {
		if own.DiskSize > 0 {
			out.gauge(diskFree, float64(own.DiskFree))
			out.gauge(diskSize, float64(own.DiskSize))
		}
		if brokers == nil {
			continue
		}
		out.counter(isrShrinks, own.ISRShrinks)
		out.counter(isrExpansions, own.ISRExpansions)
		out.counter(elections, own.Elections)
		out.counter(uncleanElections, own.UncleanElections)
		out.counter(movesEnded, own.Moves)
		for _, b := range brokers {
			if b.ID != own.ID {
				out.gauge(replicaLag, float64(byFollower[b.ID]), strconv.Itoa(int(b.ID)))
			}
		}
	}
}

// busiestFirst returns the names of topics, ordered by the written bytes and then by the stored bytes.
func busiestFirst(topics map[string]answer.TopicActivity) (names []string) {
	type ranked struct {
		name            string
		written, stored int64
	}
	all := make([]ranked, 0, len(topics))
	for name, t := range topics {
		all = append(all, ranked{name, t.WrittenBytes, t.Bytes})
	}
	slices.SortFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.written, a.written), cmp.Compare(b.stored, a.stored), cmp.Compare(a.name, b.name))
	})
	for _, t := range all {
		names = append(names, t.name)
	}
	return names
}
