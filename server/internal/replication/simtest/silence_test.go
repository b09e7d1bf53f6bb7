package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

// The longest pauses of clients that the manual promises.
const (
	silentPauseMax  = 3 * time.Second
	stalledPauseMax = 7 * time.Second
)

// startWithDefaults starts a cluster with the timeouts of production, and lets its partitions come to rest. Broker i+1
// gets the silence timeout at index i, if there is one.
func startWithDefaults(t *testing.T, silenceTimeouts ...string) *trouble.Cluster {
	c := startTrouble(t, testcluster.Options{
		Session: 6 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second, Kafka: true,
		Prepare: func(b *testcluster.Broker) {
			if b.ID <= len(silenceTimeouts) {
				b.Setenv("TRUNKLINE_CLUSTER_SILENCE_TIMEOUT=" + silenceTimeouts[b.ID-1])
			}
		},
	})
	<-time.After(5 * time.Second)
	return c
}

// probes are the clients whose pauses a test measures. Each probe returns when it has handled a value.
type probes map[string]func(ctx context.Context, value string) error

// newProbes connects Go clients to the victim and to a survivor. Each client has a group at every coordinator.
func newProbes(c *trouble.Cluster, victim *testcluster.Broker) probes {
	t, survivor := c.T, c.Others(victim)[0]
	all := probes{"forwarded publish": func(ctx context.Context, _ string) error {
		for c.Send(survivor, "all").Outcome != testcluster.Acked && ctx.Err() == nil {
			<-time.After(10 * time.Millisecond)
		}
		return ctx.Err()
	}}
	for _, b := range []*testcluster.Broker{victim, survivor} {
		client, err := trunkline.Dial(t.Context(), b.Address, trunkline.WithDialer(c.DialContext))
		scenario.Must(t, err)
		t.Cleanup(func() { _ = client.Close() })
		producer, err := client.NewProducer()
		scenario.Must(t, err)
		all[fmt.Sprint("producer at ", b.ID)] = func(ctx context.Context, value string) error {
			_, err := producer.ProduceSync(ctx, "t", &trunkline.Message{Value: []byte(value)})
			return err
		}
		for i := range c.Brokers {
			name := fmt.Sprintf("g%d-%d", b.ID, i)
			member, err := client.NewGroupConsumer(t.Context(), name, []string{"t"}, trunkline.WithManualCommit())
			scenario.Must(t, err)
			coordinator := scenario.Coordinator(t, c.Brokers, name)
			all[fmt.Sprintf("member at %d with coordinator %d", b.ID, coordinator.ID)] = func(ctx context.Context, value string) error {
				return commitValue(ctx, member, value)
			}
		}
	}
	if want := 3 + 2*len(c.Brokers); len(all) != want {
		t.Fatalf("the groups are not spread: %v", all)
	}
	return all
}

func commitValue(ctx context.Context, member *trunkline.GroupConsumer, value string) error {
	for ctx.Err() == nil {
		records, _ := member.Poll(ctx, 100) // after a failure, the records come again
		i := slices.IndexFunc(records, func(r trunkline.Record) bool { return string(r.Value) == value })
		if i >= 0 && member.Commit(ctx, &records[i]) == nil {
			return nil
		}
	}
	return ctx.Err()
}

func (all probes) expectWithin(t *testing.T, limit time.Duration, value string) {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	begin := time.Now()
	var running sync.WaitGroup
	for name, probe := range all {
		running.Go(func() {
			err := probe(ctx, value)
			if took := time.Since(begin); err != nil || took > limit {
				t.Errorf("%s took %v: %v", name, took, err)
			}
		})
	}
	running.Wait()
	t.Logf("%s: %v", value, time.Since(begin))
}

func TestClientsContinueSoonWithoutASilentBroker(t *testing.T) {
	for _, test := range []struct {
		name  string
		limit time.Duration
		fault func(c *trouble.Cluster, victim *testcluster.Broker) (end func())
	}{
		{"frozen", silentPauseMax, func(_ *trouble.Cluster, b *testcluster.Broker) func() { b.Pause(); return b.Resume }},
		{"unreachable", silentPauseMax, func(c *trouble.Cluster, b *testcluster.Broker) func() {
			c.Isolate(b)
			c.Cut(b.ID, testcluster.Clients)
			return c.Heal
		}},
		{"frozen while the store elects", silentPauseMax, func(c *trouble.Cluster, b *testcluster.Broker) func() {
			b.Pause()
			c.Cut(testcluster.ZooKeeper, 1, 2, 3)
			time.AfterFunc(2*time.Second, func() { c.DropCut(); c.Heal() })
			return b.Resume
		}},
		{"cut from its peers", stalledPauseMax, func(c *trouble.Cluster, b *testcluster.Broker) func() { c.CutFromPeers(b); return c.Heal }},
		// The other brokers notice this fault only when the victim has closed its connections, one timeout later.
		{"receives nothing", stalledPauseMax + silentPauseMax, func(c *trouble.Cluster, b *testcluster.Broker) func() {
			for _, other := range c.Others(b) {
				c.CutOneWay(other.ID, b.ID)
			}
			return c.Heal
		}},
		{"disk hangs", stalledPauseMax, func(_ *trouble.Cluster, b *testcluster.Broker) func() { return b.FreezeDisk() }},
	} {
		for _, role := range []string{"leader and controller", "follower"} {
			runCase(t, test.name+"/"+role, func(t *testing.T) {
				c := startWithDefaults(t)
				victim := c.Leader
				if role == "follower" {
					victim = c.Follower
				}
				all := newProbes(c, victim)
				c.WaitReplicated()
				all.expectWithin(t, harness.Patience, "before")
				<-time.After(time.Second + rand.N(time.Second)) // the fault may meet any phase of the heartbeats and polls
				end := test.fault(c, victim)
				all.expectWithin(t, test.limit, "after")
				if now := scenario.Placements(t, c.Third, "t")[0]; victim != c.Leader && now.Leader != c.Leader.ID {
					t.Errorf("the fault of a follower has led to %+v", now)
				}
				end()
				c.Verify()
			})
		}
	}
}

func TestKafkaMetadataNamesTheSuccessorDespiteAnUnknownCommit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		for _, b := range c.Others(c.Leader) {
			c.CutAnswersAfter(b.ID, testcluster.ZooKeeper, `"early"`)
		}
		c.Leader.Pause()
		defer c.Leader.Resume()
		deadline := time.After(silentPauseMax)
		<-time.After(2400 * time.Millisecond)
		if !c.IsCut(testcluster.ZooKeeper, c.Follower.ID) && !c.IsCut(testcluster.ZooKeeper, c.Third.ID) {
			t.Fatal("no answer to an election was held back")
		}
		c.DropCut()
		c.Heal()
		<-deadline
		for _, b := range c.Others(c.Leader) {
			nc, err := c.DialContext(t.Context(), "tcp", b.Kafka)
			scenario.Must(t, err)
			got := kafkaconn.New(t, nc).Ask(kafkaconn.Metadata("t", false)).(*kmsg.MetadataResponse)
			if leader := int(got.Topics[0].Partitions[0].Leader); leader < 0 || leader == c.Leader.ID {
				t.Errorf("broker %d names the leader %d", b.ID, leader)
			}
		}
	})
}

func TestShortPausesAndSlowLinksCauseNoAlarm(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t, "off", "1500ms", "auto")
		before := c.WaitInSync("t")[0]
		for _, paused := range [][]*testcluster.Broker{{c.Leader}, {c.Follower}, c.Brokers} {
			for range 5 {
				for _, b := range paused {
					b.Pause()
				}
				<-time.After(time.Second)
				for _, b := range paused {
					b.Resume()
				}
				<-time.After(60 * time.Millisecond)
			}
		}
		c.SetLatency(100 * time.Millisecond)
		c.Padding = strings.Repeat(".", 900<<10) // takes 3 seconds on each link
		c.Publish(c.Third)
		for _, b := range c.Brokers {
			if strings.Contains(b.Log(), "has sent nothing") {
				t.Errorf("broker %d has raised an alarm", b.ID)
			}
		}
		if now := c.WaitInSync("t")[0]; now.Epoch != before.Epoch {
			t.Errorf("the partition was %+v, and is %+v", before, now)
		}
	})
}

func TestSilenceTimeoutOffWaitsForTheSession(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t, "off", "off", "off")
		before := c.WaitInSync("t")[0]
		c.Leader.Pause()
		<-time.After(silentPauseMax)
		c.Leader.Resume()
		if now := c.WaitInSync("t")[0]; now.Epoch != before.Epoch {
			t.Errorf("the partition was %+v, and is %+v", before, now)
		}
	})
}

func TestCutBetweenTwoBrokersCausesNoSeriesOfElections(t *testing.T) {
	for name, cut := range map[string]func(c *trouble.Cluster){
		"one way":       func(c *trouble.Cluster) { c.CutOneWay(1, 2) },
		"the other way": func(c *trouble.Cluster) { c.CutOneWay(2, 1) },
		"both ways":     func(c *trouble.Cluster) { c.Cut(1, 2) },
	} {
		runCase(t, name, func(t *testing.T) {
			c := startWithDefaults(t)
			c.CreateTopic("three", "partitions=6 replicas=3")
			c.CreateTopic("two", "partitions=6 replicas=2 min.insync=2")
			c.CreateTopic("lax", "partitions=6 replicas=2 min.insync=1")
			view := func() (all []testcluster.Partition) {
				for _, topic := range []string{"t", "three", "two", "lax"} {
					all = append(all, scenario.Placements(t, c.Broker(3), topic)...)
				}
				return all
			}
			before := view()
			cut(c)
			for range 8 { // twice the time after which a preferred leader returns
				c.Publish(c.Broker(3))
				<-time.After(9 * time.Second)
			}
			for i, now := range view() {
				if now.Epoch > before[i].Epoch+1 {
					t.Errorf("a partition was %+v, and is %+v", before[i], now)
				}
			}
			c.Verify()
		})
	}
}

func TestFalseAlarmLosesNoRecord(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		conn := c.Dial(c.Leader)
		c.Isolate(c.Leader)
		conn.Send(testcluster.Produce("t/0", testcluster.Batch("before the election")))
		c.AwaitFailover()
		conn.Send(testcluster.Produce("t/0", testcluster.Batch("after the election")))
		c.Heal()
		c.Answers["before the election"] = conn.ReadAnswer()
		c.Answers["after the election"] = conn.ReadAnswer()
		c.Verify()
		c.CheckRegistered(c.Leader)
	})
}
