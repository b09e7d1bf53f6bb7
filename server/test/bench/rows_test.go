package bench

import (
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	copies      = 3   // servers of a cluster, and replicas of its topics
	inFlightFew = 500 // records without an answer in the rows 6
)

// row is a load of BenchmarkPeers. It has either onStreams, which runs beside JetStream, or onLog, which runs beside Kafka.
type row struct {
	id, load  string
	servers   int
	kind      rowKind
	goal      float64 // least ratio of speeds
	onStreams func(testing.TB, streamServers, time.Duration) turn
	onLog     func(testing.TB, logServers, time.Duration) turn
}

// rowKind says what a row compares, and how the disk changes its goal.
type rowKind int

const (
	byRate       rowKind = iota
	byRateOrDisk         // 0.9 of the bare file's rate also meets the goal
	bySameClient         // both have franz-go; processor time and memory have goals too
	byLatency            // the goal is the peer's median plus one bare sync
	byDelivery           // percentiles, without a goal
)

var rows = []row{
	{"1", "48 streams, one waiting publisher each, 100 B", copies, byRate, 1.2, waitingPublishers(48), nil},
	{"2", "pull consumer with acks, at another server", copies, byRate, 2.5, pullWithAcks, nil},
	{"3", "`PublishAsync`, 100 B", copies, byRate, 2, publishAhead, nil},
	{"4", "latency of one publish, median", copies, byLatency, 0, waitingPublishers(1), nil},
	{"5a", "1 KiB in batches, 1 partition", 1, byRateOrDisk, 1.2, nil, producing{1 << 10, 1, 0}.prepare},
	{"5b", "1 KiB in batches, 12 partitions", 1, byRateOrDisk, 1.2, nil, producing{1 << 10, 12, 0}.prepare},
	{"6a", "500 in flight, 100 B, 1 partition", 1, byRate, 1.1, nil, producing{100, 1, inFlightFew}.prepare},
	{"6b", "500 in flight, 100 B, 12 partitions", 1, byRate, 1.1, nil, producing{100, 12, inFlightFew}.prepare},
	{"6c", "500 in flight, 1 KiB, 1 partition", 1, byRate, 1.1, nil, producing{1 << 10, 1, inFlightFew}.prepare},
	{"6d", "500 in flight, 1 KiB, 12 partitions", 1, byRate, 1.1, nil, producing{1 << 10, 12, inFlightFew}.prepare},
	{"7", "1 KiB, batches of 16 KiB, 12 partitions", copies, byRate, 1.1, nil, smallBatches},
	{"8", "100 B in batches, 12 partitions", 1, byRate, 1, nil, producing{100, 12, 0}.prepare},
	{"9a", "consume 100 B, 12 partitions", 1, byRate, 1.9, nil, consuming(100)},
	{"9b", "consume 1 KiB, 12 partitions", 1, byRate, 1.5, nil, consuming(1 << 10)},
	{"10a", "`PublishAsync`, 100 B", 1, byRate, 1.2, publishAhead, nil},
	{"10b", "pull consumer with acks", 1, byRate, 2, pullWithAcks, nil},
	{"10c", "ordered consumer", 1, byRate, 1.5, readInOrder, nil},
	{"11a", "nats.go", copies, byDelivery, 0, streamDelivery, nil},
	{"11b", "its own Go client", copies, byDelivery, 0, nil, logDelivery},
	{"12a", "franz-go: 100 B in batches, 12 partitions", 1, bySameClient, 1, nil, producing{100, 12, 0}.prepare},
	{"12b", "franz-go: consume 100 B, 12 partitions", 1, bySameClient, 1, nil, consuming(100)},
}

func (r row) peer() string {
	if r.onLog != nil {
		return "Kafka"
	}
	return "JetStream"
}

// isIn reports whether a list such as "2,5,6a" selects the row. An empty list selects all.
func (r row) isIn(list string) bool {
	ids := strings.Split(list, ",")
	return list == "" || slices.Contains(ids, r.id) || slices.Contains(ids, strings.TrimRight(r.id, "abcd"))
}
