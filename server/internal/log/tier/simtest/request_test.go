package simtest

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

// disturbFirst passes the first call of each kind for each key to a hook.
func disturbFirst(hook membucket.Hook) membucket.Hook {
	var seen sync.Map
	return func(ctx context.Context, call membucket.Call, apply func() error) error {
		if _, isRepeated := seen.LoadOrStore(call, true); isRepeated {
			return apply()
		}
		return hook(ctx, call, apply)
	}
}

func loseAnswer(_ context.Context, _ membucket.Call, apply func() error) error {
	_ = apply()
	return errAway
}

func oneWritePerSecond() membucket.Hook {
	var written sync.Map
	return func(_ context.Context, call membucket.Call, apply func() error) error {
		if at, ok := written.Load(call); ok && time.Since(at.(time.Time)) < time.Second {
			return errAway
		}
		err := apply()
		if err == nil && call.Op == membucket.Put {
			written.Store(call, time.Now())
		}
		return err
	}
}

func TestCommandsOutlastSingleFailedRequests(t *testing.T) {
	for name, hook := range map[string]membucket.Hook{
		"errors": disturbFirst(refuse), "lost answers": disturbFirst(loseAnswer), "rate limit": oneWritePerSecond(),
	} {
		t.Run(name, func(t *testing.T) {
			run(t, alone, "", func(t *testing.T, c *tiered) {
				b := c.Brokers[0]
				c.bucket.Intercept(hook)
				scenario.Ask(t, b, "TOPIC CREATE wide partitions=20 tier=on", "+OK")
				scenario.Ask(t, b, "TOPIC ALTER t "+evicting, "+OK")
				c.publish(b, 20)
				c.awaitEvicted(b)
				scenario.Must(t, c.read(b, 0))
				scenario.Ask(t, b, "TOPIC TRIM t/0@10", "+OK")
				scenario.Ask(t, b, "TIER LIST", "DATA")
			})
		})
	}
}

func TestReaderOutlastsAnUnansweredDownload(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		c.publish(c.Brokers[0], 10)
		c.awaitEvicted(c.Brokers...)
		c.bucket.Intercept(disturbFirst(hang))
		scenario.Must(t, c.read(c.Brokers[0], 0))
	})
}

func TestFailedCreationLeavesNoManifests(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		before := c.bucket.Keys("")
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if strings.HasSuffix(call.Key, "/7/manifest") {
				return errAway
			}
			return apply()
		})
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE wide partitions=20 tier=on", "-ERR STORAGE_UNAVAILABLE")
		pause(5 * time.Second)
		if now := c.bucket.Keys(""); !slices.Equal(now, before) {
			t.Errorf("the bucket has %q", now)
		}
	})
}

func TestArchivedObjectIsReportedAsDamage(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 10)
		c.awaitEvicted(b)
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if isObject(call.Key) {
				return objects.ErrArchived
			}
			return apply()
		})
		c.wantUnreadable(b, 0, "restore the object")
		pause(2 * time.Minute)
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "is archived")
		c.bucket.Intercept(nil)
		c.wantFrom(0)
	})
}

func TestExpectationWaitsForEachIndexSeparately(t *testing.T) {
	run(t, alone, "", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		js, _ := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
		scenario.Ask(t, b, "TOPIC ALTER S segment.bytes=64KiB "+evicting, "+OK")
		for i := range int64(50) {
			scenario.Publish(t, js, "s.old", valueAt(i))
		}
		pause(10 * time.Second)
		c.bucket.Intercept(func(_ context.Context, _ membucket.Call, apply func() error) error {
			pause(900 * time.Millisecond)
			return apply()
		})
		began := time.Now()
		_, err := js.Publish(t.Context(), "s.new", nil, jetstream.WithExpectLastSequencePerSubject(0))
		if err != nil || time.Since(began) <= 2*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestRetriedErrorsAreNoProblemForDoctor(t *testing.T) {
	run(t, alone, "", func(t *testing.T, c *tiered) {
		c.bucket.Intercept(disturbFirst(refuse))
		for range 90 {
			pause(time.Second)
			if got := scenario.Query(c.Brokers[0], "CLUSTER INFO"); strings.Contains(got, "tier_bucket") {
				t.Fatal(got)
			}
		}
	})
}
