package simtest

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

const (
	slowSync = 50 * time.Millisecond
	// asideTime is the time within which the manual promises that a slow disk is avoided.
	asideTime = 15 * time.Second
)

// publishFor publishes ten records per second for a time, and returns the longest wait for an acknowledgement.
func publishFor(c *trouble.Cluster, b *testcluster.Broker, length time.Duration) (longest time.Duration) {
	for end := time.Now().Add(length); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
		begin := time.Now()
		c.Publish(b)
		longest = max(longest, time.Since(begin))
	}
	return longest
}

// setAside slows a broker's disk, and waits until t/0 continues without it.
func setAside(c *trouble.Cluster, b *testcluster.Broker) (restore func()) {
	c.T.Helper()
	restore = b.SlowDisk(slowSync)
	c.Publish(b)
	<-time.After(asideTime)
	wantInSync(c, b, false)
	return restore
}

func wantInSync(c *trouble.Cluster, b *testcluster.Broker, want bool) {
	c.T.Helper()
	if p := scenario.Placements(c.T, b, "t")[0]; slices.Contains(p.ISR, b.ID) != want {
		c.T.Fatalf("broker %d in sync: want %t, got %+v", b.ID, want, p)
	}
}

func clusterInfo(t *testing.T, b *testcluster.Broker) (info answer.Cluster) {
	t.Helper()
	scenario.Must(t, b.Query("CLUSTER INFO", &info))
	return info
}

func TestClusterStepsAroundASlowDiskUntilItRecovers(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		runCase(t, role, func(t *testing.T) {
			c := startWithDefaults(t)
			victim := map[string]*testcluster.Broker{"leader": c.Leader, "follower": c.Follower}[role]
			all := newProbes(c, victim)
			c.WaitReplicated()
			all.expectWithin(t, harness.Patience, "before")
			restore := victim.SlowDisk(slowSync)
			if longest := publishFor(c, victim, asideTime); longest > time.Second {
				t.Errorf("a publish has waited for %s", longest)
			}
			all.expectWithin(t, harness.Patience, "warm")
			all.expectWithin(t, slowSync/2, "aside") // publishes and commits at every coordinator
			if longest := publishFor(c, victim, 40*time.Second); longest > slowSync/2 {
				t.Errorf("a later publish has waited for %s", longest)
			}

			info := clusterInfo(t, c.Third)
			if len(info.Problems) != 1 || info.Problems[0].Kind != "disk_slow" || len(info.UnderReplicated) > 0 {
				t.Fatalf("the cluster reports %+v", info)
			}
			scenario.Must(t, trouble.HasAll(info.Problems[0].What, victim.Data, "needs 50.5ms", "need 500µs", "lags: 0"))
			c.AwaitPage(victim, "/metrics", 200, `trunkline_problems{kind="disk_slow"} 1`, "\ntrunkline_slow_disk_lag_records 0",
				"\ntrunkline_under_replicated_partitions 0")
			c.AwaitPage(c.Third, "/brokers", 200, "slow disk", "needs 50.5ms")

			restore()
			<-time.After(20 * time.Second)
			wantInSync(c, victim, false)
			scenario.Must(t, trouble.HasAll(clusterInfo(t, c.Third).Problems[0].What, "has recovered"))
			<-time.After(20 * time.Second)
			wantInSync(c, victim, true)
			c.Third.WaitFor("t", "the preferred leader leads", func(p testcluster.Partition) bool { return p.Leader == c.Leader.ID })
			if problems := clusterInfo(t, c.Third).Problems; len(problems) > 0 {
				t.Errorf("the cluster still reports %+v", problems)
			}
			c.Verify()
		})
	}
}

func TestSlowBrokerReturnsWhileAnotherBrokerIsAway(t *testing.T) {
	for _, test := range []struct {
		name  string
		limit time.Duration
		fault func(*testcluster.Broker) (end func())
	}{
		{"crash", 4 * time.Second, func(b *testcluster.Broker) func() { b.Kill(); return b.Start }},
		{"pause", 6 * time.Second, func(b *testcluster.Broker) func() { b.Pause(); return b.Resume }},
		{"hanging disk", 12 * time.Second, (*testcluster.Broker).FreezeDisk},
		{"stop", time.Second, func(b *testcluster.Broker) func() { b.Stop(); return b.Start }},
	} {
		for _, role := range []string{"leader", "follower"} {
			runCase(t, test.name+"/"+role, func(t *testing.T) {
				c := startWithDefaults(t)
				restore := setAside(c, c.Third)
				end := test.fault(map[string]*testcluster.Broker{"leader": c.Leader, "follower": c.Follower}[role])
				longest := publishFor(c, c.Third, 20*time.Second)
				if t.Log(longest); longest > test.limit {
					t.Errorf("a publish has waited for %s", longest)
				}
				wantInSync(c, c.Third, true)
				end()
				publishFor(c, c.Third, asideTime)
				wantInSync(c, c.Third, false)
				restore()
				c.Verify()
			})
		}
	}
}

func TestRestartCheckRecallsASlowBrokerForAWhile(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		setAside(c, c.Third)
		c.AwaitPage(c.Third, "/restartz", 200)
		wantInSync(c, c.Third, false) // its own restart needs nothing

		c.Cut(c.Leader.ID, testcluster.ZooKeeper) // so that the ISR cannot grow yet
		var check answer.RestartCheck
		scenario.Must(t, c.Third.Query(fmt.Sprint("CLUSTER RESTART-CHECK ", c.Follower.ID), &check))
		if check.Safe || !strings.Contains(check.Reason, "slow disk") || !strings.Contains(check.Warning, "slows publishes") {
			t.Errorf("the check counts a replica outside the ISR, or does not warn: %+v", check)
		}
		c.Heal()
		c.AwaitPage(c.Follower, "/restartz", 200, "warning: ", "slows publishes")
		<-time.After(50 * time.Second)
		wantInSync(c, c.Third, true)
		<-time.After(15 * time.Second)
		wantInSync(c, c.Third, false)
	})
}

func TestStopWarnsIfTheSlowBrokerDoesNotReturn(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		restore := setAside(c, c.Third)
		thaw := c.Third.FreezeDisk()
		publishFor(c, c.Leader, time.Second)
		begin := time.Now()
		code := c.Follower.Stop()
		if took := time.Since(begin); code != 0 || took < 45*time.Second || took > time.Minute {
			t.Errorf("exit code %d after %s", code, took)
		}
		scenario.Must(t, trouble.HasAll(c.Follower.Log(), "a broker with a slow disk is not in sync yet"))
		thaw()
		restore()
		c.Follower.Start()
		c.Verify()
	})
}

func TestBrokerStaysInSyncWhileItsDiskCannotBeProbed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		obstacle := filepath.Join(c.Third.Data, "disk-probe")
		scenario.Must(t, c.Third.Files().Mkdir(obstacle))
		c.Third.SlowDisk(slowSync)
		publishFor(c, c.Leader, 2*asideTime)
		wantInSync(c, c.Third, true)
		scenario.Must(t, c.Third.Files().RemoveAll(obstacle))
		publishFor(c, c.Leader, asideTime)
		wantInSync(c, c.Third, false)
	})
}

func TestReloadTurnsAvoidingOffAndOn(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		setAside(c, c.Third)
		for _, value := range []string{"off", "on"} {
			sim.Reload(c.Cluster, fmt.Sprintf("cluster: {avoid_slow_disk: %s}", value))
			publishFor(c, c.Leader, 5*time.Second)
			wantInSync(c, c.Third, value == "off")
		}
	})
}

func TestSlowBrokerCopiesAndReturnsDespiteSteadyRemovals(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		js, stream := scenario.CreateStream(t, c.Leader, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 3})
		c.WaitInSync("S")
		setAside(c, c.Third)
		ctx, stop := context.WithCancel(t.Context())
		var deleter sync.WaitGroup
		defer deleter.Wait()
		defer stop()
		deleter.Go(func() {
			for backoff.Sleep(ctx, slowSync/5) == nil {
				if ack, err := js.Publish(ctx, "s", nil); err == nil {
					_ = stream.DeleteMsg(ctx, ack.Sequence) // only its rate matters
				}
			}
		})
		<-time.After(6 * time.Second)
		if info := clusterInfo(t, c.Leader); len(info.UnderReplicated) > 0 {
			t.Errorf("the slow broker lags in %+v", info.UnderReplicated)
		}
		c.AwaitPage(c.Follower, "/restartz", 200)
	})
}

// busyStreams delete their records soon. The result of each does one write.
var busyStreams = map[string]func(*testing.T, *testcluster.Broker) func(context.Context){
	"work queue":              func(t *testing.T, b *testcluster.Broker) func(context.Context) { return newWorkQueue(t, b, 0) },
	"work queue with backlog": func(t *testing.T, b *testcluster.Broker) func(context.Context) { return newWorkQueue(t, b, 500) },
	"key-value store": func(t *testing.T, b *testcluster.Broker) func(context.Context) {
		js, _ := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 3, MaxMsgsPerSubject: 1})
		return func(ctx context.Context) { _, _ = js.Publish(ctx, "s", nil) } // only the rate matters
	},
}

func newWorkQueue(t *testing.T, b *testcluster.Broker, backlog int) func(context.Context) {
	config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 3, Retention: jetstream.WorkQueuePolicy}
	js, stream := scenario.CreateStream(t, b, config)
	worker, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "w"})
	scenario.Must(t, err)
	var jobs int
	return func(ctx context.Context) {
		_, _ = js.Publish(ctx, "s", nil) // only the rate matters
		if jobs++; jobs == 1 {
			for range backlog {
				_, _ = js.PublishAsync("s", nil)
			}
		}
		if job, err := worker.Next(jetstream.FetchMaxWait(time.Second)); err == nil {
			_ = job.Ack()
		}
	}
}

func TestSlowBrokerCopiesAndReturnsToABusyStream(t *testing.T) {
	for name, create := range busyStreams {
		for _, delay := range []time.Duration{slowSync, 400 * time.Millisecond} {
			runCase(t, fmt.Sprint(name, "/", delay), func(t *testing.T) {
				c := startWithDefaults(t)
				write := create(t, c.Leader)
				c.WaitInSync("S")
				setAside(c, c.Third)()
				c.Third.SlowDisk(delay)
				ctx, stop := context.WithCancel(t.Context())
				var writer sync.WaitGroup
				defer writer.Wait()
				defer stop()
				writer.Go(func() {
					for backoff.Sleep(ctx, 2*slowSync) == nil {
						write(ctx)
					}
				})
				<-time.After(20 * time.Second)
				if info := clusterInfo(t, c.Leader); len(info.UnderReplicated) > 0 && delay == slowSync {
					t.Errorf("the slow broker lags in %+v", info.UnderReplicated)
				}
				begin := time.Now()
				c.AwaitPage(c.Follower, "/restartz", 200)
				if took := time.Since(begin); took > asideTime {
					t.Errorf("the slow broker has returned after %s", took)
				}
			})
		}
	}
}

func TestStoppingBrokerHandsOverToAFastBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		setAside(c, c.Follower) // the next in turn
		c.Leader.Stop()
		if p := scenario.Placements(t, c.Third, "t")[0]; p.Leader != c.Third.ID || p.Epoch != 1 {
			t.Errorf("got %+v", p)
		}
	})
}

func TestSlowBrokerThatCannotFetchCountsAsMissing(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		setAside(c, c.Third)
		defer c.Third.FreezeDisk()()
		publishFor(c, c.Leader, 6*time.Second)
		if info := clusterInfo(t, c.Leader); !slices.ContainsFunc(info.UnderReplicated, func(p answer.PartitionReplicas) bool { return p.Topic == "t" }) {
			t.Errorf("got %+v", info)
		}
	})
}

func TestSlowBrokerOnlyHandsOverWhereItCannotLeave(t *testing.T) {
	for _, settings := range []string{"replicas=3 min.insync=3", "replicas=3 sync=never", "replicas=2 min.insync=1"} {
		runCase(t, settings, func(t *testing.T) {
			c := startWithDefaults(t)
			c.CreateTopic("other", "partitions=3 "+settings)
			setAside(c, c.Third)
			<-time.After(time.Minute) // the preferred leader would have returned
			for _, p := range scenario.Placements(t, c.Leader, "other") {
				if p.Leader == c.Third.ID || len(p.ISR) != len(p.Replicas) {
					t.Errorf("got %+v", p)
				}
			}
		})
	}
}

func TestNoBrokerStepsAsideUnlessItsDiskIsTheException(t *testing.T) {
	for _, slow := range []int{2, 3} {
		runCase(t, fmt.Sprint(slow, " slow disks"), func(t *testing.T) {
			c := startWithDefaults(t)
			for _, b := range c.Brokers[:slow] {
				b.SlowDisk(slowSync)
			}
			publishFor(c, c.Leader, 2*asideTime)
			if info := clusterInfo(t, c.Leader); len(info.Problems) > 0 {
				t.Errorf("the cluster reports %+v", info.Problems)
			}
		})
	}
}

func TestSlowDiskIsOnlyReportedIfAvoidingIsOff(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, scenario.Options(3, "cluster: {avoid_slow_disk: off}"))
		c.Leader.SlowDisk(slowSync)
		publishFor(c, c.Leader, asideTime)
		awaitData(t, c.Third, "CLUSTER INFO", `"disk_slow"`)
		if p := scenario.Placements(t, c.Third, "t")[0]; p.Leader != c.Leader.ID || len(p.ISR) != 3 {
			t.Errorf("got %+v", p)
		}
	})
}

func TestReplicasMoveBesideASlowDisk(t *testing.T) {
	for _, drained := range []string{"slow", "other"} {
		runCase(t, drained, func(t *testing.T) {
			c := startTrouble(t, scenario.Options(3, "cluster: {balance: off}"))
			setAside(c, c.Third)
			var moves answer.ReplicaMoves
			scenario.Must(t, c.Leader.Query("CLUSTER REBALANCE", &moves))
			if moves.Count > 0 {
				t.Errorf("a rebalance plans %+v", moves)
			}
			c.Add()
			c.WaitConnected()
			victim := map[string]*testcluster.Broker{"slow": c.Third, "other": c.Follower}[drained]
			scenario.Must(t, c.Leader.Query(fmt.Sprint("CLUSTER DRAIN ", victim.ID), &moves))
			scenario.AwaitMoved(t, c.Leader)
			publishFor(c, c.Leader, asideTime)
			p := scenario.Placements(t, c.Leader, "t")[0]
			if slices.Contains(p.Replicas, victim.ID) || slices.Contains(p.ISR, c.Third.ID) {
				t.Errorf("got %+v", p)
			}
		})
	}
}

func TestBrokerThatStartsWithASlowDiskCatchesUpAndStepsAside(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		setAside(c, c.Third)
		testcluster.PowerLoss(c.Brokers...)
		c.StartAll()
		publishFor(c, c.Leader, 2*asideTime)
		c.AwaitPage(c.Third, "/readyz?caught_up=true", 200)
		wantInSync(c, c.Third, false)
	})
}

func TestRestartCheckOfAMonitorLeavesASlowBrokerAside(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startWithDefaults(t)
		setAside(c, c.Third)
		logIn := func(user string) *testcluster.Conn {
			conn, err := c.Leader.Dial()
			scenario.Must(t, err)
			t.Cleanup(conn.Close)
			conn.Send(`CONNECT {"verbose":false,"user":"` + user + `","pass":"correct-horse"}`)
			return conn
		}
		scenario.Ask(t, c.Leader, "USER ADD root admin=true password=correct-horse", "DATA")
		root := logIn("root")
		scenario.Must(t, root.Query("USER ADD monitor password=correct-horse", new(any)))
		root.Send("ACL ADD monitor describe cluster")
		<-time.After(time.Second)
		for _, user := range []string{"monitor", "root"} {
			var check answer.RestartCheck
			scenario.Must(t, logIn(user).Query(fmt.Sprint("CLUSTER RESTART-CHECK ", c.Follower.ID), &check))
			<-time.After(5 * time.Second)
			var topic struct{ Partitions []testcluster.Partition }
			scenario.Must(t, logIn("root").Query("TOPIC INFO t", &topic))
			if isBack := slices.Contains(topic.Partitions[0].ISR, c.Third.ID); isBack != (user == "root") || check.Safe && !isBack {
				t.Errorf("after the check of %s: %+v, %+v", user, check, topic)
			}
		}
	})
}
