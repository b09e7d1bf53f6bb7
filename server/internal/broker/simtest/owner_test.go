package simtest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestCopiedDirectoryNeitherDeletesObjectsNorFencesTheOwner(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, c *testcluster.Cluster, owner *testcluster.Broker) {
		drill := copyServer(t, c)
		drill.Start()
		wantValues(t, drill, "t", 0, "a b")
		expect(t, drill, "TIER LIST", "frozen", "TOPIC TRIM t/0@2", "nothing was deleted, because this cluster has lost its ownership",
			"TOPIC CREATE own tier=on", "+OK", "TOPIC DELETE t", "+OK")
		<-time.After(2 * delay)
		upload(t, owner, "t/0", "c")
		expect(t, drill, "TIER ATTACH t", `"offsets":3`)
		wantValues(t, drill, "t", 0, "a b c")
	})
}

func TestRestoredDirectoryContinuesAfterTakeover(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, c *testcluster.Cluster, owner *testcluster.Broker) {
		expect(t, owner, "TOPIC ALTER t retention.time=1h", "+OK", "SEND t/0 c", "+OK")
		restored := copyServer(t, c)
		expect(t, owner, "TOPIC ALTER t retention.time=30d partitioner=jump accept_reorder=true", "+OK")
		upload(t, owner, "t/0", "d")
		owner.Kill()
		restored.Start()
		expect(t, restored, "SEND t/0 x", "takeover", "TIER ATTACH t", "TOPIC_EXISTS", "TIER TAKEOVER t force=true", "owned", "TOPIC INFO t", `"30d"`)
		upload(t, restored, "t/0", "e")
		wantValues(t, restored, "t", 0, "a b c d e")
		expect(t, restored, "TIER LIST", `"offsets":5`, "TOPIC INFO t", "jump")
	})
}

func TestTakeoverDiscardsOtherRecordsOnlyOnRequest(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, c *testcluster.Cluster, owner *testcluster.Broker) {
		restored := copyServer(t, c)
		restored.Start()
		upload(t, restored, "t/0", "other")
		upload(t, owner, "t/0", "c", "d")
		expect(t, restored, "TIER TAKEOVER t force=true", "--discard-local")
		wantValues(t, restored, "t", 0, "a b other")
		expect(t, owner, "TIER LIST", "owned")
		expect(t, owner, "TOPIC ALTER t retention.time=1m", "+OK") // the higher limit of the copy stays
		expect(t, restored, "TIER TAKEOVER t discard_local=true force=true", "owned", "SEND t/0 e", "+OK")
		<-time.After(2 * delay)
		wantValues(t, restored, "t", 0, "a b c d e")
	})
}

func TestUnchangedTokenStopsDeletionsAndLateWritesDoNoHarm(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		var late atomic.Pointer[func() error]
		bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Op != membucket.Put || !strings.HasPrefix(call.Key, "clusters/") {
				return apply()
			}
			late.CompareAndSwap(nil, &apply)
			return errAway
		})
		<-time.After(delay)
		upload(t, owner, "t/0", "c")
		expect(t, owner, "TIER LIST", `"offsets":3`, "TOPIC TRIM t/0@1", "has not changed")
		scenario.Must(t, (*late.Load())())
		bucket.Intercept(nil)
		<-time.After(settleTime)
		expect(t, owner, "TOPIC TRIM t/0@1", "+OK")
	})
}

func TestOwnerAndDeletionsSurviveTheLossOfTheMetadata(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		c, b := start(t, bucket, 3)
		c.CreateTopic("gone", "partitions=1"+eager)
		gone := onlyID(t, b)
		c.CreateTopic("t", "partitions=1"+eager)
		upload(t, b, "t", "a")
		expect(t, b, "TOPIC DELETE gone", "+OK")
		changed := make(chan struct{})
		bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			err := apply()
			if call.Op == membucket.Put && strings.HasPrefix(call.Key, "clusters/") {
				bucket.Intercept(nil)
				close(changed)
			}
			return err
		})
		<-changed
		testcluster.PowerLoss(c.Brokers...)
		clearMetadata(t, c)
		c.SetFlags("--recover-metadata")
		c.StartAll()
		c.WaitInSync("t")
		upload(t, b, "t", "b")
		expect(t, b, "TIER LIST", `"offsets":2`)

		setUnconfirmed := metadata.Txn{Puts: []metadata.Put{{Key: catalog.UnconfirmedKey, Value: []byte("{}")}}}
		_, err := sim.Metadata(c).Commit(t.Context(), setUnconfirmed)
		scenario.Must(t, err)
		<-time.After(2 * delay)
		wantObjects(t, bucket, gone, true)
		expect(t, b, "CLUSTER CONFIRM", "")
		<-time.After(settleTime)
		wantObjects(t, bucket, gone, false)
	})
}

func TestUploadsContinueWithoutTheMetadata(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, c *testcluster.Cluster, owner *testcluster.Broker) {
		c.Stores[0].Kill()
		<-time.After(delay)
		upload(t, owner, "t/0", "c")
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER LIST", `"offsets":3`)
	})
}

func TestDeletionWaitsForTheBucketAndLeavesOnlyMarkers(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, c *testcluster.Cluster, owner *testcluster.Broker) {
		id := onlyID(t, owner)
		unknown := strings.Repeat("0", 32)
		bucket.Write(unknown+"/0/object", nil)
		fail(bucket, errAway, nil)
		expect(t, owner, "TOPIC DELETE t", "+OK")
		owner.Kill()
		owner.Start()
		<-time.After(2 * delay)
		bucket.Intercept(nil)
		expect(t, owner, "TIER ATTACH "+id, "UNKNOWN_TOPIC", "TOPIC CREATE t"+eager, "+OK")
		upload(t, owner, "t/0", "new")
		<-time.After(delay - settleTime - time.Second)
		wantObjects(t, bucket, id+"/0/", true)
		bucket.Write(id+"/1/late", nil)
		<-time.After(delay)
		wantObjects(t, bucket, id, false)
		wantObjects(t, bucket, unknown, true)
		wantValues(t, owner, "t", 0, "new")
		if all, err := catalog.TierDeletions(t.Context(), sim.Metadata(c)); len(all) > 0 || err != nil {
			t.Error(all, err)
		}
	})
}

func TestDelayedControllerMarksNothingWithoutTheDecision(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, c *testcluster.Cluster, owner *testcluster.Broker) {
		id := onlyID(t, owner)
		resume := make(chan struct{})
		bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if call.Op == membucket.List && call.Key == id+"/" {
				<-resume
			}
			return apply()
		})
		expect(t, owner, "TOPIC DELETE t", "+OK")
		<-time.After(settleTime)
		all, err := catalog.TierDeletions(t.Context(), sim.Metadata(c))
		scenario.Must(t, err)
		// A later controller does this if another cluster owns the topic. A takeover can then bring it back.
		scenario.Must(t, all[0].Forget(t.Context(), sim.Metadata(c)))
		expect(t, owner, "TIER TAKEOVER t force=true", "owned")
		close(resume)
		upload(t, owner, "t/0", "c")
		expect(t, owner, "TIER LIST", `"offsets":3`)
	})
}

func TestDeletionReplacesDamagedManifests(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		id := onlyID(t, owner)
		bucket.Write(id+"/0/manifest", []byte("damaged"))
		bucket.Write(id+"/1/manifest", nil)
		expect(t, owner, "TOPIC DELETE t", "+OK")
		<-time.After(2 * delay)
		wantObjects(t, bucket, id, false)
	})
}

func TestFormerOwnerDeletesNothingWhenTheManifestsAreLost(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, former *testcluster.Broker) {
		id := onlyID(t, former)
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER TAKEOVER t force=true", "owned")
		b.Stop()
		bucket.Remove(id + "/0/manifest")
		bucket.Remove(id + "/1/manifest")
		expect(t, former, "TOPIC DELETE t", "+OK")
		<-time.After(2 * delay)
		wantObjects(t, bucket, id+"/0/", true)
	})
}

func TestTrimOfAFrozenTopicIsRefusedAtEachBroker(t *testing.T) {
	for _, brokers := range []int{1, 3} {
		sim.Run(t, func(t *testing.T) {
			bucket := membucket.New()
			c, b := start(t, bucket, brokers)
			c.CreateTopic("t", "partitions=1"+eager)
			upload(t, b, "t/0", "a", "b")
			bucket.Write(bucket.Keys("clusters/")[0], []byte(`{"token":"of a copy"}`))
			<-time.After(delay)
			for _, b := range c.Brokers {
				expect(t, b, "TOPIC TRIM t/0@1", "STORAGE_UNAVAILABLE", "TOPIC TRIM t/0@1", "tier takeover")
				wantValues(t, b, "t", 0, "a b")
			}
		})
	}
}
