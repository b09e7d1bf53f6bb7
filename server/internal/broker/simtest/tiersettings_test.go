package simtest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTierOffNeedsConfirmationAndBeginsAnotherHistory(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
		id := onlyID(t, b)
		askKafka(t, b, kafkaconn.AlterConfigs("t", "local.retention.ms=60000"), nil)
		askKafka(t, b, kafkaconn.AlterConfigs("t", "remote.storage.enable=false"), kerr.InvalidConfig)
		expect(t, b, "TOPIC INFO t", `"local.time":"1m"`, "TOPIC INFO t", `"segment.time":"1h"`, "TOPIC ALTER t tier=off", "accept_delete=true",
			"SEND t/0 c", "+OK", "TOPIC ALTER t tier=off accept_delete=true", "+OK", "OFFSETS t/0", `"log_start":2`,
			"TOPIC ALTER t local.time=1h", "tier=on", "TOPIC ALTER t partitions=3 accept_reorder=true"+eager, "+OK")
		<-time.After(2 * delay)
		wantObjects(t, bucket, id, false)
		expect(t, b, "TIER LIST", `"partitions":3,"offsets":1`)
		askKafka(t, b, kafkaconn.AlterConfigs("t", "remote.storage.enable=false", "remote.log.delete.on.disable=true"), nil)
		expect(t, b, "TIER LIST", `"topics":[]`)
	})
}

func TestTieringIsRefusedByNameAndItsDefaultGivesWay(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		_, b := start(t, membucket.New(), 1, "TRUNKLINE_TOPICS_DEFAULTS_TIER=on", "TRUNKLINE_TOPICS_DEFAULTS_LOCAL_TIME=2h")
		expect(t, b, "SEND t x", "+OK", "TOPIC INFO t", `"local.time":"2h"`, "TOPIC ALTER t cleanup=compact", "compacted",
			"TOPIC CREATE c cleanup=compact", "+OK", "TOPIC ALTER c tier=on", "compacted", "TOPIC ALTER c cleanup=delete tier=on", "was compacted",
			"TOPIC CREATE m storage=memory retention.bytes=1MiB", "+OK", "TOPIC ALTER m tier=on", "store memory",
			"GROUP CREATE g", "+OK", "TOPIC ALTER __groups tier=on", "BAD_SETTING")
		askKafka(t, b, kafkaconn.CreateTopic("k", 1, 1, "cleanup.policy=compact"), nil)
		askKafka(t, b, kafkaconn.AlterConfigs("k", "cleanup.policy=compact"), nil)
		askKafka(t, b, kafkaconn.CreateTopic("l", 1, 1, "local.retention.ms=-2", "local.retention.bytes=0"), nil)
		expect(t, b, "TOPIC INFO l", `"local.bytes":0,"local.time":"-1"`)
		for kind, config := range map[string]jetstream.StreamConfig{
			"key-value store": {Name: "KV_b", MaxMsgsPerSubject: 1},
			"work queue":      {Name: "Q", Retention: jetstream.WorkQueuePolicy},
			"with limits":     {Name: "L", MaxAge: time.Hour},
			"with schedules":  {Name: "D", AllowMsgSchedules: true},
		} {
			scenario.CreateStream(t, b, config)
			expect(t, b, "TOPIC ALTER "+config.Name+" tier=on", kind)
		}

		js, s := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
		expect(t, b, "TOPIC ALTER S tier=on retention.time=1d", "+OK")
		for _, subject := range []string{"s.a", "s.b", "s.a"} {
			scenario.Publish(t, js, subject, "x")
		}
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxAge: 24 * time.Hour}
		_, err := js.UpdateStream(t.Context(), config)
		scenario.Must(t, err)
		config.MaxMsgs = 1
		_, err = js.UpdateStream(t.Context(), config)
		if !strings.Contains(fmt.Sprint(err), "tiered") {
			t.Error(err)
		}
		for _, err := range []error{s.DeleteMsg(t.Context(), 2), s.Purge(t.Context(), jetstream.WithPurgeSubject("s.b"))} {
			if !strings.Contains(fmt.Sprint(err), "from a tiered stream") {
				t.Error(err)
			}
		}
		scenario.Must(t, s.Purge(t.Context(), jetstream.WithPurgeSequence(2)))
		expect(t, b, "TOPIC INFO S", `"local.time":"2h"`)
	})
}

func TestTierOnReportsTheCauseOfBucketErrors(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const create = "TOPIC CREATE t tier=on"
		bucket := membucket.New()
		_, b := start(t, bucket, 2)
		fail(bucket, objects.ErrDenied, nil)
		expect(t, b, create, "credentials")
		bucket.Intercept(func(_ context.Context, _ membucket.Call, apply func() error) error {
			_ = apply()
			return nil
		})
		expect(t, b, create, "conditional writes")
		fail(bucket, objects.ErrMissing, func(c membucket.Call) bool { return c.Broker == 2 })
		expect(t, b, create, "broker 2")
		fail(bucket, errAway, func(c membucket.Call) bool { return strings.HasSuffix(c.Key, "manifest") })
		expect(t, b, create, errAway.Error(), "TIER LIST", `"topics":[]`)
		bucket.Intercept(func(ctx context.Context, _ membucket.Call, _ func() error) error {
			<-ctx.Done()
			return ctx.Err()
		})
		began := time.Now()
		var creations sync.WaitGroup
		for range 3 {
			creations.Go(func() { scenario.Ask(t, b, create, "-ERR STORAGE_UNAVAILABLE") })
		}
		<-time.After(time.Second)
		expect(t, b, "TOPIC CREATE plain", "+OK")
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("changes have waited for %s", took)
		}
		creations.Wait()
		warm := time.Now().Add(10 * time.Second)
		bucket.Intercept(func(ctx context.Context, _ membucket.Call, apply func() error) error {
			select {
			case <-time.After(time.Until(warm)):
				return apply()
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		expect(t, b, create, "+OK")
	})
}

func TestRestoreUploadsAtOnceOrGoesWithoutABucket(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const topic = `{"name":"t","origin":"test","plan":{"kind":"murmur2"},"settings":{"tier":"on","local.bytes":"0","segment.time":"1s"},"logs":[{"end":1}]}`
		step := func(word, body string) string { return fmt.Sprintf("RESTORE %s 0 %d\r\n%s", word, len(body), body) }
		bucket := membucket.New()
		_, with := start(t, bucket, 1)
		without := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		expect(t, without, "TOPIC CREATE t tier=on", "tier.url", step("BEGIN", topic), "tier=off here")
		for _, b := range []*testcluster.Broker{with, without} {
			var progress backup.RestoreProgress
			scenario.Must(t, b.Query(step("BEGIN", topic), &progress))
			head, err := json.Marshal(backup.RestoreWrite{Place: backup.Place{Topic: "t", TopicID: progress.ID}})
			scenario.Must(t, err)
			expect(t, b, step("WRITE", string(head)+"\n"+string(testcluster.Batch("a"))), "+OK")
		}
		<-time.After(settleTime)
		expect(t, with, "TIER LIST", `"topics":[]`, step("END", topic), "served", "TIER LIST", `"offsets":1`)
		expect(t, without, step("END", topic), "served", "TOPIC ALTER t tier=on", "tier.url")
		wantValues(t, with, "t", 0, "a")
		wantValues(t, without, "t", 0, "a")
	})
}

func TestTieredStreamCannotDiscardNewMessages(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}}
		js, _ := scenario.CreateStream(t, b, config)
		expect(t, b, "TOPIC ALTER S tier=on retention.bytes=1MiB", "+OK")
		config.MaxBytes = 1 << 20
		config.Discard = jetstream.DiscardNew
		if _, err := js.UpdateStream(t.Context(), config); !strings.Contains(fmt.Sprint(err), "tiered") {
			t.Error(err)
		}
	})
}

func TestCollidingNameLeavesNothingInTheBucket(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		_, b := start(t, bucket, 1, "TRUNKLINE_TOPICS_DEFAULTS_TIER=on")
		expect(t, b, "TOPIC CREATE a.b", "+OK")
		before := bucket.Keys("")
		expect(t, b, "TOPIC CREATE a_b", "NAME_COLLISION", "SEND a_b x", "NAME_COLLISION")
		if now := bucket.Keys(""); len(now) != len(before) {
			t.Errorf("the bucket has %q", now)
		}
	})
}

func TestTieredTopicRefusesToDisableUploads(t *testing.T) {
	const disable, enable, tiered = "remote.log.copy.disable=true", "remote.log.copy.disable=false", "remote.storage.enable=true"
	sim.Run(t, func(t *testing.T) {
		_, b := start(t, membucket.New(), 1, "TRUNKLINE_TOPICS_DEFAULTS_TIER=on")
		askKafka(t, b, kafkaconn.CreateTopic("t", 1, 1, tiered, disable), kerr.InvalidConfig)
		askKafka(t, b, kafkaconn.CreateTopic("t", 1, 1, tiered, enable), nil)
		askKafka(t, b, kafkaconn.AlterConfigs("t", disable), kerr.InvalidConfig)

		askKafka(t, b, kafkaconn.CreateTopic("plain", 1, 1, disable), nil) // the default gives way
		b.Stop()
		b.Start()
		expect(t, b, "TOPIC ALTER plain retention.time=1d", "+OK", "TOPIC ALTER plain tier=on", disable)
		askKafka(t, b, kafkaconn.AlterConfigs("plain", tiered, enable), nil)
	})
}
