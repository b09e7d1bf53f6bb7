package simtest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

// beforeDownloads calls before ahead of each request for the present objects of t/0. Its error is that of the request.
func (c coldCluster) beforeDownloads(before func() error) {
	keys := c.objects()
	c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
		if slices.Contains(keys, call.Key) {
			if err := before(); err != nil {
				return err
			}
		}
		return apply()
	})
}

func (c coldCluster) failDownloads() {
	c.beforeDownloads(func() error { return errors.New("service unavailable") })
}

func TestColdTrimByCountKeepsThatManyRecords(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		w := newStepwise(t, c.Cluster, "one")
		for _, pair := range []string{"ab", "cd", "ef"} {
			w.send(pair[:1]).send(pair[1:]).end(true)
			w.send("aborted").end(false)
			c.evict()
		}
		c.failDownloads()
		c.move() // the new leader cannot read which offsets are hidden
		other := c.Others(c.leader())[0]
		wantFrom := func(position, want string) {
			if got := strings.Join(scenario.Read(t, other, "t/0@"+position, 99), " "); got != want {
				t.Errorf("from %s: %q, want %q", position, got, want)
			}
		}
		scenario.Ask(t, other, "TOPIC TRIM t/0@-5", "-ERR STORAGE_UNAVAILABLE")
		c.bucket.Intercept(nil)
		<-time.After(2 * time.Second)
		scenario.Ask(t, other, "TOPIC TRIM t/0@-5", "+OK")
		wantFrom("-9", "b c d e f")
		_, stream := streamAt(t, c.leader())
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeKeep(4)))
		wantFrom("earliest", "c d e f")
		wantFrom("-1", "f")
	})
}

func TestColdSubscriptionToLastRecordsSkipsNoneWhileItWaits(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		js, _ := streamAt(t, c.Brokers[0])
		scenario.Publish(t, js, "s.rare", "a", "b", "c")
		c.evict()
		c.move()
		c.failDownloads()
		l := c.leader().Line()
		l.Send("SUB s.*@-2 1\n")
		<-time.After(3 * time.Second)
		scenario.Publish(t, js, "s.rare", "d", "e", "f")
		c.bucket.Intercept(nil)
		var got string
		for !strings.HasSuffix(got, "f") {
			if line := l.Read(); len(line) == 1 {
				got += line
			}
		}
		if got != "bcdef" {
			t.Errorf("the subscriber gets %q", got)
		}
	})
}

func (c coldCluster) delayDownloads(d time.Duration) {
	c.beforeDownloads(func() error {
		<-time.After(d)
		return nil
	})
}

func TestColdConsumerDeliversNothingBeforeItsStartTime(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		js, stream := streamAt(t, c.Brokers[0])
		_, other := streamAt(t, c.Brokers[1])
		scenario.Publish(t, js, "s.early", "early")
		c.evict()
		config := jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: new(time.Now().Add(-time.Second))}
		scenario.Publish(t, js, "s.rare", "wanted")
		c.evict()
		wantRead(t, c.leader(), "s.early@earliest", "early") // it is in memory now
		c.delayDownloads(400 * time.Millisecond)
		created := make(chan error, 1)
		go func() {
			_, err := other.CreateOrUpdateConsumer(t.Context(), config)
			created <- err
		}()
		<-time.After(100 * time.Millisecond) // a second instance of the application starts
		if m := scenario.PullOne(t, scenario.CreateConsumer(t, stream, config)); string(m.Data()) != "wanted" {
			t.Errorf("the first message is %q", m.Data())
		}
		scenario.Must(t, <-created)
	})
}
