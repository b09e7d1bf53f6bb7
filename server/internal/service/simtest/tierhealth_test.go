package simtest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// awaitOnlyFinding waits until doctor has one finding about the brokers, with this text. For "", it must have none.
func awaitOnlyFinding(t *testing.T, b *testcluster.Broker, want string) {
	t.Helper()
	testcluster.Await(t, "doctor reports: "+want, func() error {
		<-time.After(time.Second)
		var info answer.Cluster
		scenario.Must(t, b.Query("CLUSTER INFO", &info))
		info.Problems = slices.DeleteFunc(info.Problems, func(p answer.Problem) bool { return !strings.HasPrefix(p.Kind, "tier_") })
		found := doctor.ExamineProblems(&info)
		if len(found) != min(1, len(want)) || !strings.Contains(fmt.Sprint(found), want) {
			return fmt.Errorf("%+v", found)
		}
		return nil
	})
}

func awaitTierInfo(t *testing.T, b *testcluster.Broker, what string, ok func(*answer.Tier) bool) {
	t.Helper()
	testcluster.Await(t, what, func() error {
		var info answer.Topic
		err := b.Query("TOPIC INFO t", &info)
		for _, p := range info.Partitions {
			if p.Tier == nil || !ok(p.Tier) {
				return fmt.Errorf("partition %d: %+v", p.Partition, p.Tier)
			}
		}
		return err
	})
}

func wantTierMetrics(t *testing.T, b *testcluster.Broker, present bool, lines ...string) {
	t.Helper()
	page := scenario.Metrics(t, b)
	for _, line := range lines {
		series, _, _ := strings.Cut(line, " ")
		if !strings.Contains(page, "\ntrunkline_"+series) || strings.Contains(page, "\ntrunkline_"+line+"\n") != present {
			t.Errorf("%s: want %v", line, present)
		}
	}
}

func closeTieredSegments(t *testing.T, b *testcluster.Broker, partitions int) {
	t.Helper()
	for i := range 4 * partitions {
		scenario.Ask(t, b, testcluster.Produce(fmt.Sprint("t/", i%partitions), testcluster.Batch(strings.Repeat("x", 40<<10))), "+OK")
	}
}

func isEvictedAndDrained(s *answer.Tier) bool {
	return s.LocalStart > 0 && s.UploadedEnd == s.LocalStart && s.Objects > 0 && s.RemoteBytes > 0 && s.BacklogBytes == 0 && s.Error == ""
}

func TestTierHealthReportsAFailingBucketOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := membucket.New()
		bucket.Intercept(func(context.Context, membucket.Call, func() error) error { return objects.ErrDenied })
		c := sim.Start(t, testcluster.Options{Bucket: bucket})
		b := c.Brokers[0]
		awaitOnlyFinding(t, b, objects.ErrDenied.Error())
		bucket.Intercept(nil)
		awaitOnlyFinding(t, b, "")
		if keys := bucket.Keys(""); len(keys) > 0 {
			t.Errorf("the check has written %v", keys)
		}

		c.CreateTopic("t", "partitions=3 tier=on local.bytes=0 segment.bytes=64KiB")
		for cause, fail := range map[string]membucket.Hook{
			"does not answer": func(ctx context.Context, _ membucket.Call, _ func() error) error {
				<-ctx.Done()
				return ctx.Err()
			},
			"no room for": func(_ context.Context, call membucket.Call, apply func() error) error {
				if call.Op == membucket.Put {
					return fmt.Errorf("no room for %s", call.Key)
				}
				return apply()
			},
		} {
			bucket.Intercept(fail)
			closeTieredSegments(t, b, 3)
			awaitTierInfo(t, b, "a backlog", func(s *answer.Tier) bool { return s.BacklogBytes > 0 && s.BacklogSeconds > 0 && s.Error != "" })
			awaitOnlyFinding(t, b, cause)
			began := time.Now()
			wantTierMetrics(t, b, true, "tier_up 0", `tier_failing_partitions{topic="t"} 1`, `problems{kind="tier_bucket"} 1`)
			for _, path := range []string{"/readyz", "/healthz"} {
				response, err := b.HTTPClient().Get("http://" + b.HTTP + path)
				scenario.Must(t, err)
				_ = response.Body.Close()
				if response.StatusCode != http.StatusOK || time.Since(began) > time.Second {
					t.Errorf("%s: %s after %v", path, response.Status, time.Since(began))
				}
			}
			bucket.Intercept(nil)
			for _, b := range c.Brokers {
				awaitTierInfo(t, b, "the backlog is uploaded", isEvictedAndDrained)
			}
			awaitOnlyFinding(t, b, "")
		}
		wantTierMetrics(t, b, false, "tier_up 0", `tier_errors_total{kind="put"} 0`, `tier_transferred_bytes_total{kind="put"} 0`,
			`tier_transferred_bytes_total{kind="get"} 0`, `tier_remote_bytes{topic="t"} 0`)

		c.Cut(b.ID, testcluster.ZooKeeper)
		awaitOnlyFinding(t, b, "maintenance of object storage")
	})
}

func TestTierHealthReportsChangesOfTheBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := membucket.New()
		c := sim.Start(t, testcluster.Options{Alone: true, Bucket: bucket, Env: []string{"TRUNKLINE_TIER_DELETE_DELAY=1m"}})
		b := c.Brokers[0]
		c.CreateTopic("t", "partitions=1 tier=on local.bytes=0 segment.bytes=64KiB")
		closeTieredSegments(t, b, 1)
		var local int64
		awaitTierInfo(t, b, "records are evicted", func(s *answer.Tier) bool {
			local = s.LocalBytes
			return isEvictedAndDrained(s)
		})
		wantTierMetrics(t, b, true, fmt.Sprint("stored_bytes ", local), fmt.Sprint(`topic_stored_bytes{topic="t"} `, local), `tier_errors_total{kind="put"} 0`)

		keys := bucket.Keys("")
		first := keys[slices.IndexFunc(keys, func(key string) bool { return strings.Contains(key, "/0/") })]
		bucket.Remove(first)
		scenario.Ask(t, b, "GET t/0@0", "-ERR")
		awaitOnlyFinding(t, b, first)
		scenario.Ask(t, b, "TOPIC TRIM t/0@2", "+OK")
		awaitOnlyFinding(t, b, "")

		bucket.Write(bucket.Keys("clusters/")[0], []byte(`{"token":"of a copy"}`))
		awaitOnlyFinding(t, b, "lost its ownership")
		bucket.Remove(bucket.Keys("clusters/")[0])
		awaitOnlyFinding(t, b, "lacks the token")

		b.Stop()
		c.Options.Bucket = nil
		b.Setenv("TRUNKLINE_TIER_URL=", "TRUNKLINE_TIER_ENDPOINT=", "TRUNKLINE_TIER_ACCESS_KEY=", "TRUNKLINE_TIER_SECRET_KEY=")
		b.Start()
		awaitOnlyFinding(t, b, "topic t is tiered, but this broker has no tier.url")
	})
}

func TestPreferredLeaderWithoutTierURLGetsOnlyUntieredTopicsBack(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Bucket: membucket.New()})
		c.CreateTopic("tiered", "partitions=3 replicas=3 tier=on")
		c.CreateTopic("plain", "partitions=3 replicas=3")
		b := c.Brokers[2]
		b.Stop()
		b.Setenv("TRUNKLINE_TIER_URL=", "TRUNKLINE_TIER_ACCESS_KEY=", "TRUNKLINE_TIER_SECRET_KEY=")
		b.Start()
		c.WaitReplicated()
		<-time.After(time.Minute)
		for topic, want := range map[string]bool{"tiered": false, "plain": true} {
			all := c.WaitInSync(topic)
			if leads := slices.ContainsFunc(all, func(p testcluster.Partition) bool { return p.Leader == b.ID }); leads != want {
				t.Errorf("topic %s has the partitions %+v", topic, all)
			}
		}
	})
}

func TestTierDamageEndsWithAnyReadOfTheRestoredObject(t *testing.T) {
	const first, last, search = "t/0@0", "t/0@60000", "s.rare@earliest"
	for name, row := range map[string]struct {
		isMissing    bool // otherwise the first block is damaged
		fails, works string
	}{
		"missing, then another block": {true, first, last},
		"missing, then a search":      {true, first, search},
		"missing in a search":         {true, search, last},
		"damaged, then another block": {false, first, last},
		"damaged, then a search":      {false, first, search},
	} {
		t.Run(name, func(t *testing.T) {
			runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
				b := c.leader()
				fillSubject(t, b, 60) // two blocks
				js, _ := streamAt(t, b)
				scenario.Publish(t, js, "s.rare", "a")
				c.evict()
				c.crash()
				key := c.objects()[0]
				content, _ := c.bucket.Read(key)
				c.bucket.Remove(key)
				if !row.isMissing {
					c.bucket.Write(key, append([]byte{1}, content[1:]...))
				}
				scenario.Ask(t, b, "GET "+row.fails+" 1", "-ERR STORAGE_UNAVAILABLE 'offsets 0 to 60000")
				<-time.After(2 * time.Second)
				if !row.isMissing {
					wantRead(t, b, row.works, "a")
				}
				<-time.After(10 * time.Second)
				awaitOnlyFinding(t, b, key)
				c.bucket.Write(key, content)
				wantRead(t, b, row.works, "a")
				awaitOnlyFinding(t, b, "")
			})
		})
	}
}
