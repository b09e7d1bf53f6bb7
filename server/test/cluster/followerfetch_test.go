package cluster

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// inRacks returns the options of brokers with follower fetching, each in its own rack.
func inRacks(n int, config ...string) testcluster.Options {
	o := scenario.Options(n, append(config, "cluster: {balance: off, move_rate: 16KiB}")...)
	o.Kafka = true
	o.Prepare = func(b *testcluster.Broker) {
		b.Setenv("TRUNKLINE_RACK="+rackOf(b), "TRUNKLINE_KAFKA_FOLLOWER_FETCH=true")
	}
	return o
}

func rackOf(b *testcluster.Broker) string { return fmt.Sprint("r", b.ID) }

// kafkaReader fetches partition 0 of topic t at one broker.
type kafkaReader struct {
	t         *testing.T
	conn      *kafkaconn.Conn
	rack      string
	isolation int8
}

func readerAt(t *testing.T, b *testcluster.Broker, rack string) *kafkaReader {
	nc, err := b.DialContext(t.Context(), "tcp", b.Kafka)
	scenario.Must(t, err)
	return &kafkaReader{t: t, conn: kafkaconn.New(t, nc), rack: rack}
}

// fetch describes an answer as a client takes it: by its error, the preferred replica, or its values and high watermark.
func (r *kafkaReader) fetch(offset int64, wait time.Duration) string {
	ask := kafkaconn.Fetch("t", 0, offset)
	ask.Rack = r.rack
	ask.IsolationLevel = r.isolation
	ask.MaxWaitMillis = int32(wait.Milliseconds())
	p := &r.conn.Ask(ask).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	if p.ErrorCode != 0 {
		return kerr.TypedErrorForCode(p.ErrorCode).Message
	}
	if p.PreferredReadReplica >= 0 {
		return fmt.Sprint("go to ", p.PreferredReadReplica, strings.Repeat(" with records", min(len(p.RecordBatches), 1)))
	}
	level := kgo.ReadUncommitted()
	if r.isolation == 1 {
		level = kgo.ReadCommitted()
	}
	decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: level}, p, kgo.DefaultDecompressor(), nil)
	scenario.Must(r.t, decoded.Err)
	var values []string
	for _, record := range decoded.Records {
		values = append(values, string(record.Value))
	}
	return fmt.Sprint(values, " of ", p.HighWatermark)
}

func (r *kafkaReader) want(what string, offset int64, wait time.Duration, want string) {
	r.t.Helper()
	if got := r.fetch(offset, wait); got != want {
		r.t.Errorf("%s: got %s, want %s", what, got, want)
	}
}

const notLeader = "NOT_LEADER_FOR_PARTITION"

func TestLeaderSendsConsumersToTheFollowerInTheirRack(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, inRacks(3))
		c.CreateTopic("t", "partitions=1 replicas=3")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		near, other := c.Others(leader)[0], c.Others(leader)[1]
		scenario.Ask(t, leader, "SEND t a", "+OK")
		for rack, want := range map[string]string{"": "[a] of 1", "far": "[a] of 1", rackOf(leader): "[a] of 1", rackOf(near): fmt.Sprint("go to ", near.ID)} {
			readerAt(t, leader, rack).want("rack "+rack, 0, time.Minute, want)
		}
		atLeader, atFollower := readerAt(t, leader, rackOf(near)), readerAt(t, near, rackOf(near))
		begin := time.Now()
		atLeader.want("at the end", 1, time.Minute, fmt.Sprint("go to ", near.ID))
		if time.Since(begin) > time.Second {
			t.Error("the redirect has waited for records")
		}
		atLeader.want("after the end", 5, 0, "OFFSET_OUT_OF_RANGE")
		atFollower.want("after the end, at the follower", 5, 0, notLeader)
		wantSource(t, near, "local", func() {
			atFollower.want("first", 0, time.Minute, "[a] of 1")
			scenario.Ask(t, leader, "SEND t b", "+OK")
			atFollower.want("right after an acknowledgement", 1, 0, "[b] of 2")
			scenario.Ask(t, other, "SEND t c", "+OK")
			atFollower.want("a long poll", 2, time.Minute, "[c] of 3")
		})
		scenario.Ask(t, leader, "TOPIC TRIM t/0@1", "+OK")
		atFollower.want("before the start", 0, time.Minute, notLeader)
		if code := kafkaconn.Code(atFollower.conn.Ask(kafkaconn.ListOffsets("t", 0, -1))); code != kerr.NotLeaderForPartition.Code {
			t.Errorf("ListOffsets at the follower: %v", kerr.ErrorForCode(code))
		}

		atFollower.want("idle", 3, time.Second, "[] of 3")
		c.Isolate(near) // with the metadata store, it could become the leader
		atFollower.want("cut off", 3, time.Minute, notLeader)
	})
}

func TestPollAtAFollowerMissesNoRecordWhenThatBecomesTheLeader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, inRacks(2))
		c.CreateTopic("t", "partitions=1 replicas=2 min.insync=1")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		near := c.Others(leader)[0]
		reader := readerAt(t, near, rackOf(near))
		reader.want("idle", 0, time.Second, "[] of 0")
		c.Isolate(leader)
		var poll sync.WaitGroup
		defer poll.Wait()
		poll.Go(func() {
			if got := reader.fetch(0, time.Minute); got != "[a] of 1" && got != notLeader {
				t.Errorf("got %s", got)
			}
		})
		near.WaitFor("t", "the follower leads", func(p testcluster.Partition) bool { return p.Leader == near.ID })
		scenario.Ask(t, near, "SEND t a", "+OK")
		poll.Wait()
		reader.want("at the new leader", 0, time.Minute, "[a] of 1")
	})
}

func TestWaitingFetchGetsNoRecordsOfALaterEpoch(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, inRacks(3))
		c.CreateTopic("t", "partitions=1 replicas=3")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		follower, victim := c.Others(leader)[0], c.Others(leader)[1]
		var polls sync.WaitGroup
		defer polls.Wait()
		for _, b := range []*testcluster.Broker{leader, follower} {
			conn := readerAt(t, b, rackOf(b)).conn
			ask := kafkaconn.Fetch("t", 0, 0)
			ask.MaxWaitMillis = 30_000
			ask.Topics[0].Partitions[0].CurrentLeaderEpoch = 0
			polls.Go(func() {
				p := conn.Ask(ask).(*kmsg.FetchResponse).Topics[0].Partitions[0]
				isRefused := p.ErrorCode == kerr.FencedLeaderEpoch.Code || p.ErrorCode == kerr.NotLeaderForPartition.Code
				if !isRefused || len(p.RecordBatches) > 0 {
					t.Errorf("broker %d: %d bytes, %v", b.ID, len(p.RecordBatches), kerr.ErrorForCode(p.ErrorCode))
				}
			})
		}
		<-time.After(time.Second)
		victim.Kill()
		follower.WaitFor("t", "a new epoch begins", func(p testcluster.Partition) bool { return p.Epoch > 0 })
		scenario.Ask(t, leader, "SEND t a", "+OK")
	})
}

func TestOnlyFollowersThatServeConsumersGetThem(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, c *testcluster.Cluster, leader, near *testcluster.Broker){
		"without the option": func(t *testing.T, c *testcluster.Cluster, _, near *testcluster.Broker) {
			near.Stop()
			near.Setenv("TRUNKLINE_RACK="+rackOf(near), "TRUNKLINE_KAFKA_FOLLOWER_FETCH=false")
			near.Start()
			c.WaitInSync("t")
			readerAt(t, near, rackOf(near)).want("at the follower", 0, 0, notLeader)
		},
		"killed": func(_ *testing.T, _ *testcluster.Cluster, leader, near *testcluster.Broker) {
			near.Kill()
			leader.WaitFor("t", "a new epoch makes clients leave the follower", func(p testcluster.Partition) bool {
				return p.Leader == leader.ID && p.Epoch > 0
			})
		},
		"out of sync": func(_ *testing.T, _ *testcluster.Cluster, leader, near *testcluster.Broker) {
			near.FillDisk(0)
			leader.Ask("SEND t/0 " + strings.Repeat("b", 8000))
			leader.WaitFor("t", "the follower has left the ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
		},
		"moved away": func(t *testing.T, c *testcluster.Cluster, leader, near *testcluster.Broker) {
			scenario.FillTo(t, leader, "t", 1_000_000) // the move stays pending
			reader := readerAt(t, near, rackOf(near))
			reader.fetch(0, time.Second)
			third := 1 + 2 + 3 - leader.ID - near.ID
			scenario.Ask(t, leader, fmt.Sprintf("CLUSTER MOVE t/0 to=%d,%d,%d", leader.ID, third, c.Add().ID), "DATA")
			<-time.After(time.Second)
			reader.want("at the follower", 0, time.Second, notLeader)
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, inRacks(3))
				c.CreateTopic("t", "partitions=1 replicas=3")
				leader := c.Broker(c.WaitInSync("t")[0].Leader)
				near := c.Others(leader)[0]
				scenario.Ask(t, leader, "SEND t a", "+OK")
				spoil(t, c, leader, near)
				if got := readerAt(t, leader, rackOf(near)).fetch(0, 0); !strings.HasPrefix(got, "[a") {
					t.Errorf("got %.50s", got)
				}
			})
		})
	}
}

func TestLeaderServesEvictedRecordsItself(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		o := inRacks(3)
		o.Bucket = membucket.New()
		c := sim.Start(t, o)
		c.CreateTopic("t", "partitions=1 replicas=3 segment.bytes=64KiB tier=on local.bytes=0")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		near := c.Others(leader)[0]
		scenario.Ask(t, leader, "SEND t a", "+OK")
		last := int64(scenario.FillTo(t, leader, "t", 300_000))
		harness.Eventually(t, "the first segments are evicted", func() bool { return len(scenario.SegmentsOf(near, "t")) == 1 })
		atLeader, atFollower := readerAt(t, leader, rackOf(near)), readerAt(t, near, rackOf(near))
		atFollower.want("evicted", 0, time.Second, notLeader)
		if got := atLeader.fetch(0, time.Second); !strings.HasPrefix(got, "[a") {
			t.Errorf("evicted, at the leader: got %.50s", got)
		}
		scenario.Ask(t, leader, "SEND t z", "+OK")
		atLeader.want("local", last+1, time.Second, fmt.Sprint("go to ", near.ID))
		wantSource(t, near, "local", func() { atFollower.want("local", last+1, time.Second, fmt.Sprint("[z] of ", last+2)) })
	})
}

func TestFollowerHidesAbortedAndOpenTransactions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, inRacks(3), true)
		p.cluster.CreateTopic("t", "partitions=1 replicas=3")
		near := p.cluster.Others(p.cluster.Broker(p.cluster.WaitInSync("t")[0].Leader))[0]
		for _, value := range []string{"aborted", "committed", "aborted"} {
			p.write("t", value)
			p.do(p.End(value == "committed"), nil)
		}
		p.write("t", "open")
		reader := readerAt(t, near, rackOf(near))
		wantSource(t, near, "local", func() {
			reader.want("uncommitted", 0, 0, "[aborted committed aborted open] of 7")
			reader.isolation = 1
			reader.want("committed", 0, 0, "[committed] of 7")
			reader.want("from an aborted record", 4, 0, "[] of 7")
			p.do(p.End(true), nil)
			reader.want("after the commit", 6, time.Minute, "[open] of 8")
		})
	})
}
