package simtest

import (
	"encoding/json"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// jszLeaders returns the leaders of the cluster, of its only stream and of that stream's consumer, or nothing while /jsz fails.
func jszLeaders(t *testing.T, b *testcluster.Broker) (leaders [3]string) {
	var page struct {
		Meta     jetstream.ClusterInfo `json:"meta_cluster"`
		Accounts []struct {
			Streams []struct {
				Cluster   jetstream.ClusterInfo
				Consumers []struct{ Cluster jetstream.ClusterInfo } `json:"consumer_detail"`
			} `json:"stream_detail"`
		} `json:"account_details"`
	}
	got, err := b.HTTPClient().Get("http://" + b.HTTP + "/jsz?consumers=true")
	scenario.Must(t, err)
	err = json.NewDecoder(got.Body).Decode(&page)
	scenario.Must(t, got.Body.Close())
	if err != nil || len(page.Accounts[0].Streams) == 0 {
		return leaders
	}
	stream := page.Accounts[0].Streams[0]
	return [3]string{page.Meta.Leader, stream.Cluster.Leader, stream.Consumers[0].Cluster.Leader}
}

func TestAllBrokersNameTheSameLeadersBeforeAndAfterAFailover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		_, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S"})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c"})
		check := func(running []*testcluster.Broker) {
			t.Helper()
			nameOf := make(map[int]string)
			isRunning := make(map[string]bool)
			for _, b := range running {
				nameOf[b.ID] = scenario.DialNATS(t, b).ConnectedServerName()
				isRunning[nameOf[b.ID]] = true
			}
			var want [3]string
			harness.Eventually(t, "the brokers name the same running leaders", func() bool {
				want = jszLeaders(t, running[0])
				agree := isRunning[want[0]] && isRunning[want[2]] && want[1] == nameOf[scenario.Placements(t, running[0], "S")[0].Leader]
				for _, b := range running[1:] {
					agree = agree && jszLeaders(t, b) == want
				}
				return agree && want[1] != ""
			})
			for _, b := range running {
				stream, consumer := scenario.Reopen(t, b, "S", "c")
				got := [3]string{want[0], stream.CachedInfo().Cluster.Leader, consumer.CachedInfo().Cluster.Leader}
				if got != want {
					t.Errorf("the API of broker %d has %v, and /jsz has %v", b.ID, got, want)
				}
			}
		}
		check(c.Brokers)
		leader := c.Broker(c.WaitInSync("S")[0].Leader)
		leader.Kill()
		check(c.Others(leader))
	})
}

func TestNumberOfSubjectsFollowsDeletionsAcrossAFailover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		js, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Replicas: 3})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c"})
		running := c.Brokers
		check := func(want int) {
			t.Helper()
			for _, b := range running {
				stream, _ := scenario.Reopen(t, b, "S", "c")
				counted := stream.CachedInfo().State.NumSubjects
				listed, err := stream.Info(t.Context(), jetstream.WithSubjectFilter(">"))
				scenario.Must(t, err)
				if int(counted) != want || len(listed.State.Subjects) != want {
					t.Errorf("broker %d counts %d subjects and lists %v, want %d", b.ID, counted, listed.State.Subjects, want)
				}
			}
		}
		for _, letter := range "abacdcbe" {
			scenario.Publish(t, js, "s."+string(letter), "x")
		}
		check(5)
		scenario.Must(t, stream.DeleteMsg(t.Context(), 3))
		check(5)
		scenario.Must(t, stream.DeleteMsg(t.Context(), 5))
		check(4)
		leader := c.Broker(c.WaitInSync("S")[0].Leader)
		leader.Kill()
		running = c.Others(leader)
		harness.Eventually(t, "the stream has another leader", func() bool { return jszLeaders(t, running[0])[1] != "" })
		check(4)
		stream, _ = scenario.Reopen(t, running[0], "S", "c")
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSequence(3)))
		check(3)
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject("s.c")))
		check(2)
	})
}
