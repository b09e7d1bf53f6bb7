package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/clients/cli/clitest"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func (c coldCluster) partitionAt(b *testcluster.Broker) *commitlog.Partition {
	p, fault := sim.Service(c.Cluster, b).StreamTopic("t").Partition(0)
	if fault != nil {
		c.t.Fatal(fault)
	}
	return p
}

func (c coldCluster) restart(b *testcluster.Broker) {
	b.Stop()
	b.Start()
	c.WaitConnected()
	<-time.After(3 * time.Second)
}

func TestColdAbortedRecordsStayHiddenFromAStalledReader(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		leader := c.leader()
		scenario.Ask(t, leader, "TOPIC ALTER t segment.time=1h", "+OK")
		scenario.Ask(t, leader, "SEND t a", "+OK")
		newStepwise(t, c.Cluster, "one").send("aborted").end(false)
		wantReadable(t, 3, "a", c.Brokers...)
		other := c.Others(leader)[0]
		stalled := cursor.New(c.partitionAt(other), 0)
		defer stalled.Release()
		var r record.Record
		_, _, err := stalled.Record(t.Context(), 3, &r)
		scenario.Must(t, err)

		scenario.Ask(t, leader, "TOPIC ALTER t segment.time=1s", "+OK")
		c.evict()
		c.hang()
		c.restart(leader) // it forgets the evicted transaction
		scenario.AwaitAnswer(t, other, "OFFSETS t/0@latest", `"offset":3,`)
		if _, found, _ := stalled.Record(t.Context(), 3, &r); found {
			t.Errorf("the reader gets %q", r.Value)
		}
	})
}

func TestColdLateMarkerDoesNotEndTheNextTransaction(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		w := newStepwise(t, c.Cluster, "one").send("a")
		w.end(true)
		late := txn.Marker{Producer: txn.Producer{ID: w.id, Epoch: w.epoch}, Serial: 1, Commit: true}
		c.evict()
		w.send("aborted")
		for _, change := range []func(){c.crash, c.move} {
			change()
			done := make(commitlog.Outcomes, 1)
			if fault := c.partitionAt(c.leader()).Transactions().WriteMarker(nil, late, done); fault != nil {
				t.Fatal(fault)
			}
			if o := <-done; !o.Duplicate {
				t.Errorf("the late marker has the outcome %+v", o)
			}
		}
		w.end(false)
		wantReadable(t, 4, "a", c.Brokers...)
	})
}

func TestColdImportKeepsItsPosition(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		b := c.leader()
		var state bridging.State
		scenario.Must(t, b.Query("BRIDGE STATE t f", &state))
		scenario.Must(t, b.Query(fmt.Sprintf(`BRIDGE STORE t {"name":"f","topic_id":%q,"import":{}}`, state.TopicID), &state))
		batch := testcluster.Batch("a")
		sequence.SetPosition(batch, state.Import.Producer, sequence.Position{}, sequence.Position{Count: 7, Milli: time.Now().UnixMilli()})
		scenario.Ask(t, b, testcluster.Produce("t/0", batch), "+OK")
		c.evict()
		for _, change := range []func(){c.crash, c.move} {
			change()
			scenario.AwaitAnswer(t, b, "BRIDGE STATE t f", `"positions":[{"n":7`)
		}
	})
}

func TestColdEpochsEndWhereTheLocalOnesDid(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		wantEnds := func(ends ...int64) {
			t.Helper()
			for off, want := range ends {
				fetched := askAny(t, c.Cluster, kafkaconn.Fetch("t", 0, int64(off))).(*kmsg.FetchResponse)
				epoch := int32(record.Batch(fetched.Topics[0].Partitions[0].RecordBatches).Epoch())
				got := askAny(t, c.Cluster, kafkaconn.EndOfEpoch("t", 0, epoch)).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]
				if got.LeaderEpoch != epoch || got.EndOffset != want {
					t.Errorf("epoch %d of offset %d: %+v, want the end %d", epoch, off, got, want)
				}
			}
		}
		for range 2 {
			scenario.Ask(t, c.leader(), "SEND t a", "+OK")
			c.evict()
			c.move()
		}
		scenario.Ask(t, c.leader(), "SEND t b", "+OK")
		wantEnds(1, 2, 3)
		c.evict()
		c = c.successor()
		scenario.Must(t, c.Brokers[0].Query("TIER TAKEOVER t force=true", new(any)))
		wantEnds(3, 3, 3)
	})
}

func TestColdPartitionDoesNotDelayTheOthersOfAFetch(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		leader := c.leader()
		c.CreateTopic("hot", "partitions=1 replicas=1")
		askAny(t, c.Cluster, kafkaconn.Reassign("hot", []int32{int32(leader.ID)}))
		scenario.AwaitMoved(t, leader)
		scenario.Ask(t, leader, "SEND hot new", "+OK")
		scenario.Ask(t, leader, "SEND t old", "+OK")
		c.evict()
		c.hang()
		fetch := kafkaconn.Fetch("t", 0, 0)
		fetch.Topics = append(fetch.Topics, kafkaconn.Fetch("hot", 0, 0).Topics...)
		for range 20 { // longer than the deadline of a download
			begin := time.Now()
			if got := c.askKafka(fetch).(*kmsg.FetchResponse); len(got.Topics[1].Partitions[0].RecordBatches) == 0 {
				t.Fatalf("Kafka's client gets %+v", got)
			}
			for _, b := range c.Brokers {
				l := b.Line()
				for line := l.Ask("FETCH t/0@0 hot/0@0"); !strings.HasPrefix(line, "BATCH hot/0"); {
					line = l.Read()
				}
			}
			if took := time.Since(begin); took > time.Second { // of the fake clock
				t.Fatalf("the fetches have taken %v", took)
			}
			<-time.After(time.Second)
		}
	})
}

func TestColdHistoryIsSearchedUnderEachOfItsNames(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		b := c.leader()
		scenario.Ask(t, b, "SEND t a", "+OK")
		c.evict()
		scenario.Must(t, b.Query("TIER ATTACH t as=twin", new(any)))
		askAny(t, c.Cluster, kafkaconn.Reassign("twin", []int32{int32(b.ID)}))
		scenario.AwaitMoved(t, b)
		js, _ := streamAt(t, b)
		for _, name := range []string{"t", "twin"} {
			stream, err := js.Stream(t.Context(), name)
			scenario.Must(t, err)
			if _, err := stream.GetLastMsgForSubject(t.Context(), name); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// wantCopies copies t and restores its backup, and compares the records of both.
func (c coldCluster) wantCopies(end int, want string) {
	t := c.t
	b := c.Others(c.leader())[0]
	client, err := trunkline.Dial(t.Context(), b.Address, trunkline.WithDialer(b.DialContext))
	scenario.Must(t, err)
	defer func() { _ = client.Close() }()
	scenario.Must(t, clitest.CopyTopic(t.Context(), client, "t", "copy"))
	scenario.WantMessages(t, b, "copy", want)

	dir := t.TempDir()
	scenario.Must(t, runBackupCommand(t, b, "backup", dir))
	scenario.Ask(t, b, "TOPIC DELETE t", "+OK")
	scenario.Must(t, runBackupCommand(t, b, "restore", dir, "--topic", "t"))
	wantReadable(t, end, want, c.Brokers...)
}

func runBackupCommand(t *testing.T, b *testcluster.Broker, args ...string) error {
	return scenario.RunBackupCommand(t, b, b.Address, args...)
}

func TestColdBackupNamesAMissingObject(t *testing.T) {
	for _, requests := range []string{"SEND t/0 a", "BEGIN\nSEND t/0 a\nCOMMIT"} {
		runCold(t, "partitions=2", func(t *testing.T, c coldCluster) {
			b := c.Brokers[0]
			for range 2 {
				l := b.Line()
				for request := range strings.SplitSeq(requests, "\n") {
					scenario.Request(t, l, request, "+OK…")
				}
				c.evict()
			}
			key := c.objects()[1]
			c.bucket.Remove(key)
			for _, wait := range []string{"3s", "20s"} {
				if err := runBackupCommand(t, b, "backup", t.TempDir(), "--wait", wait); !strings.Contains(fmt.Sprint(err), key) {
					t.Errorf("%q, --wait %s: %v", requests, wait, err)
				}
			}
		})
	}
}
