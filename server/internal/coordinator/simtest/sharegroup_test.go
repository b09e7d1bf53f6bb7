package simtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// shareWorker is a share consumer of the group workers, with a session for one partition of jobs.
type shareWorker struct {
	kafkaconn.Worker
	t       *testing.T
	cluster *testcluster.Cluster
	conn    *kafkaconn.Conn
}

// startShareGroup creates the topic jobs with a partition for each broker, and the group workers at its end.
func startShareGroup(t *testing.T, brokers int, settings string) *shareWorker {
	options := scenario.Options(brokers)
	options.Kafka = true
	c := sim.Start(t, options)
	c.CreateTopic("jobs", fmt.Sprintf("partitions=%d replicas=%[1]d", brokers))
	w := &shareWorker{Worker: kafkaconn.Worker{Group: "workers", ID: "a", Topics: []string{"jobs"}}, t: t, cluster: c}
	w.command("GROUP CREATE workers share=records ack=explicit start=latest " + settings)
	c.WaitReplicated()
	w.join(c.Brokers...)
	return w
}

func (w *shareWorker) command(line string) { scenario.Ask(w.t, w.cluster.Broker(1), line, "+OK") }

func (w *shareWorker) publish(values ...string) {
	for _, value := range values {
		w.command(fmt.Sprintf("SEND %s/%d %s", w.Topics[0], w.Partition, value))
	}
}

func (w *shareWorker) dial(b *testcluster.Broker) *kafkaconn.Conn {
	nc, err := w.cluster.DialContext(w.t.Context(), "tcp", b.Kafka)
	scenario.Must(w.t, err)
	return kafkaconn.New(w.t, nc)
}

func (w *shareWorker) join(running ...*testcluster.Broker) {
	harness.Eventually(w.t, "the worker has joined", func() bool {
		return slices.ContainsFunc(running, func(b *testcluster.Broker) bool { return w.Follow(w.dial(b).Ask(w.Heartbeat())) == "" })
	})
}

// connect begins a session at the leader of the worker's partition, once that is one of the running brokers.
func (w *shareWorker) connect(running ...*testcluster.Broker) (leader *testcluster.Broker) {
	harness.Eventually(w.t, "a running broker leads", func() bool {
		leader = w.cluster.Broker(max(scenario.LeadersOf(w.t, running[0], w.Topics[0])[w.Partition], 1))
		return slices.Contains(running, leader)
	})
	w.conn = w.dial(leader)
	w.SessionEpoch = 0
	return leader
}

func (w *shareWorker) expect(r kmsg.Request, want string) {
	w.t.Helper()
	if got := w.Follow(w.conn.Ask(r)); got != want {
		w.t.Fatalf("%s: got %q, want %q", kmsg.NameForKey(r.Key()), got, want)
	}
}

func (w *shareWorker) expectFetch(want string, acks ...kafkaconn.Ack) {
	w.t.Helper()
	w.expect(w.Fetch(10, 5*time.Second, acks...), want)
}

func TestShareGroupKeepsConfirmedAcknowledgementsWhenABrokerEnds(t *testing.T) {
	stop := func(b *testcluster.Broker) { b.Stop() }
	for name, row := range map[string]struct {
		end             func(*testcluster.Broker)
		endsCoordinator bool
		leadsToo        bool // the coordinator leads the partition
	}{
		"killed leader":       {(*testcluster.Broker).Kill, false, false},
		"stopped leader":      {stop, false, false},
		"killed coordinator":  {(*testcluster.Broker).Kill, true, false},
		"stopped coordinator": {stop, true, false},
		"both killed":         {(*testcluster.Broker).Kill, true, true},
		"both stopped":        {stop, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				w := startShareGroup(t, 3, "ack_wait=10m")
				all := w.cluster.Brokers
				coordinator := scenario.Coordinator(t, all, "workers")
				isWanted := func(leader int) bool { return (leader == coordinator.ID) == row.leadsToo }
				w.Partition = int32(slices.IndexFunc(scenario.LeadersOf(t, all[0], "jobs"), isWanted))
				w.publish("a", "b", "c")
				ended := w.connect(all...)
				w.expectFetch("0#1 1#1 2#1")
				w.expect(w.Acknowledge(kafkaconn.Accept(1)), "")
				w.expect(w.Acknowledge(kafkaconn.Accept(1), kafkaconn.Accept(2)), "INVALID_RECORD_STATE")
				if row.endsCoordinator {
					ended = coordinator
				}
				row.end(ended)
				<-time.After(10 * time.Second)
				want := "0#1 2#1"
				if row.endsCoordinator && !row.leadsToo { // the session survives
					w.expect(w.Acknowledge(kafkaconn.Renew(0)), "INVALID_RECORD_STATE")
					w.expect(w.Acknowledge(kafkaconn.Accept(2)), "")
					want = "0#1"
				}
				w.connect(w.cluster.Others(ended)...)
				w.expectFetch(want)
			})
		})
	}
}

func TestShareGroupCountsADisconnectButNoRestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "")
		w.publish("a")
		b := w.connect(w.cluster.Brokers...)
		w.expectFetch("0#1")
		scenario.Must(t, w.conn.Close())
		w.connect(b)
		w.expectFetch("0#2")
		b.Stop()
		b.Start()
		w.connect(b)
		w.expectFetch("0#2")
	})
}

func TestShareGroupStoresAndRedrivesDeadLetters(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "max_deliver=2 dead_letter=failed")
		w.publish("rejected", "released")
		b := w.connect(w.cluster.Brokers...)
		w.expectFetch("0#1 1#1")
		w.expectFetch("1#2", kafkaconn.Reject(0), kafkaconn.Release(1))
		w.expect(w.Acknowledge(kafkaconn.Release(1)), "")
		b.Kill()
		b.Start()
		if got := scenario.FetchValues(t, b, "failed"); fmt.Sprint(got) != "[rejected released]" {
			t.Errorf("the dead letters are %q", got)
		}
		w.connect(b)
		w.expectFetch("")
		w.command("TOPIC TRIM jobs/0@latest")
		scenario.AwaitAnswer(t, b, "GROUP REDRIVE workers", `"records":2`)
		w.expectFetch("0#1 1#1")
		if fmt.Sprint(w.Values) != "[rejected released]" {
			t.Errorf("the redriven records are %q", w.Values)
		}
		scenario.Ask(t, b, "GROUP ALTER workers dead_letter= max_deliver=-1", "+OK")
		scenario.Ask(t, b, "GROUP ALTER workers dead_letter=jobs", "-ERR BAD_SETTING 'group workers reads the topic jobs itself")
	})
}

func TestShareGroupBeginsEachTopicByItsStartAndForgetsDeletedOffsets(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "")
		b := w.cluster.Broker(1)
		w.cluster.CreateTopic("mails", "partitions=1")
		w.Topics = []string{"mails", "notes"}
		w.publish("before the subscription")
		w.join(b)
		w.publish("b", "c")
		w.connect(b)
		w.expectFetch("1#1 2#1")
		w.expect(w.Acknowledge(kafkaconn.Accept(2)), "")
		deletion := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: "workers", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "mails"}}}
		if kafkaconn.Code(w.conn.Ask(deletion)) == 0 {
			t.Error("the offsets of a group with members are deleted")
		}

		w.command("SEND notes the first record of a later topic")
		w.Topics = []string{"notes"}
		w.join(b)
		w.connect(b)
		w.expectFetch("0#1")

		w.expect(w.Leave(), "")
		if code := kafkaconn.Code(w.conn.Ask(deletion)); code != 0 {
			t.Errorf("the deletion fails with %d", code)
		}
		w.command("GROUP ALTER workers start=earliest")
		b.Kill()
		b.Start()
		w.Topics = []string{"mails"}
		w.join(b)
		w.connect(b)
		w.expectFetch("0#1 1#1 2#1")
	})
}

func TestShareGroupReadsATopicThatIsCreatedAfterARestartFromItsStart(t *testing.T) {
	for _, name := range []string{"workers", "new", "later:new"} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				w := startShareGroup(t, 1, "")
				b := w.cluster.Broker(1)
				w.Worker = kafkaconn.Worker{Group: name, ID: "b", Topics: []string{"later"}}
				w.join(b)
				b.Stop()
				b.Start()
				<-time.After(time.Second)
				w.command("SEND later first")
				<-time.After(time.Second)
				w.join(b)
				w.connect(b)
				w.expectFetch("0#1")
			})
		})
	}
}

func TestInterestStreamKeepsAnAddedPartitionForAnIdleShareGroup(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "")
		b := w.cluster.Broker(1)
		scenario.DeclareStream(t, b, "CREATE", "mails", `"subjects":["mails.*"],"retention":"interest"`)
		w.Topics = []string{"mails"}
		w.join(b)
		w.Follow(w.dial(b).Ask(w.Leave()))
		b.Stop()
		b.Start()
		w.command("TOPIC ALTER mails partitions=2 accept_reorder=true")
		w.Partition = 1
		w.publish("a")
		<-time.After(time.Minute)
		w.join(b)
		w.connect(b)
		w.expectFetch("0#1")
	})
}

func TestShareRequestsBeyondTheirLimitsAreRefused(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "")
		w.connect(w.cluster.Brokers...)
		for first := int32(0); first < 50_000; first += 10_000 {
			r := w.Fetch(0, 0)
			for id := range int32(10_000) {
				r.Topics[0].Partitions = append(r.Topics[0].Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: first + id})
			}
			w.expect(r, "")
		}
		w.expect(w.Fetch(0, 0), "SHARE_SESSION_LIMIT_REACHED")

		w.command("GROUP CREATE jobs:workers share=records ack=explicit")
		replacement := &kmsg.AlterConfigsRequest{
			Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "jobs:workers"}},
		}
		if kafkaconn.Code(w.conn.Ask(replacement)) == 0 {
			t.Error("AlterConfigs gives a queue a delivery limit that it has not named")
		}
	})
}

func TestShareMemberEndsWithItsSessionTimeout(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "session_timeout=10s")
		w.publish("a")
		b := w.connect(w.cluster.Brokers...)
		w.expectFetch("0#1")
		scenario.AwaitAnswer(t, b, "GROUP INFO workers", `"topics":["jobs"]`)
		scenario.Ask(t, b, "GROUP DELETE workers", "-ERR GROUP_ACTIVE")
		scenario.Ask(t, b, "JOIN workers jobs", "-ERR BAD_SETTING 'group workers has share=records; use a Kafka share consumer")
		<-time.After(15 * time.Second)
		w.expect(w.Heartbeat(), "UNKNOWN_MEMBER_ID")
		w.command("GROUP DELETE workers")
		w.expect(w.Acknowledge(kafkaconn.Accept(0)), "INVALID_RECORD_STATE")
	})
}

func TestStandbyContinuesAShareGroupAfterItsPromotion(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "ack_wait=10m")
		w.publish("a", "b", "c")
		primary := w.connect(w.cluster.Brokers...)
		w.expectFetch("0#1 1#1 2#1")
		w.expect(w.Acknowledge(kafkaconn.Accept(1)), "")

		standby := sim.StartRemote(t, testcluster.Options{Alone: true, Kafka: true})
		b := standby.Broker(1)
		sim.Connect(w.cluster, standby)
		sim.Reload(standby, fmt.Sprintf("mirrors: [{name: m, trunkline: %q}]", primary.Address))
		<-time.After(30 * time.Second)
		w.cluster = standby
		w.Epoch = 0
		w.connect(b)
		w.expect(w.Heartbeat(), "COORDINATOR_NOT_AVAILABLE")
		scenario.Ask(t, b, "MIRROR PROMOTE m", "DATA")
		w.join(b)
		w.expectFetch("0#1 2#1")
	})
}
