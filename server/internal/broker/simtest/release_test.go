package simtest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestReleaseLosesNoAcknowledgedRecord(t *testing.T) {
	for name, brokers := range map[string]int{"alone": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				bucket := membucket.New()
				_, old := start(t, bucket, brokers)
				expect(t, old, "TOPIC CREATE t partitions=3 tier=on", "+OK", "SEND t/0 x", "+OK")
				want := "x"
				var publisher sync.WaitGroup
				publisher.Go(func() {
					for strings.HasPrefix(scenario.Query(old, "SEND t/0 x"), "+OK") {
						want += " x"
					}
				})
				<-time.After(50 * time.Millisecond)
				expect(t, old, "TIER RELEASE t", `"released":true`, "TIER RELEASE t", "attached", "TOPIC DELETE t", "+OK")
				publisher.Wait()
				<-time.After(3 * delay)
				_, next := start(t, bucket, 1)
				if got := scenario.Query(next, "TIER TAKEOVER t"); strings.Contains(got, "missing") || strings.Contains(got, "pauses") {
					t.Error(got)
				}
				wantValues(t, next, "t", 0, want)
				expect(t, next, "SEND t/1 y", "t/1@0")
			})
		})
	}
}

func TestInterruptedReleaseContinuesOrIsCancelled(t *testing.T) {
	for request, publish := range map[string]string{"TIER RELEASE t": "read-only", "TIER TAKEOVER t": "+OK t/1@0"} {
		t.Run(request, func(t *testing.T) {
			withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
				expect(t, b, "TOPIC ALTER t segment.time=1h", "+OK", "SEND t/0 c", "+OK")
				fail(bucket, errAway, func(call membucket.Call) bool { return strings.Contains(call.Key, "/0/0") })
				conn, err := b.Connect()
				scenario.Must(t, err)
				defer conn.Close()
				fmt.Fprint(conn, "TIER RELEASE t\n")
				<-time.After(settleTime)
				b.Kill()
				bucket.Intercept(nil)
				b.Start()
				expect(t, b, "SEND t/0 d", "read-only", "CLUSTER INFO", "tier_release", request, `"state"`, "SEND t/1 d", publish)
				wantValues(t, b, "t", 0, "a b c")
			})
		})
	}
}

func TestReleaseRefusesTopicsThatItCannotHandOver(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
		expect(t, b, "TOPIC CREATE plain", "+OK", "TIER RELEASE plain", "is not tiered", "TIER RELEASE none", "UNKNOWN_TOPIC",
			"TIER ATTACH t as=view", "attached", "TIER RELEASE view", "only attached")
		fail(bucket, errAway, nil)
		expect(t, b, "TIER RELEASE t", "STORAGE_UNAVAILABLE", "SEND t/0 c", "+OK")
	})
}

func TestTakeoverFencesARunningOwnerWhichReportsItsLastRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		old := sim.Start(t, testcluster.Options{Bucket: bucket, Brokers: 1, Alone: true}).Brokers[0]
		expect(t, old, "TOPIC CREATE t tier=on", "+OK", "SEND t a", "+OK")
		_, next := start(t, bucket, 1)
		expect(t, next, "TIER TAKEOVER t dry_run=true", "newest records may be missing", "TOPIC INFO t", "UNKNOWN_TOPIC")
		<-time.After(30 * time.Second)
		expect(t, old, "SEND t b", "+OK")
		expect(t, next, "TIER TAKEOVER t force=true", "keeps acknowledging")
		<-time.After(30 * time.Second)
		expect(t, old, "SEND t c", "another cluster owns", "CLUSTER INFO", "the 2 records from offset 0 on")
	})
}

func TestTakeoverPausesRetentionUntilItIsConfirmed(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, old *testcluster.Broker) {
		expect(t, old, "TOPIC ALTER t retention.time=1m", "+OK")
		old.Kill()
		<-time.After(2 * time.Minute)
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER TAKEOVER t force=true", "cluster confirm")
		b.Stop()
		b.Start()
		<-time.After(2 * time.Minute)
		wantValues(t, b, "t", 0, "a b")
		expect(t, b, "CLUSTER INFO", "unconfirmed_settings", "CLUSTER CONFIRM", `"was_paused":true`)
		<-time.After(2 * time.Minute)
		expect(t, b, "OFFSETS t/0@earliest", `"log_start":2`)
	})
}

func TestTopicThatIsTakenBackHasTheSettingsOfItsLastOwner(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		_, first := start(t, bucket, 1)
		_, second := start(t, bucket, 1)
		expect(t, first, "TOPIC CREATE t subjects=a tier=on", "+OK", "SEND a 1", "+OK", "TIER RELEASE t", "released")
		expect(t, second, "TIER TAKEOVER t", "owned", "TOPIC ALTER t subjects=a,b", "+OK", "SEND b 2", "+OK", "TIER RELEASE t", "released")
		expect(t, first, "TIER TAKEOVER t", "subjects=a,b instead of a", "SEND b 3", "t/0@2")
		wantValues(t, first, "t", 0, "1 2 3")
	})
}

// openTransaction writes the record open to t/0. The result commits it, at the server's present process.
func openTransaction(t *testing.T, b *testcluster.Broker) (commit func()) {
	x := &kafkaconn.Transaction{ID: "x"}
	x.Follow(dialKafka(t, b).Ask(x.Init(time.Minute)))
	askKafka(t, b, x.AddPartition("t", 0), nil)
	askKafka(t, b, x.AddPartition("t", 1), nil)
	askKafka(t, b, x.Produce("t", 0, "open"), nil)
	return func() { askKafka(t, b, x.End(true), nil) }
}

func TestReleaseWaitsForAnOpenTransaction(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, old *testcluster.Broker) {
		commit := openTransaction(t, old)
		var release sync.WaitGroup
		var answer string
		release.Go(func() { answer = scenario.Query(old, "TIER RELEASE t") })
		<-time.After(3 * time.Second)
		commit()
		release.Wait()
		if !strings.Contains(answer, `"released":true`) {
			t.Fatal(answer)
		}
		<-time.After(settleTime)
		askKafka(t, old, (&kafkaconn.Transaction{ID: "x"}).Init(time.Minute), nil) // the empty partition has needed no marker
		_, next := start(t, bucket, 1)
		expect(t, next, "TIER TAKEOVER t", "owned")
		wantValues(t, next, "t", 0, "a b open")
	})
}

func TestOldCopyLeavesItsOpenTransactionToTheBucket(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, c *testcluster.Cluster, original *testcluster.Broker) {
		commit := openTransaction(t, original)
		snapshot := copyServer(t, c)
		commit()
		upload(t, original, "t/0", "c")
		<-time.After(delay)
		original.Stop()
		snapshot.Start()
		<-time.After(2 * time.Minute)
		expect(t, snapshot, "TIER TAKEOVER t force=true", "owned")
		wantValues(t, snapshot, "t", 0, "a b open c")
	})
}

func TestDeletionDuringAReleaseKeepsAllRecords(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
		expect(t, b, "TOPIC ALTER t segment.time=1h", "+OK", "SEND t/0 c", "+OK")
		fail(bucket, errAway, func(call membucket.Call) bool { return strings.Contains(call.Key, "/0/0") })
		line := b.Line()
		line.Send("TIER RELEASE t\n")
		<-time.After(time.Minute)
		scenario.Expect(t, line, "-ERR STORAGE_UNAVAILABLE 'the release of t/0 is incomplete…")
		expect(t, b, "TOPIC DELETE t", "+OK", "CLUSTER INFO", "discarded_logs")
		bucket.Intercept(nil)
		<-time.After(3 * delay)
		expect(t, b, "TIER ATTACH t", "attached")
		wantValues(t, b, "t", 0, "a b")
	})
}

func TestClassicMemberJoinsAgainWhenItsTopicIsReplacedFromTheBucket(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
		expect(t, b, "TIER RELEASE t", "released")
		joined := dialKafka(t, b).Ask(&kmsg.JoinGroupRequest{
			Version: 2, Group: "g", SessionTimeoutMillis: 30_000, RebalanceTimeoutMillis: 30_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: classicgroup.EncodeSubscription([]string{"t"})}},
		}).(*kmsg.JoinGroupResponse)
		askKafka(t, b, &kmsg.SyncGroupRequest{Group: "g", Generation: joined.Generation, MemberID: joined.MemberID}, nil)
		expect(t, b, "TOPIC DELETE t", "+OK", "TIER TAKEOVER t", "owned")
		askKafka(t, b, &kmsg.HeartbeatRequest{Group: "g", Generation: joined.Generation, MemberID: joined.MemberID}, kerr.UnknownMemberID)
	})
}

func TestTakeoverPlacesKeysWithTheLastSettingsOfThePartitioner(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		_, old := start(t, bucket, 1)
		_, next := start(t, bucket, 1)
		expect(t, old, "TOPIC CREATE t partitions=3 tier=on partitioner=jump partitioner.only=1", "+OK", "SEND t#k a", "t/1@0")
		expect(t, next, "TIER ATTACH t", "attached")
		expect(t, old, "TOPIC ALTER t partitioner.only=2 accept_reorder=true", "+OK", "TIER RELEASE t", `"released":true`)
		expect(t, next, "TIER TAKEOVER t", "other settings for its partitioner", "SEND t#k b", "t/2@0")
	})
}
