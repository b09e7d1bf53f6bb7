package bench

import (
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	copies         = 3         // servers of a cluster, and replicas of its topics
	inFlightFew    = 500       // records without an answer in the rows 6
	javaLargeBatch = 256 << 10 // 16 times Java's default batch.size
)

// row is a load of BenchmarkPeers or BenchmarkHeadline.
type row struct {
	id, load string
	servers  int
	kind     rowKind
	goal     goal

	// A row has one of these. The first runs beside JetStream, and the others beside Kafka.
	onStreams func(testing.TB, streamServers, time.Duration) turn
	onLog     func(testing.TB, logServers, time.Duration) turn
	onDriver  *defaultLoad

	sameClient bool // onLog uses franz-go for Trunkline too
	hasBare    bool // the bare server runs too
	isLive     bool // onStreams uses only live subjects
}

// rowKind is the figure that a row compares.
type rowKind int

const (
	byRate   rowKind = iota
	byMedian         // of the latencies
	byTail           // the 99th percentile of the latencies
)

// goal has the goals of a row. A zero field sets none.
type goal struct {
	ratio       float64 // least ratio of the rates
	bareShare   float64 // least share of the bare server's rate
	otherRatio  float64 // least ratio to the rate of the build that -other names
	orBareFile  bool    // 0.9 of the bare file's rate is enough too
	plusMillis  float64 // the latency exceeds the peer's by at most this
	plusSync    bool    // the latency exceeds the peer's by at most one small sync
	cpu, memory float64 // largest ratios to the peer
	disk        float64 // most bytes on the disk per byte
}

var (
	javaGoal       = goal{bareShare: 0.95, cpu: 1.3}
	largeBatchGoal = goal{ratio: 1.1, disk: diskGoal.disk}
	diskGoal       = goal{disk: 1.2}
	franzGoal      = goal{ratio: 1, cpu: 0.7, memory: 0.25}
	steadyGoal     = goal{plusMillis: 2}
)

// rows keep their ids, so that the pages of different versions can be compared.
var rows = []row{
	{id: "1", load: "nats.go: 48 streams with one waiting publisher each", servers: copies, goal: goal{otherRatio: 1.3}, onStreams: waitingPublishers(48)},
	{id: "2", load: "nats.go: pull consumer with acknowledgements", servers: copies, goal: goal{ratio: 2.5}, onStreams: pullWithAcks},
	{id: "3", load: "nats.go: `PublishAsync`", servers: copies, goal: goal{ratio: 2}, onStreams: publishAhead},
	{id: "4", load: "nats.go: one publish at a time", servers: copies, kind: byMedian, goal: goal{plusSync: true}, onStreams: waitingPublishers(1)},
	{id: "5a", load: "Go: 1 KiB records in large batches, 1 partition", servers: 1,
		goal: goal{ratio: 1.2, orBareFile: true}, onLog: producing{1 << 10, 1, 0}.prepare},
	{id: "6a", load: "Go: 500 records of 100 B in flight, 1 partition", servers: 1, goal: goal{ratio: 1.1}, onLog: producing{100, 1, inFlightFew}.prepare},
	{id: "6b", load: "Go: 500 records of 100 B in flight, 12 partitions", servers: 1, goal: goal{ratio: 1.1}, onLog: producing{100, 12, inFlightFew}.prepare},
	{id: "6c", load: "Go: 500 records of 1 KiB in flight, 1 partition", servers: 1, goal: goal{ratio: 1.1}, onLog: producing{1 << 10, 1, inFlightFew}.prepare},
	{id: "6d", load: "Go: 500 records of 1 KiB in flight, 12 partitions", servers: 1,
		goal: goal{ratio: 1.1}, onLog: producing{1 << 10, 12, inFlightFew}.prepare},
	{id: "8", load: "Go: 100 B records in large batches, 12 partitions", servers: 1, goal: goal{ratio: 1}, onLog: producing{100, 12, 0}.prepare},
	{id: "9b", load: "Go: consuming 1 KiB records, 12 partitions", servers: 1, goal: goal{ratio: 1.5}, onLog: consuming(1 << 10)},
	{id: "11a", load: "nats.go: from publish to delivery", servers: copies, kind: byTail, goal: goal{plusSync: true}, onStreams: streamDelivery},
	{id: "11b", load: "Go: from publish to delivery", servers: copies, kind: byTail, onLog: logDelivery},
	{id: "12a", load: "franz-go: 100 B records in large batches, 12 partitions", servers: 1,
		goal: franzGoal, sameClient: true, onLog: producing{100, 12, 0}.prepare},
	{id: "12b", load: "franz-go: consuming 100 B records, 12 partitions", servers: 1, goal: franzGoal, sameClient: true, onLog: consuming(100)},
	{id: "12c", load: "franz-go: 100 B records in large batches, 12 partitions", servers: copies, sameClient: true, onLog: producing{100, 12, 0}.prepare},
	defaultRow("13a", 1, goal{bareShare: javaGoal.bareShare}, defaultLoad{library: java, partitions: 1}).withBareServer(),
	defaultRow("13b", 1, javaGoal, defaultLoad{library: java, partitions: 100}).withBareServer(),
	defaultRow("13c", 1, javaGoal, defaultLoad{library: java, partitions: 100, keyed: true}).withBareServer(),
	defaultRow("13d", 1, goal{ratio: 1.1}, defaultLoad{library: java, partitions: 100, producers: 4}).withBareServer(),
	defaultRow("13e", 1, largeBatchGoal, defaultLoad{library: java, partitions: 1, batchBytes: javaLargeBatch}).withBareServer(),
	defaultRow("13f", 1, largeBatchGoal, defaultLoad{library: java, partitions: 100, batchBytes: javaLargeBatch}).withBareServer(),
	defaultRow("14a", 1, diskGoal, defaultLoad{library: librdkafka, partitions: 1}),
	defaultRow("14b", 1, diskGoal, defaultLoad{library: librdkafka, partitions: 100}),
	defaultRow("14c", 1, diskGoal, defaultLoad{library: librdkafka, partitions: 100, keyed: true}),
	defaultRow("15a", copies, goal{}, defaultLoad{library: java, partitions: 1}),
	defaultRow("15b", copies, goal{ratio: 1}, defaultLoad{library: java, partitions: 100}),
	defaultRow("15c", copies, goal{ratio: 1}, defaultLoad{library: java, partitions: 100, keyed: true}),
	defaultRow("16a", copies, diskGoal, defaultLoad{library: librdkafka, partitions: 1}),
	defaultRow("16b", copies, diskGoal, defaultLoad{library: librdkafka, partitions: 100}),
	defaultRow("16c", copies, diskGoal, defaultLoad{library: librdkafka, partitions: 100, keyed: true}),
	defaultRow("18a", 1, steadyGoal, defaultLoad{library: java, partitions: 100, steady: true}),
	defaultRow("18b", 1, goal{}, defaultLoad{library: java, partitions: 100, steady: true, backlog: true}),
	defaultRow("18c", 1, steadyGoal, defaultLoad{library: librdkafka, partitions: 100, steady: true}),

	defaultRow("19a", 1, goal{ratio: 0.85}, defaultLoad{library: java, partitions: 1, commits: timedCommits}),
	defaultRow("19b", 1, goal{ratio: 0.85}, defaultLoad{library: java, partitions: 12, keyed: true, commits: timedCommits}),
	defaultRow("19c", copies, goal{ratio: 0.85}, defaultLoad{library: java, partitions: 12, keyed: true, commits: timedCommits}),
	defaultRow("20a", 1, goal{ratio: 1}, defaultLoad{library: java, partitions: 12, keyed: true, commits: smallCommits, producers: 1}),
	defaultRow("20b", 1, goal{ratio: 1}, defaultLoad{library: java, partitions: 12, keyed: true, commits: smallCommits, producers: 16}),
	defaultRow("20c", copies, goal{ratio: 1}, defaultLoad{library: java, partitions: 12, keyed: true, commits: smallCommits, producers: 16}),

	// These rows come last, because they warm Kafka up again.
	defaultRow("21a", 1, goal{ratio: 1}, defaultLoad{library: java, partitions: 1, workers: shareWorkers}),
	defaultRow("21b", 1, goal{ratio: 1}, defaultLoad{library: java, partitions: 12, workers: shareWorkers}),
	defaultRow("21c", copies, goal{ratio: 1}, defaultLoad{library: java, partitions: 1, workers: shareWorkers}),
	defaultRow("21d", copies, goal{ratio: 1}, defaultLoad{library: java, partitions: 12, workers: shareWorkers}),
}

func defaultRow(id string, servers int, g goal, load defaultLoad) row {
	r := row{id: id, load: load.String(), servers: servers, goal: g, onDriver: &load}
	if load.steady {
		r.kind = byTail
	}
	return r
}

func (r row) withBareServer() row {
	r.hasBare = true
	return r
}

// idempotent is the peer of a row that compares Trunkline with itself, under the same load without transactions.
const idempotent = "idempotent"

func (r row) hasTransactions() bool { return r.onDriver != nil && r.onDriver.commits != commitRule{} }

func (r row) hasWorkers() bool { return r.onDriver != nil && r.onDriver.workers > 0 }

func (r row) withoutTransactions() row {
	load := *r.onDriver
	load.commits = commitRule{}
	r.onDriver = &load
	return r
}

func (r row) peer() string {
	switch {
	case r.isLive:
		return "nats-server"
	case r.onStreams != nil:
		return "JetStream"
	case r.hasTransactions() && r.onDriver.commits == timedCommits:
		return idempotent
	}
	return "Kafka"
}

// isIn reports whether a list such as "2,13,18a" selects the row. An empty list selects all.
func (r row) isIn(list string) bool {
	ids := strings.Split(list, ",")
	return list == "" || slices.Contains(ids, r.id) || slices.Contains(ids, strings.TrimRight(r.id, "abcdef"))
}

func selectRows(list string) []row {
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !r.isIn(list) })
}
