// Package simtest tests the uploads, evictions and deletions of tiered partitions through whole brokers.
package simtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	deleteDelay = 30 * time.Second
	evicting    = "tier=on local.bytes=0"
	valueBytes  = 10_000
)

var alone = testcluster.Options{Brokers: 1, Alone: true}

// tiered is a cluster with a bucket and the topic t, which has one partition.
type tiered struct {
	*testcluster.Cluster
	t      *testing.T
	bucket *membucket.Bucket
	end    int64 // of the published records
}

func run(t *testing.T, o testcluster.Options, settings string, test func(t *testing.T, c *tiered)) {
	sim.Run(t, func(t *testing.T) {
		o.Bucket = membucket.New()
		o.Env = append(o.Env, "TRUNKLINE_TIER_DELETE_DELAY="+deleteDelay.String())
		c := &tiered{Cluster: sim.Start(t, o), t: t, bucket: o.Bucket}
		c.CreateTopic("t", "partitions=1 segment.bytes=64KiB "+settings)
		test(t, c)
	})
}

func pause(d time.Duration) { <-time.After(d) }

func valueAt(offset int64) string { return fmt.Sprintf("%0*d", valueBytes, offset) }

func (c *tiered) leader() *testcluster.Broker { return c.Broker(c.WaitInSync("t")[0].Leader) }

func (c *tiered) publish(b *testcluster.Broker, n int) {
	c.t.Helper()
	for range n {
		if a := b.Ask("SEND t " + valueAt(c.end)); a.Outcome != testcluster.Acked || a.Offset != c.end {
			c.t.Fatalf("record %d: %.300s", c.end, a.Line)
		}
		c.end++
	}
}

// read compares the records from an offset on with the published ones.
func (c *tiered) read(b *testcluster.Broker, from int64) error {
	conn, err := b.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	for from < c.end {
		records, err := conn.Get("t", 0, from)
		for _, r := range records {
			if r.Offset != from || r.Value != valueAt(from) {
				c.t.Fatalf("broker %d returns %s at offset %d, want %d", b.ID, strings.TrimLeft(r.Value, "0"), r.Offset, from)
			}
			from++
		}
		if err != nil || len(records) == 0 {
			return fmt.Errorf("offset %d at broker %d: %v", from, b.ID, err)
		}
	}
	return nil
}

// wantFrom checks the start and the records of the log at all brokers.
func (c *tiered) wantFrom(start int64) {
	c.t.Helper()
	for _, b := range c.Brokers {
		testcluster.Await(c.t, "all records are read", func() error { return c.read(b, start) })
		scenario.AwaitAnswer(c.t, b, "OFFSETS t", fmt.Sprintf(`"log_start":%d,`, start))
	}
}

func (c *tiered) wantUnreadable(b *testcluster.Broker, from int64, cause string) {
	c.t.Helper()
	got := fmt.Sprint(c.read(b, from))
	if !strings.Contains(got, "STORAGE_UNAVAILABLE") || !strings.Contains(got, cause) {
		c.t.Errorf("the read returns %s, want %q", got, cause)
	}
}

func (c *tiered) awaitEvicted(brokers ...*testcluster.Broker) {
	c.t.Helper()
	for _, b := range brokers {
		testcluster.Await(c.t, "only the active segment is local", func() error {
			if all := scenario.SegmentsOf(b, "t"); len(all) != 1 {
				return fmt.Errorf("broker %d has %v", b.ID, all)
			}
			return nil
		})
	}
}

func isObject(key string) bool   { return strings.Contains(key, "/0/0") }
func isManifest(key string) bool { return strings.HasSuffix(key, "/0/manifest") }

func (c *tiered) objects() []string {
	return slices.DeleteFunc(c.bucket.Keys(""), func(key string) bool { return !isObject(key) })
}

func (c *tiered) manifestKey() string {
	keys := c.bucket.Keys("")
	return keys[slices.IndexFunc(keys, isManifest)]
}

func (c *tiered) manifest() manifest.Manifest {
	content, _ := c.bucket.Read(c.manifestKey())
	m, err := manifest.Decode(content)
	scenario.Must(c.t, err)
	return m
}

func (c *tiered) wantNoGarbage() {
	c.t.Helper()
	if m := c.manifest(); len(c.objects()) != len(m.Objects) || len(m.Expired) > 0 {
		c.t.Errorf("the bucket has %d objects; the manifest lists %d, and %d expired ones", len(c.objects()), len(m.Objects), len(m.Expired))
	}
}

var errAway = errors.New("the bucket is away")

func refuse(context.Context, membucket.Call, func() error) error { return errAway }

func hang(ctx context.Context, _ membucket.Call, _ func() error) error {
	<-ctx.Done()
	return ctx.Err()
}
