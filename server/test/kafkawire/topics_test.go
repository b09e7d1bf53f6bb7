package kafkawire

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

const (
	ofTopic, ofBroker    = kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker
	opSet, opDelete      = kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete
	opAppend, opSubtract = kmsg.IncrementalAlterConfigOpAppend, kmsg.IncrementalAlterConfigOpSubtract
)

// edited returns r after a change.
func edited[R kmsg.Request](r R, change func(R)) R {
	change(r)
	return r
}

// validating returns a request that only validates.
func validating(r kmsg.Request) kmsg.Request {
	reflect.ValueOf(r).Elem().FieldByName("ValidateOnly").SetBool(true)
	return r
}

// assigned returns a request for a topic whose partitions have the numbers in ids and one broker.
func assigned(topic string, broker int32, ids ...int32) *kmsg.CreateTopicsRequest {
	r := kafkaconn.CreateTopic(topic, -1, -1)
	for _, id := range ids {
		r.Topics[0].ReplicaAssignment = append(r.Topics[0].ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: id, Replicas: []int32{broker}})
	}
	return r
}

// succeed sends a request whose response must have no error.
func succeed(t *testing.T, address string, r kmsg.Request) kmsg.Response {
	t.Helper()
	res := ask(t, address, r)
	if kafkaconn.Code(res) != 0 {
		t.Fatalf("%s: %v: %+v", kmsg.NameForKey(r.Key()), kerr.ErrorForCode(kafkaconn.Code(res)), res)
	}
	return res
}

// setConfigs returns the configurations that are set for a topic.
func setConfigs(t *testing.T, address, topic string) (all []string) {
	t.Helper()
	for _, k := range succeed(t, address, kafkaconn.DescribeConfigs(ofTopic, topic)).(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
		if k.Source == kmsg.ConfigSourceDynamicTopicConfig {
			all = append(all, k.Name+"="+*k.Value)
		}
	}
	return all
}

// Kafka 4.3.1 returns the same codes, except in the last group of rows.
func TestAdministrationReturnsTheCodesOfKafka(t *testing.T) {
	address := start(t).Kafka
	create, grow, change := kafkaconn.CreateTopic, kafkaconn.CreatePartitions, kafkaconn.ChangeConfigs
	byID := func(name *string, id byte) kmsg.Request {
		return &kmsg.DeleteTopicsRequest{Version: 6, TimeoutMillis: 30_000, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: name, TopicID: [16]byte{id}}}}
	}
	for _, row := range []struct {
		name    string
		request kmsg.Request
		want    *kerr.Error
	}{
		{"create", create("a.b", 2, 1), nil},
		{"create compacted", create("table", -1, -1, "cleanup.policy=compact", "retention.ms=5", "min.insync.replicas=2"), nil},
		{"exists", create("a.b", 1, 1), kerr.TopicAlreadyExists},
		{"exists, dry", validating(create("a.b", 1, 1)), kerr.TopicAlreadyExists},
		{"collides", create("a_b", 1, 1), kerr.InvalidTopicException},
		{"collides, dry", validating(create("a_b", 1, 1)), kerr.InvalidTopicException},
		{"dry", validating(create("dry", 1, 1)), nil},
		{"dry has not created", kafkaconn.DescribeConfigs(ofTopic, "dry"), kerr.UnknownTopicOrPartition},
		{"empty name", create("", 1, 1), kerr.InvalidTopicException},
		{"two dots", create("..", 1, 1), kerr.InvalidTopicException},
		{"long name", create(strings.Repeat("n", 250), 1, 1), kerr.InvalidTopicException},
		{"no partitions", create("x", 0, 1), kerr.InvalidPartitions},
		{"no replicas", create("x", 1, 0), kerr.InvalidReplicationFactor},
		{"too many replicas", create("x", 1, 2), kerr.InvalidReplicationFactor},
		{"created twice", edited(create("x", 1, 1), func(r *kmsg.CreateTopicsRequest) { r.Topics = append(r.Topics, r.Topics[0]) }), kerr.InvalidRequest},
		{"unknown key", create("x", 1, 1, "colour=red"), kerr.InvalidConfig},
		{"null value", create("x", 1, 1, "retention.ms"), kerr.InvalidConfig},
		{"no number", create("x", 1, 1, "retention.ms=1h"), kerr.InvalidConfig},
		{"too low", create("x", 1, 1, "retention.ms=-2"), kerr.InvalidConfig},
		{"no int", create("x", 1, 1, "segment.bytes=2147483648"), kerr.InvalidConfig},
		{"no ratio", create("x", 1, 1, "min.cleanable.dirty.ratio=2"), kerr.InvalidConfig},
		{"no policy", create("x", 1, 1, "cleanup.policy=keep"), kerr.InvalidConfig},
		{"lags contradict, dry", validating(create("x", 1, 1, "min.compaction.lag.ms=9000", "max.compaction.lag.ms=8000")), kerr.InvalidConfig},
		{"assigned", assigned("assigned", 1, 1, 0), nil},
		{"assigned to a stranger", assigned("x", 9, 0), kerr.InvalidReplicaAssignment},
		{"assigned with a gap", assigned("x", 1, 0, 2), kerr.InvalidReplicaAssignment},
		{"assigned and counted", edited(assigned("x", 1, 0), func(r *kmsg.CreateTopicsRequest) { r.Topics[0].NumPartitions = 1 }), kerr.InvalidRequest},

		{"grow, dry", validating(grow("a.b", 3)), nil},
		{"grow", grow("a.b", 3), nil},
		{"grow to the same", grow("a.b", 3), kerr.InvalidPartitions},
		{"shrink", grow("a.b", 1), kerr.InvalidPartitions},
		{"grow unknown", grow("x", 2), kerr.UnknownTopicOrPartition},
		{"grow with a short assignment", grow("a.b", 5, 1), kerr.InvalidReplicaAssignment},
		{"grow assigned", grow("a.b", 4, 1), nil},

		{"trim nothing", kafkaconn.DeleteRecords("a.b", 0, -1), nil},
		{"trim beyond the end", kafkaconn.DeleteRecords("a.b", 0, 1), kerr.OffsetOutOfRange},
		{"trim negative", kafkaconn.DeleteRecords("a.b", 0, -2), kerr.OffsetOutOfRange},
		{"trim unknown partition", kafkaconn.DeleteRecords("a.b", 9, 0), kerr.UnknownTopicOrPartition},
		{"trim compacted", kafkaconn.DeleteRecords("table", 0, -1), kerr.PolicyViolation},

		{"describe invalid name", kafkaconn.DescribeConfigs(ofTopic, "a b"), kerr.InvalidTopicException},
		{"describe another broker", kafkaconn.DescribeConfigs(ofBroker, "9"), kerr.InvalidRequest},
		{"describe all brokers", kafkaconn.DescribeConfigs(ofBroker, ""), nil},
		{"alter unknown topic", change("x", opSet, "retention.ms=1"), kerr.UnknownTopicOrPartition},
		{"replace in unknown topic", kafkaconn.AlterConfigs("x"), kerr.UnknownTopicOrPartition},
		{"alter unknown key", change("a.b", opSet, "colour=red"), kerr.InvalidConfig},
		{"delete unknown key", change("a.b", opDelete, "colour"), nil},
		{"alter twice", change("a.b", opSet, "retention.ms=1", "retention.ms=2"), kerr.InvalidRequest},
		{"alter to null", change("a.b", opSet, "retention.ms"), kerr.InvalidRequest},
		{"replace with null", kafkaconn.AlterConfigs("a.b", "retention.ms"), kerr.InvalidRequest},
		{"append to a number", change("a.b", opAppend, "retention.ms=1"), kerr.InvalidConfig},

		{"delete unknown", kafkaconn.DeleteTopics("x"), kerr.UnknownTopicOrPartition},
		{"delete twice", kafkaconn.DeleteTopics("a.b", "a.b"), kerr.InvalidRequest},
		{"delete unknown id", byID(nil, 1), kerr.UnknownTopicID},
		{"delete by both", byID(new("a.b"), 1), kerr.InvalidRequest},
		{"delete by neither", byID(nil, 0), kerr.InvalidRequest},
		{"delete", kafkaconn.DeleteTopics("assigned"), nil},

		{"own topic", create("__groups", 1, 1), kerr.InvalidTopicException},
		{"too many partitions", create("x", 2049, 1), kerr.InvalidPartitions},
		{"unclean elections", create("x", 1, 1, "unclean.leader.election.enable=true"), kerr.InvalidConfig},
		{"internal name of Kafka", create("__consumer_offsets", 1, 1), kerr.InvalidTopicException},
		{"above limits.payload", change("a.b", opSet, "max.message.bytes=2000000000"), nil},
		{"no policy left", change("a.b", opSubtract, "cleanup.policy=delete"), kerr.InvalidConfig},
		{"alter a broker", edited(change("1", opSet, "num.io.threads=3"), func(r *kmsg.IncrementalAlterConfigsRequest) {
			r.Resources[0].ResourceType = ofBroker
		}), kerr.InvalidRequest},
	} {
		if got := kerr.TypedErrorForCode(kafkaconn.Code(ask(t, address, row.request))); got != row.want {
			t.Errorf("%s: got %v, want %v", row.name, got, row.want)
		}
	}
}

func TestConfigsRoundTrip(t *testing.T) {
	s := start(t)
	given := []string{"cleanup.policy=compact", "max.message.bytes=1048588", "min.cleanable.dirty.ratio=0.01", "retention.ms=100", "segment.ms=604800000"}
	made := succeed(t, s.Kafka, kafkaconn.CreateTopic("t", -1, -1, given...)).(*kmsg.CreateTopicsResponse).Topics[0]
	if id := succeed(t, s.Kafka, kafkaconn.Metadata("t", false)).(*kmsg.MetadataResponse).Topics[0].TopicID; made.TopicID != id ||
		made.NumPartitions != 1 || made.ReplicationFactor != 1 || len(made.Configs) != 33 {
		t.Errorf("created %+v with the id %x", made, id)
	}
	expect := func(s *harness.Server, want ...string) {
		t.Helper()
		if got := setConfigs(t, s.Kafka, "t"); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	succeed(t, s.Kafka, validating(kafkaconn.AlterConfigs("t")))
	succeed(t, s.Kafka, validating(kafkaconn.ChangeConfigs("t", opDelete, "retention.ms")))
	expect(s, given...)

	backup, restored := t.TempDir(), start(t)
	trunkline(t, s, "backup", backup)
	trunkline(t, restored, "restore", backup)
	expect(restored, given...)
	trunkline(t, s, "topic", "copy", "t", "copy")
	if got := setConfigs(t, s.Kafka, "copy"); !slices.Equal(got, given) {
		t.Errorf("the copy has %q", got)
	}

	succeed(t, s.Kafka, kafkaconn.ChangeConfigs("t", opAppend, "cleanup.policy=delete"))
	do(t, s, "TOPIC ALTER t segment.time=1h sync=never")
	expect(s, "cleanup.policy=compact,delete", given[1], given[2], given[3], "segment.ms=3600000")
	succeed(t, s.Kafka, kafkaconn.AlterConfigs("t", "max.compaction.lag.ms=60000"))
	expect(s, "max.compaction.lag.ms=60000")
	info := strings.Join(strings.Fields(trunkline(t, s, "topic", "info", "t")), " ")
	for _, want := range []string{"sync never", "cleanup delete", "retention.time 7d", "compact.lag.max 1m"} {
		if !strings.Contains(info, want) {
			t.Errorf("%q is not in %s", want, info)
		}
	}
	succeed(t, s.Kafka, &kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: made.TopicID}}})
	if names := trunkline(t, s, "topic", "ls"); strings.Contains(names, "\nt ") {
		t.Errorf("after the deletion: %s", names)
	}
}

// Without max.compaction.lag.ms, the cleaner would wait for a minute before it compacts so few records.
func TestMaxCompactionLagStartsTheCleaner(t *testing.T) {
	s := start(t)
	succeed(t, s.Kafka, kafkaconn.CreateTopic("t", 1, 1, "cleanup.policy=compact", "max.compaction.lag.ms=1"))
	for _, value := range []string{"old", "new"} {
		do(t, s, "SEND t#k "+value)
	}
	harness.Eventually(t, "the old record is gone", func() bool { return !strings.Contains(trunkline(t, s, "get", "t"), "old") })
}

func trunkline(t *testing.T, s *harness.Server, args ...string) string {
	t.Helper()
	out, err := command(t, s, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("trunkline %q: %v\n%s", args, err, out)
	}
	return string(out)
}

func command(t *testing.T, s *harness.Server, args ...string) *exec.Cmd {
	return exec.CommandContext(patient(t), harness.Binary("trunkline"), append([]string{"--server", s.Client}, args...)...)
}

func TestDeleteRecordsAndLogDirs(t *testing.T) {
	s := start(t)
	succeed(t, s.Kafka, kafkaconn.CreateTopic("t", 2, 1))
	succeed(t, s.Kafka, kafkaconn.Produce("t", 1, kafkaconn.Batch("a", "b", "c")))
	r := &kmsg.DescribeLogDirsRequest{Version: 4}
	dir := succeed(t, s.Kafka, r).(*kmsg.DescribeLogDirsResponse).Dirs[0]
	if all := dir.Topics[0].Partitions; dir.Dir != filepath.Join(s.Data, "logs") ||
		dir.TotalBytes <= 0 || len(all) != 2 || all[0].Size != 0 || all[1].Size == 0 {
		t.Errorf("got %+v", dir)
	}
	succeed(t, s.Kafka, kafkaconn.AlterLogDir("t", 1, dir.Dir))
	r.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: "t", Partitions: []int32{1, 7}}}
	if all := succeed(t, s.Kafka, r).(*kmsg.DescribeLogDirsResponse).Dirs[0].Topics[0].Partitions; len(all) != 1 {
		t.Errorf("got %+v", all)
	}
	for _, step := range [][2]int64{{2, 2}, {1, 2}, {-1, 3}} {
		if got := succeed(t, s.Kafka,
			kafkaconn.DeleteRecords("t", 1, step[0])).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0].LowWatermark; got != step[1] {
			t.Errorf("after a deletion below %d, the log starts at %d", step[0], got)
		}
	}
}

func TestNamesOfKafkaWorkEverywhere(t *testing.T) {
	s := start(t)
	names := []string{"a..b", ".canary", "end.", "__x", strings.Repeat(".", 249)}
	for i, name := range names {
		if got := s.Dial().Ask("SEND " + name + " x"); !strings.HasPrefix(got, "-ERR BAD_NAME") {
			t.Errorf("SEND to the missing %s: %s", name, got)
		}
		if out, err := command(t, s, "pub", name, "x").CombinedOutput(); err == nil || !strings.Contains(string(out), "--live") {
			t.Errorf("pub to the missing %s: %v\n%s", name, err, out)
		}
		switch i % 3 {
		case 0:
			succeed(t, s.Kafka, kafkaconn.Metadata(name, true))
		case 1:
			succeed(t, s.Kafka, kafkaconn.CreateTopic(name, 1, 1))
		default:
			trunkline(t, s, "topic", "create", name)
		}
		must(t, newClient(t, s.Kafka).ProduceSync(patient(t), &kgo.Record{Topic: name, Value: []byte("one")}).FirstErr())
		trunkline(t, s, "pub", name, "two")
		for _, args := range [][]string{
			{"get", name}, {"sub", name + "@earliest", "--count", "2"},
			{"sub", name, "--group", fmt.Sprint("g", i), "--count", "2"},
		} {
			if out := trunkline(t, s, args...); !strings.Contains(out, "one") || !strings.Contains(out, "two") {
				t.Errorf("%q prints %q", args, out)
			}
		}
		for _, path := range []string{"/v1/topics/" + name + "/records", "/topics/" + name} {
			res, err := http.Get("http://" + s.HTTP + path)
			must(t, err)
			if must(t, res.Body.Close()); res.StatusCode != http.StatusOK {
				t.Errorf("%s: %s", path, res.Status)
			}
		}
	}
	trunkline(t, s, "topic", "copy", "a..b", "__copy")
	backup, restored := t.TempDir(), start(t)
	trunkline(t, s, "backup", backup)
	trunkline(t, restored, "restore", backup)
	poll(t, newClient(t, restored.Kafka, kgo.ConsumerGroup("all"), kgo.ConsumeTopics(append(names, "__copy")...)), 2*len(names)+2)
	if code := restored.Term(); code != 0 {
		t.Fatalf("the server has ended with %d", code)
	}
	restored.Restart()
	for _, name := range names {
		trunkline(t, restored, "get", name)
		do(t, restored, "TOPIC DELETE "+name)
	}
}

func TestSubscriptionToAnEmptyTokenFindsItsTopicAgain(t *testing.T) {
	s := start(t)
	do(t, s, "TOPIC CREATE a..b")
	l := s.Dial()
	if got := l.Ask("SUB a..b 1"); got != "+OK" {
		t.Fatal(got)
	}
	for _, command := range []string{"TOPIC DELETE a..b", "TOPIC CREATE a..b", "SEND a..b x"} {
		do(t, s, command)
	}
	for !strings.HasPrefix(l.Read(), "MSG a..b/0@0 ") { // after the report of the deletion
	}
}

func TestConfigsAndPartitionsChangeAtAnyBroker(t *testing.T) {
	cluster := startCluster(t)
	brokers := cluster.Brokers
	c := newClient(t, brokers[0].Kafka)
	res, err := kafkaconn.CreateTopic("__t", 1, -1, "min.insync.replicas=3").RequestWith(patient(t), c)
	if must(t, err); kafkaconn.Code(res) != 0 || res.Topics[0].ReplicationFactor != 3 {
		t.Fatalf("got %+v", res)
	}
	if code := kafkaconn.Code(ask(t, brokers[0].Kafka, assigned("x", 9, 0))); code != kerr.InvalidReplicaAssignment.Code {
		t.Errorf("an assignment to an unknown broker gets %d", code)
	}
	must(t, c.ProduceSync(patient(t), &kgo.Record{Topic: "__t"}, &kgo.Record{Topic: "__t"}, &kgo.Record{Topic: "__t"}).FirstErr())
	for i, b := range brokers {
		n := int32(i + 1)
		succeed(t, b.Kafka, kafkaconn.CreatePartitions("__t", n+1))
		succeed(t, b.Kafka, kafkaconn.ChangeConfigs("__t", opSet, fmt.Sprint("segment.jitter.ms=", n)))
		if got, want := setConfigs(t, brokers[0].Kafka, "__t"), []string{"min.insync.replicas=3",
			fmt.Sprint("segment.jitter.ms=", n)}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := succeed(t, b.Kafka,
			kafkaconn.DeleteRecords("__t", 0, int64(n))).(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0]; got.LowWatermark != int64(n) {
			t.Errorf("broker %d has trimmed to %d", n, got.LowWatermark)
		}
		of := succeed(t, b.Kafka, kafkaconn.DescribeConfigs(ofBroker, fmt.Sprint(n), "default.replication.factor")).(*kmsg.DescribeConfigsResponse).Resources[0]
		if len(of.Configs) != 1 || *of.Configs[0].Value != "3" {
			t.Errorf("broker %d has %+v", n, of)
		}
		if dir := succeed(t, b.Kafka, &kmsg.DescribeLogDirsRequest{Version: 4}).(*kmsg.DescribeLogDirsResponse).Dirs[0]; len(dir.Topics[0].Partitions) != i+
			2 || dir.Topics[0].Partitions[0].Size == 0 && i < 2 {
			t.Errorf("broker %d has %+v", n, dir)
		}
	}
}
