package combined

import (
	"fmt"
	"maps"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// kind is a kind of topic.
type kind struct {
	name     string
	settings string   // of TOPIC CREATE
	defaults []string // variables for topics.defaults, which must not affect the other topics of the scenario
	stream   object   // JetStream's configuration; nil: it is created by TOPIC CREATE
	subjects bool     // it records subjects
	bucket   bool
	wide     bool // it has several partitions from the start
	tiered   bool
	volatile bool // it has one replica, which loses its records when its broker ends
	limits   model.Limits
}

// tierSettings move each record to the bucket within seconds.
const tierSettings = "tier=on local.bytes=0 local.time=1s segment.time=1s"

var kinds = []*kind{
	{name: "plain", settings: "segment.bytes=64KiB"},
	{name: "compacted", settings: "cleanup=compact", limits: model.Limits{Compacted: true}},
	{name: "compacted with subjects", settings: "cleanup=compact", subjects: true, limits: model.Limits{Compacted: true}},
	{name: "compacted by default", defaults: []string{"TRUNKLINE_TOPICS_DEFAULTS_CLEANUP=compact"}, limits: model.Limits{Compacted: true}},
	{name: "partitioned", wide: true},
	{name: "partitioned and compacted", settings: "cleanup=compact", wide: true, limits: model.Limits{Compacted: true}},
	{name: "partitioned stream", stream: object{}, subjects: true, wide: true},
	{name: "size-limited", settings: "retention.bytes=128KiB", limits: model.Limits{Bytes: 128 << 10}},
	{name: "memory", settings: "storage=memory replicas=1 retention.bytes=16MiB", volatile: true, limits: model.Limits{Bytes: 8 << 20}},
	{name: "tiered", settings: tierSettings, tiered: true},
	{name: "tiered and size-limited", settings: tierSettings + " retention.bytes=128KiB", tiered: true, limits: model.Limits{Bytes: 128 << 10}},
	{name: "tiered stream", stream: object{}, subjects: true, tiered: true},
	{name: "stream", stream: object{}, subjects: true},
	{name: "stream with limits", stream: object{"max_msgs": 6}, subjects: true, limits: model.Limits{Messages: 6}},
	{name: "partitioned stream with limits", stream: object{"max_msgs": 8}, subjects: true, wide: true, limits: model.Limits{Messages: 4}},
	{name: "stream with schedules", stream: object{"allow_msg_schedules": true}, subjects: true},
	{name: "work queue", stream: object{"retention": "workqueue"}, subjects: true, limits: model.Limits{WorkQueue: true}},
	{
		name: "bucket", subjects: true, bucket: true, limits: model.Limits{PerSubject: 2},
		stream: object{"max_msgs_per_subject": 2, "discard": "new", "allow_rollup_hdrs": true, "allow_msg_ttl": true},
	},
}

func isStream(k *kind) bool     { return k.stream != nil }
func canBeExact(k *kind) bool   { return isStream(k) && !k.tiered }
func isNarrow(k *kind) bool     { return !k.wide }
func isBucket(k *kind) bool     { return k.bucket }
func isReplicated(k *kind) bool { return !k.volatile }
func hasCleaner(k *kind) bool   { return k.limits.Compacted || k.limits.PerSubject > 0 }
func hasAgeLimit(k *kind) bool  { return !k.limits.Compacted }
func hasRetention(k *kind) bool { return !k.limits.Compacted && !isStream(k) }

// allowsGroups is false for a work queue, from which any group would take records away.
func allowsGroups(k *kind) bool { return !k.limits.WorkQueue }

func allowsTransactions(k *kind) bool { return len(k.stream) == 0 }

// topic is a topic of a scenario.
type topic struct {
	partitions
	tiering
	kind       *kind
	name       string
	firstName  string // names what outlasts a replacement under another name
	sizeLimit  int    // its message.bytes; 0: the default
	prefix     string // of its keys and subjects
	parts      parts
	exported   map[string][]model.Record // read at NATS so far, by bridge
	backup     *snapshot                 // nil before the first backup
	repeatable *idempotentWrite          // nil if the server need not remember any write
	collector  collector
	held       holdings
	usedRows   map[string]bool // the rows that have taken effect on it

	mayTransact   bool
	mayHaveLimits bool // an update may have given the stream a max_age, so it refuses transactions
}

// parts are what a topic gets at its creation, because steps need them.
type parts int

const (
	withWorkers parts = 1 << iota
	withShareGroup
	withImport
	withExport
	withSecondExport
	withSource // a stream has the topic as its source

	withBridges = withImport | withExport | withSecondExport
)

func newTopic(k *kind, number int) *topic {
	t := &topic{partitions: newPartitions(k), kind: k, name: fmt.Sprint("t", number), prefix: fmt.Sprint("s", number, ".")}
	t.exported = map[string][]model.Record{}
	t.usedRows = map[string]bool{}
	t.mayBeTiered = k.tiered
	if k.bucket {
		t.prefix = "$KV." + t.name + "."
		t.name = "KV_" + t.name
	}
	t.firstName = t.name
	return t
}

func (t *topic) has(p parts) bool { return t.parts&p != 0 }

func (t *topic) streamConfig() object {
	config := object{"name": t.name, "subjects": []string{t.prefix + ">"}, "allow_atomic": true}
	if t.count > 1 {
		config["metadata"] = object{"trunkline.partitions": fmt.Sprint(t.count)}
	}
	if t.sizeLimit > 0 {
		config["max_msg_size"] = t.sizeLimit
	}
	maps.Copy(config, t.kind.stream)
	return config
}

// createTopic may be repeated.
func createTopic(c *call) error {
	t := c.topic
	if isStream(t.kind) {
		err := c.api("STREAM.CREATE."+t.name, t.streamConfig(), nil)
		if err != nil || !t.kind.tiered {
			return err
		}
		return c.command("TOPIC ALTER %s %s", t.name, tierSettings)
	}
	settings := fmt.Sprint("partitions=", t.count, " ", t.kind.settings)
	if t.sizeLimit > 0 {
		settings += fmt.Sprint(" message.bytes=", t.sizeLimit)
	}
	if !t.kind.limits.Compacted {
		settings += " cleanup=delete"
	}
	if t.kind.subjects {
		settings += " subjects=" + t.prefix + ">"
	}
	return ignore(c.command("TOPIC CREATE %s %s", t.name, settings), "TOPIC_EXISTS")
}
