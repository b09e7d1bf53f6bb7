// Package simtest tests the topics of tiered storage through whole brokers.
package simtest

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	delay = 30 * time.Second
	// eager makes a topic upload and evict all its records within settleTime.
	eager      = " tier=on local.bytes=0 segment.time=1s"
	settleTime = 6 * time.Second
)

// start starts a cluster, or a lone server for 1.
func start(t *testing.T, bucket *membucket.Bucket, brokers int, env ...string) (*testcluster.Cluster, *testcluster.Broker) {
	env = append(env, "TRUNKLINE_TIER_DELETE_DELAY="+delay.String())
	c := sim.Start(t, testcluster.Options{Bucket: bucket, Brokers: brokers, Alone: brokers == 1, Kafka: true, Env: env})
	return c, c.Brokers[0]
}

// withHistory runs a test with a server whose topic t has the records a and b only in the bucket.
func withHistory(t *testing.T, test func(*testing.T, *membucket.Bucket, *testcluster.Cluster, *testcluster.Broker)) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		c, b := start(t, bucket, 1)
		expect(t, b, "TOPIC CREATE t partitions=2"+eager, "+OK")
		upload(t, b, "t/0", "a", "b")
		test(t, bucket, c, b)
	})
}

// expect takes pairs of a request and a part of its answer.
func expect(t *testing.T, b *testcluster.Broker, pairs ...string) {
	t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if got := scenario.Query(b, pair[0]); !strings.Contains(got, pair[1]) {
			t.Fatalf("%.200q: got %s, want %s", pair[0], got, pair[1])
		}
	}
}

func upload(t *testing.T, b *testcluster.Broker, address string, values ...string) {
	t.Helper()
	for _, value := range values {
		expect(t, b, "SEND "+address+" "+value, "+OK")
	}
	<-time.After(settleTime)
}

func wantValues(t *testing.T, b *testcluster.Broker, topic string, partition int, want string) {
	t.Helper()
	var got []string
	for _, r := range b.ReadAll(topic, partition) {
		got = append(got, r.Value)
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("%s/%d has %q, want %s", topic, partition, got, want)
	}
}

// onlyID returns the tier id of the only topic in the bucket.
func onlyID(t *testing.T, b *testcluster.Broker) string {
	t.Helper()
	var list answer.TieredTopics
	scenario.Must(t, b.Query("TIER LIST", &list))
	if len(list.Topics) != 1 {
		t.Fatalf("the bucket has %+v", list.Topics)
	}
	return list.Topics[0].ID
}

// wantObjects checks whether a history has more than manifests.
func wantObjects(t *testing.T, bucket *membucket.Bucket, id string, want bool) {
	t.Helper()
	keys := bucket.Keys(id)
	if slices.ContainsFunc(keys, func(key string) bool { return !strings.HasSuffix(key, "/manifest") }) != want || len(keys) == 0 {
		t.Fatalf("the bucket has %q", keys)
	}
}

var errAway = errors.New("the bucket is away")

// fail makes the matching calls fail, or all for nil.
func fail(bucket *membucket.Bucket, err error, matches func(membucket.Call) bool) {
	bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
		if matches == nil || matches(call) {
			return err
		}
		return apply()
	})
}

func clearMetadata(t *testing.T, c *testcluster.Cluster) {
	store := sim.Metadata(c)
	all, err := store.List(t.Context(), "/")
	scenario.Must(t, err)
	for _, e := range all.Entries {
		_, err := store.Commit(t.Context(), metadata.Txn{Deletes: []string{e.Key}})
		scenario.Must(t, err)
	}
}

// copyServer returns a stopped server with the files and the metadata of a lone one, which it restarts.
func copyServer(t *testing.T, from *testcluster.Cluster) *testcluster.Broker {
	original := from.Brokers[0]
	original.Stop()
	c, b := start(t, from.Options.Bucket, 1)
	b.Wipe()
	clearMetadata(t, c)
	all, err := sim.Metadata(from).List(t.Context(), "/")
	scenario.Must(t, err)
	for _, e := range all.Entries {
		_, err := sim.Metadata(c).Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: e.Key, Value: e.Value}}})
		scenario.Must(t, err)
	}
	for pattern := "*"; len(scenario.Glob(original, pattern)) > 0; pattern += "/*" {
		for _, path := range scenario.Glob(original, pattern) {
			if info, err := original.Files().Stat(path); err == nil && !info.Dir {
				content, err := vfs.ReadFile(original.Files(), path)
				scenario.Must(t, err)
				scenario.Must(t, vfs.MakeDirs(b.Files(), filepath.Dir(path)))
				scenario.Must(t, vfs.WriteFile(b.Files(), path, content, vfs.Synced))
			}
		}
	}
	original.Start()
	<-time.After(time.Second)
	return b
}

func dialKafka(t *testing.T, b *testcluster.Broker) *kafkaconn.Conn {
	conn, err := b.DialContext(t.Context(), "tcp", b.Kafka)
	scenario.Must(t, err)
	return kafkaconn.New(t, conn)
}

func askKafka(t *testing.T, b *testcluster.Broker, r kmsg.Request, want error) {
	t.Helper()
	if got := kerr.ErrorForCode(kafkaconn.Code(dialKafka(t, b).Ask(r))); !errors.Is(got, want) {
		t.Fatalf("%T: got %v, want %v", r, got, want)
	}
}
