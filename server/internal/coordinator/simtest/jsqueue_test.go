package simtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestNextCoordinatorKeepsTheOpenJobOfALimitedQueue(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		js, err := scenario.NewJetStream(scenario.DialNATS(t, brokers[0]))
		scenario.Must(t, err)
		made, err := js.CreateStream(t.Context(),
			jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy, MaxMsgs: 2})
		scenario.Must(t, err)
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
		scenario.Must(t, err)
		_, err = js.Publish(t.Context(), "w.b", nil)
		scenario.Must(t, err)
		for range 5 {
			scenario.Pass(t, js, c, "w.a")
		}
		old := scenario.Coordinator(t, brokers, "W:c")
		old.Stop()
		js, err = scenario.NewJetStream(scenario.DialNATS(t, brokers[(slices.Index(brokers, old)+1)%len(brokers)]))
		scenario.Must(t, err)
		harness.Eventually(t, "another broker runs the consumer", func() bool {
			_, err := js.Consumer(t.Context(), "W", "c")
			return err == nil
		})
		made, err = js.Stream(t.Context(), "W")
		scenario.Must(t, err)
		if state := made.CachedInfo().State; state.FirstSeq != 1 {
			t.Errorf("the open job was deleted: %+v", state)
		}
	})
}

func TestNextCoordinatorKeepsPausesAndRemovedJobs(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		cluster := sim.Start(t, scenario.Options(3))
		brokers := cluster.Brokers
		js, err := scenario.NewJetStream(scenario.DialNATS(t, brokers[0]))
		scenario.Must(t, err)
		made, err := js.CreateStream(t.Context(),
			jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy, Replicas: 3})
		scenario.Must(t, err)
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
		scenario.Must(t, err)
		_, err = js.Publish(t.Context(), "w.b", nil)
		scenario.Must(t, err)
		scenario.Pass(t, js, c, "w.a")
		scenario.Must(t, made.DeleteConsumer(t.Context(), "c"))
		_, err = made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "all", PauseUntil: new(time.Now().Add(time.Hour))})
		scenario.Must(t, err)
		old := scenario.Coordinator(t, brokers, "W:all")
		old.Kill()
		js, err = scenario.NewJetStream(scenario.DialNATS(t, brokers[(slices.Index(brokers, old)+1)%len(brokers)]))
		scenario.Must(t, err)
		harness.Eventually(t, "another broker runs the consumer", func() bool {
			c, err = js.Consumer(t.Context(), "W", "all")
			return err == nil && c.CachedInfo().NumPending > 0
		})
		if info := c.CachedInfo(); !info.Paused || info.NumPending != 1 {
			t.Errorf("got %+v", info)
		}
		_, err = js.ResumeConsumer(t.Context(), "W", "all")
		scenario.Must(t, err)
		if m, err := c.Next(jetstream.FetchMaxWait(harness.Patience)); err != nil || m.Subject() != "w.b" {
			t.Errorf("got %v, %v", m, err)
		}
	})
}

func TestNewConsumerWithAFilterGetsOnlyOpenJobs(t *testing.T) {
	for retention, pending := range map[jetstream.RetentionPolicy]uint64{jetstream.WorkQueuePolicy: 1, jetstream.InterestPolicy: 0} {
		sim.Run(t, func(t *testing.T) {
			js, err := scenario.NewJetStream(scenario.DialNATS(t, sim.Start(t, scenario.Options(3)).Brokers[0]))
			scenario.Must(t, err)
			made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: retention})
			scenario.Must(t, err)
			create := func(name, filter string) jetstream.Consumer {
				c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: name, FilterSubject: filter})
				scenario.Must(t, err)
				return c
			}
			create("slow", "w.b")
			first := create("first", "w.a")
			_, err = js.Publish(t.Context(), "w.b", nil)
			scenario.Must(t, err)
			scenario.Pass(t, js, first, "w.a")
			_, err = js.Publish(t.Context(), "w.a", nil)
			scenario.Must(t, err)
			scenario.Must(t, made.DeleteConsumer(t.Context(), "first"))
			if got := create("second", "*.a").CachedInfo().NumPending; got != pending {
				t.Errorf("%s: %d pending, want %d", retention, got, pending)
			}
		})
	}
}

func TestLateNakAfterACrashDoesNotReopenADeletedMessage(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		js, err := scenario.NewJetStream(scenario.DialNATS(t, brokers[0]))
		scenario.Must(t, err)
		made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Replicas: 3})
		scenario.Must(t, err)
		for range 3 {
			_, err = js.Publish(t.Context(), "w.a", nil)
			scenario.Must(t, err)
		}
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c"})
		scenario.Must(t, err)
		var second jetstream.Msg
		for range 2 {
			second, err = c.Next(jetstream.FetchMaxWait(harness.Patience))
			scenario.Must(t, err)
		}
		old := scenario.Coordinator(t, brokers, "W:c")
		old.Kill()
		nc := scenario.DialNATS(t, brokers[(slices.Index(brokers, old)+1)%len(brokers)])
		js, err = scenario.NewJetStream(nc)
		scenario.Must(t, err)
		harness.Eventually(t, "the other brokers delete the second message", func() bool {
			made, err = js.Stream(t.Context(), "W")
			return err == nil && made.DeleteMsg(t.Context(), 2) == nil
		})
		harness.Eventually(t, "another broker runs the consumer", func() bool {
			c, err = js.Consumer(t.Context(), "W", "c")
			return err == nil
		})
		_, err = nc.Request(second.Reply(), []byte(`-NAK {"delay":3600000000000}`), harness.Patience)
		scenario.Must(t, err)
		for range 2 {
			m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
			scenario.Must(t, err)
			scenario.Must(t, m.DoubleAck(t.Context()))
		}
		info, err := c.Info(t.Context())
		scenario.Must(t, err)
		if info.NumAckPending != 0 || info.NumPending != 0 {
			t.Errorf("%d messages are unacknowledged and %d pending, want none", info.NumAckPending, info.NumPending)
		}
	})
}

// Requests of JetStream about a queue remove its finished jobs themselves, so the test reads the start of the partition.
func TestEachQueueOfAClusterDropsItsFinishedJobWithoutARequest(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		cluster := sim.Start(t, scenario.Options(3))
		for i, config := range []jetstream.ConsumerConfig{{Durable: "c"}, {Durable: "c"}, {Durable: "c"}, {Name: "volatile", MemoryStorage: true}} {
			name := fmt.Sprint("W", i)
			at := cluster.Brokers[i%len(cluster.Brokers)]
			js, made := scenario.CreateStream(t, at, jetstream.StreamConfig{Name: name, Subjects: []string{name + ".*"}, Retention: jetstream.WorkQueuePolicy})
			config.InactiveThreshold = time.Hour
			c, err := made.CreateConsumer(t.Context(), config)
			scenario.Must(t, err)
			scenario.Publish(t, js, name+".a", "job")
			m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
			scenario.Must(t, err)
			<-time.After(3 * time.Second) // the queue is checked while the job is open
			scenario.AwaitAnswer(t, at, "TOPIC INFO "+name, `"log_start":0,`)
			scenario.Must(t, m.DoubleAck(t.Context()))
			scenario.AwaitAnswer(t, at, "TOPIC INFO "+name, `"log_start":1,`)
		}
	})
}
