package simtest

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// wantSettings compares settings of a topic with key=value pairs.
func wantSettings(t *testing.T, b *testcluster.Broker, topic, pairs string) {
	t.Helper()
	info := strings.ReplaceAll(scenario.Query(b, "TOPIC INFO "+topic), `"`, "")
	for pair := range strings.FieldsSeq(pairs) {
		if !strings.Contains(info, strings.Replace(pair, "=", ":", 1)) {
			t.Errorf("%s lacks %s: %s", topic, pair, info)
		}
	}
}

func TestTopicDefaultsApplyToEveryProtocol(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true, Config: "topics: {defaults: {retention.time: -1, replicas: 2, min.insync: 2, partitioner: crc32}}"})
		b := c.Brokers[0]
		k := kafkaAt(t, c, b)
		scenario.Ask(t, b, "TOPIC CREATE text", "+OK")
		k.Ask(kafkaconn.Metadata("automatic", true))
		k.Ask(kafkaconn.CreateTopic("kafka", -1, -1))
		for _, topic := range []string{"text", "automatic", "kafka"} {
			wantSettings(t, b, topic, "retention.time=-1 replicas=2 min.insync=2 partitioner=crc32")
		}
		k.Ask(kafkaconn.CreateTopic("own", 1, 1, "retention.ms=604800000"))
		wantSettings(t, b, "own", "retention.time=7d replicas=1 min.insync=1")
		k.Ask(kafkaconn.AlterConfigs("own"))
		wantSettings(t, b, "own", "retention.time=-1")
	})
}

func TestExplicitSettingsOverrideTopicDefaults(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true, Config: "topics: {defaults: {cleanup: compact, compact.lag: 1h, replicas: 2}}"})
		b := c.Brokers[0]
		for i, row := range []struct{ given, want string }{
			{"", "cleanup=compact,compact.lag retention.time=-1"},
			{"retention.time=1h", "cleanup=compact,delete retention.time=1h"},
			{"cleanup=delete", "cleanup=delete retention.time=7d"},
			{"compact.lag.max=1m", "compact.lag=0"},
			{"subjects=r.>", "cleanup=delete replicas=2"},
			{"subjects=s.> cleanup=compact", "cleanup=compact,compact.lag"},
			{"min.insync=3", "replicas=3"},
			{"storage=memory retention.bytes=1MiB replicas=1", "cleanup=delete replicas=1"},
		} {
			topic := fmt.Sprint("t", i)
			scenario.Ask(t, b, "TOPIC CREATE "+topic+" "+row.given, "+OK")
			wantSettings(t, b, topic, row.want)
		}
		kafkaAt(t, c, b).Ask(kafkaconn.CreateTopic("kafka", -1, -1, "retention.ms=1000"))
		wantSettings(t, b, "kafka", "retention.time=-1")
	})
}

func TestDefaultStoreIsOnlyForTopicsThatFitIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, Config: "topics: {defaults: {storage: memory, retention.bytes: 1MiB}}"}).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE plain", "+OK")
		wantSettings(t, b, "plain", "storage=memory")
		scenario.Ask(t, b, "TOPIC CREATE synced sync=batch", "+OK")
		wantSettings(t, b, "synced", "storage=filelog")
		scenario.Ask(t, b, "TOPIC CREATE unsynced sync=never", "+OK")
		wantSettings(t, b, "unsynced", "storage=memory")
		scenario.Ask(t, b, "TOPIC CREATE table cleanup=compact", "+OK")
		wantSettings(t, b, "table", "storage=filelog retention.bytes=-1")
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxBytes: 1 << 20})
		wantSettings(t, b, "S", "storage=filelog")
	})
}

func TestTooManyDefaultReplicasRefuseTopicsButNotStreams(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Brokers: 2, Config: "topics: {defaults: {replicas: 3, cleanup: compact}}"}).Brokers[0]
		scenario.AwaitAnswer(t, b, "TOPIC CREATE t", "topics.defaults.replicas is 3")
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "new topics are refused: topics.defaults.replicas is 3")
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		wantSettings(t, b, "S", "replicas=2")
	})
}

// lossyDefaults would delete or refuse most records.
const lossyDefaults = `topics: {defaults: {cleanup: "compact,delete", retention.time: 1h, retention.bytes: 1MiB}}`

func TestReloadedDefaultsApplyOnlyToLaterTopics(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE before", "+OK")
		sim.Reload(c, lossyDefaults)
		synctest.Wait()
		scenario.Ask(t, b, "SEND during#key x", "+OK")
		b.Stop()
		b.Start()
		sim.Reload(c, "")
		synctest.Wait()
		scenario.Ask(t, b, "TOPIC CREATE after", "+OK")
		wantSettings(t, b, "before", "retention.time=7d retention.bytes=-1")
		wantSettings(t, b, "during", "retention.time=1h cleanup=compact,delete")
		wantSettings(t, b, "after", "retention.time=7d retention.bytes=-1")
	})
}

func TestTopicDefaultsApplyOverHTTP(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Config: "auth: {open_http: true}\n" + lossyDefaults})
		b := c.Brokers[0]
		client := &http.Client{Transport: &http.Transport{DialContext: c.DialContext, DisableKeepAlives: true}}
		body := func(r *http.Response, err error) string {
			scenario.Must(t, err)
			defer r.Body.Close()
			text, err := io.ReadAll(r.Body)
			scenario.Must(t, err)
			return string(text)
		}
		root := "http://" + b.HTTP
		body(client.Post(root+"/v1/topics", "application/json", strings.NewReader(`{"name":"api"}`)))
		wantSettings(t, b, "api", "retention.time=1h cleanup=compact,delete")
		body(client.PostForm(root+"/new-topic", url.Values{"name": {"form"}, "set.retention.time": {"7d"}, "set.cleanup": {""}}))
		wantSettings(t, b, "form", "retention.time=7d cleanup=compact,delete")
		body(client.PostForm(root+"/new-topic", url.Values{"name": {"pinned"}, "set.partitioner": {"jump"}, "set.partitioner.NAME": {"only=0"}}))
		wantSettings(t, b, "pinned", "partitioner.only=0")
		scenario.Request(t, b.Line(), "TOPIC CREATE plain cleanup=delete", "+OK plain")
		for cleanup, warns := range map[string]bool{"compact,delete": true, "": true, "delete": false} {
			page := body(client.Get(root + "/topics/plain/alter?was.cleanup=delete&set.cleanup=" + cleanup))
			if strings.Contains(page, "Compaction deletes") != warns {
				t.Errorf("cleanup=%s: the console's warning is shown: %v", cleanup, !warns)
			}
		}
	})
}

func TestDefaultsDeleteNeitherDeadLettersNorAdoptedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, Config: lossyDefaults}).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE jobs cleanup=delete", "+OK")
		scenario.Ask(t, b, "GROUP CREATE jobs:workers share=records ack=explicit dead_letter=dead", "+OK")
		scenario.Ask(t, b, "SEND jobs x", "+OK")
		scenario.Acknowledge(t, b, scenario.NextJob(t, scenario.SubscribeJobs(t, b), 0, 1), "+TERM")
		scenario.AwaitAnswer(t, b, "TOPIC INFO dead", "retention.time")
		wantSettings(t, b, "dead", "retention.time=7d retention.bytes=-1")
		scenario.Ask(t, b, "SEND dead without a key", "+OK")

		dir := filepath.Join(b.Data, "adopt", "old-0")
		scenario.Must(t, vfs.MakeDirs(b.Files(), dir))
		scenario.Must(t, vfs.WriteFile(b.Files(), filepath.Join(dir, "00000000000000000000.log"), nil, vfs.Synced))
		scenario.Ask(t, b, "TOPIC CREATE old adopt=true", "+OK")
		wantSettings(t, b, "old", "retention.time=-1 retention.bytes=-1")
		scenario.Ask(t, b, "SEND old without a key", "+OK")
	})
}

func TestRestoredTopicsGetNoDefaults(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, Config: lossyDefaults}).Brokers[0]
		const topic = `{"name":"t","origin":"test","plan":{"kind":"murmur2"},"logs":[{}]}`
		for _, step := range []string{"BEGIN", "END"} {
			scenario.Query(b, fmt.Sprintf("RESTORE %s 0 %d\r\n%s", step, len(topic), topic))
		}
		wantSettings(t, b, "t", "retention.time=7d retention.bytes=-1")
		scenario.Ask(t, b, "SEND t without a key", "+OK")
	})
}

func TestTopicsGainReplicasUnlessTheirNumberWasChosen(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1})
		b := c.Brokers[0]
		for _, request := range []string{
			"SEND automatic x", "TOPIC CREATE chosen replicas=1", "TOPIC CREATE altered", "TOPIC ALTER altered replicas=1",
			"TOPIC CREATE widened", "TOPIC ALTER widened replicas=1 partitions=2 accept_reorder=true",
		} {
			scenario.Ask(t, b, request, "+OK")
		}
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		c.Add()
		c.Add()
		for _, topic := range []string{"automatic", "S"} {
			scenario.AwaitInSync(t, b, topic, 3)
			wantSettings(t, b, topic, "replicas=3 min.insync=2")
		}
		for _, topic := range []string{"chosen", "altered", "widened"} {
			wantSettings(t, b, topic, "replicas=1")
		}
	})
}

func TestDefaultMinInSyncFollowsTheReplicas(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{}).Brokers[0]
		for _, row := range [][2]string{{"CREATE t replicas=2", "2"}, {"ALTER t replicas=1", "1"}, {"ALTER t replicas=2", "2"}} {
			scenario.Ask(t, b, "TOPIC "+row[0], "+OK")
			wantSettings(t, b, "t", "min.insync="+row[1])
		}
	})
}

func TestSchedulesAreRefusedUnderADefaultRetentionThatHasChanged(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Config: "topics: {defaults: {retention.time: 1d}}"})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE S subjects=s.>", "+OK")
		b.Stop()
		c.SetConfig("")
		b.Start()
		js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
		scenario.Must(t, err)
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxAge: 24 * time.Hour, AllowMsgSchedules: true}
		if _, err := js.UpdateStream(t.Context(), config); err == nil || !strings.Contains(err.Error(), "default retention of 1d") {
			t.Errorf("got %v", err)
		}
		config.MaxAge = 0
		_, err = js.UpdateStream(t.Context(), config)
		scenario.Must(t, err)
	})
}
