package simtest

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

var marked = jetstream.StreamConfig{
	Name: "S", Subjects: []string{"s.*"}, MaxMsgsPerSubject: 1,
	AllowRollup: true, AllowMsgTTL: true, SubjectDeleteMarkerTTL: time.Hour,
}

func TestAnsweredTrimSurvivesAFailover(t *testing.T) {
	for _, forwarded := range []bool{false, true} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{})
			c.CreateTopic("t", "replicas=3")
			leader := c.Broker(c.WaitInSync("t")[0].Leader)
			asked := leader
			if forwarded {
				asked = c.Others(leader)[0]
			}
			for _, request := range []string{"SEND t a", "SEND t b", "TOPIC TRIM t/0@1"} {
				wantSuccess(t, asked, request)
			}
			testcluster.PowerLoss(leader)
			for _, b := range c.Others(leader) {
				if got := readKept(t, b, "t"); len(got) != 1 {
					t.Errorf("broker %d reads %v", b.ID, got)
				}
			}
		})
	}
}

func TestTrimFreesFullDisksOfAllReplicas(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		js, stream := scenario.CreateStream(t, c.Brokers[0], marked)
		c.WaitInSync("S")
		for i := range 8 {
			scenario.Publish(t, js, fmt.Sprint("s.", i), strings.Repeat("x", 500_000))
		}
		for _, b := range c.Brokers {
			b.FillDisk(0)
		}
		_, _ = js.Publish(t.Context(), "s.a", make([]byte, 900_000)) // it may be refused
		<-time.After(20 * time.Second)
		testcluster.Await(t, "the purge", func() error { return stream.Purge(t.Context()) })
		awaitPublish(t, js, "s.a", 900_000)
	})
}

func awaitPublish(t *testing.T, js jetstream.JetStream, subject string, size int) {
	t.Helper()
	testcluster.Await(t, "a publish", func() error {
		_, err := js.Publish(t.Context(), subject, make([]byte, size))
		return err
	})
}

func TestExpiryOnAFailingDiskGetsItsMarker(t *testing.T) {
	faults := map[string]func(*testcluster.Broker) func(){
		"frozen": (*testcluster.Broker).FreezeDisk,
		"full":   fillCompletely,
	}
	for name, fault := range faults {
		for _, alone := range []bool{false, true} {
			runCase(t, fmt.Sprint(name, " alone=", alone), func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{Alone: alone})
				leader := c.Brokers[0]
				c.CreateTopic("other", "partitions=3 replicas=1")
				js, stream := scenario.CreateStream(t, leader, marked)
				if !alone {
					leader = c.Broker(c.WaitInSync("S")[0].Leader)
				}
				scenario.Publish(t, js, "s.kept", "v")
				_, err := js.Publish(t.Context(), "s.lock", nil, jetstream.WithMsgTTL(5*time.Second))
				scenario.Must(t, err)
				repair := sync.OnceFunc(fault(leader))
				defer repair()
				<-time.After(20 * time.Second)
				if alone {
					wantReads(t, stream)
					repair()
				}
				testcluster.Await(t, "the marker", func() error {
					m, err := stream.GetLastMsgForSubject(t.Context(), "s.lock")
					if err == nil && m.Sequence != 3 {
						t.Fatalf("got %+v", m)
					}
					return err
				})
			})
		}
	}
}

// fillCompletely fills a disk until its broker refuses all records. The broker has a partition of the topic "other".
func fillCompletely(b *testcluster.Broker) (free func()) {
	free = b.FillDisk(0)
	for id := range 3 {
		b.Ask(testcluster.Produce(fmt.Sprint("other/", id), testcluster.Batch(strings.Repeat("x", 100_000))))
	}
	return free
}

func wantReads(t *testing.T, stream jetstream.Stream) {
	t.Helper()
	scenario.StreamState(t, stream)
	_, err := stream.GetLastMsgForSubject(t.Context(), "s.kept")
	scenario.Must(t, err)
	_, err = stream.GetLastMsgForSubject(t.Context(), "s.lock")
	if !errors.Is(err, jetstream.ErrMsgNotFound) {
		t.Errorf("the get of the expired message returns %v", err)
	}
}

func TestFrozenBrokerAppliesUsersAndHandsOver(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("t", "replicas=3")
		frozen := c.Broker(c.WaitInSync("t")[0].Leader)
		other := c.Others(frozen)[0]
		defer frozen.FreezeDisk()()
		scenario.Must(t, other.Query("USER ADD root admin=true token=true", new(any)))
		<-time.After(time.Second)
		if frozen.Query("TOPIC LIST", new(any)) == nil {
			t.Error("the frozen broker needs no login")
		}
		<-time.After(10 * time.Second) // only its copy of the metadata hangs
		scenario.Must(t, trouble.HasAll(frozen.Log(), "its disk hangs"))
	})
}

func TestCleanerKeepsASmallDiskUsable(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{Alone: true, DiskBytes: 32 << 20})
			js, _ := scenario.CreateStream(t, c.Brokers[0], marked)
			c.CreateTopic("t", "cleanup=compact")
			for i := range 250 { // half of the disk stays in use, and the rest fills before the first pass
				m := &nats.Msg{Subject: fmt.Sprint("s.", min(i, 80)), Data: make([]byte, 200_000)}
				if compacted {
					m.Header = nats.Header{"Key": {m.Subject}}
					m.Subject = "t"
				}
				testcluster.Await(t, fmt.Sprint("publish ", i), func() error {
					_, err := js.PublishMsg(t.Context(), m, jetstream.WithMsgID(fmt.Sprint(i)))
					return err
				})
			}
			c.Brokers[0].Kill()
			for _, snapshot := range scenario.Glob(c.Brokers[0], filepath.Join(c.Brokers[0].Data, "dedup", "*", "0.[01]")) {
				scenario.Must(t, c.Brokers[0].Files().Remove(snapshot))
			}
			wantDuplicateAfterStart(t, c.Brokers[0], map[bool]string{false: "s.80", true: "t"}[compacted], "100")
		})
	}
}

func TestCleanerSkipsASegmentThatWouldFillTheDisk(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		b := c.Brokers[0]
		c.CreateTopic("t", "")
		js, _ := jetstream.New(scenario.DialNATS(t, b)) // only options fail
		for i := range 10 {
			_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "t", Header: nats.Header{"Key": {fmt.Sprint(i % 9)}}, Data: make([]byte, 500_000)})
			scenario.Must(t, err)
		}
		free := b.FillDisk(3 << 20)
		wantSuccess(t, b, "TOPIC ALTER t cleanup=compact")
		awaitData(t, b, "TOPIC INFO t", "no room for the remaining records")
		free()
		<-time.After(10 * time.Second)
		if got := len(readKept(t, b, "t")); got != 9 {
			t.Errorf("%d records stay", got)
		}
	})
}

// A single server frees the space of acknowledged jobs by itself. A cluster needs a TOPIC TRIM, because its groups are
// unavailable while all its disks are full.
func TestQueueWithOneOpenJobLeavesAFullDisk(t *testing.T) {
	for _, alone := range []bool{true, false} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{Alone: alone, DiskBytes: 32 << 20})
			js, stream := scenario.CreateStream(t, c.Brokers[0],
				jetstream.StreamConfig{Name: "W", Subjects: []string{"w"}, Retention: jetstream.WorkQueuePolicy})
			worker := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
			var jobs []jetstream.Msg
			for range 12 {
				awaitPublish(t, js, "w", 400_000)
				jobs = append(jobs, scenario.PullOne(t, worker))
			}
			for _, b := range c.Brokers {
				b.FillDisk(0)
			}
			_, _ = js.Publish(t.Context(), "w", make([]byte, 900_000)) // it may be refused
			for _, job := range jobs[1:] {
				scenario.Must(t, job.Ack())
			}
			if !alone {
				<-time.After(20 * time.Second)
				wantSuccess(t, c.Brokers[0], "TOPIC TRIM W/0@latest")
				awaitPublish(t, js, "w", 900_000)
				return
			}
			awaitPublish(t, js, "w", 900_000)
			_, err := stream.GetMsg(t.Context(), 1)
			scenario.Must(t, err)
		})
	}
}

func TestPartitionInMemoryRestartsWithoutItsDirectory(t *testing.T) {
	for _, removed := range []bool{false, true} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{})
			c.CreateTopic("m", "storage=memory replicas=1 retention.bytes=1MiB")
			lost := c.Broker(scenario.LeadersOf(t, c.Brokers[0], "m")[0])
			wantSuccess(t, lost, "SEND m old")
			var subscribers []*nats.Subscription
			for _, b := range c.Others(lost) {
				sub, err := scenario.DialNATS(t, b).SubscribeSync("m")
				scenario.Must(t, err)
				subscribers = append(subscribers, sub)
			}
			<-time.After(time.Second)
			lost.Kill()
			<-time.After(2 * c.Options.Session)
			if removed {
				scenario.Must(t, c.Others(lost)[0].Query(fmt.Sprint("CLUSTER REMOVE ", lost.ID), new(any)))
			} else {
				lost.Wipe()
				lost.Start()
			}
			<-time.After(5 * time.Second)
			for i, b := range c.Others(lost) {
				wantSuccess(t, b, "SEND m new")
				if got := readKept(t, b, "m"); len(got) != i+1 || got[0].Offset == 0 {
					t.Errorf("broker %d reads %v", b.ID, got)
				}
				_, err := subscribers[i].NextMsg(time.Minute)
				if err != nil {
					t.Errorf("removed %t: the subscriber at broker %d: %v", removed, b.ID, err)
				}
			}
		})
	}
}

func TestRetentionBySizeKeepsItsBytesAndTheNewestBatch(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		for _, row := range []struct {
			topic, settings string
			want            int
		}{
			{"small", "retention.bytes=100000", 1},
			{"large", "retention.bytes=450000", 3},
			{"memory", "retention.bytes=450000 storage=memory replicas=1", 2},
		} {
			c.CreateTopic(row.topic, row.settings)
			for range 4 {
				c.Brokers[0].Ask(testcluster.Produce(row.topic+"/0", testcluster.Batch(strings.Repeat("x", 200_000))))
			}
			<-time.After(10 * time.Second)
			if got := len(readKept(t, c.Brokers[0], row.topic)); got != row.want {
				t.Errorf("%s keeps %d records, want %d", row.topic, got, row.want)
			}
		}
	})
}

func wantDuplicateAfterStart(t *testing.T, b *testcluster.Broker, subject, id string) {
	t.Helper()
	b.Start()
	js, _ := jetstream.New(scenario.DialNATS(t, b)) // only options fail
	ack, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: subject, Header: nats.Header{"Key": {"k"}}}, jetstream.WithMsgID(id))
	if err != nil || !ack.Duplicate {
		t.Errorf("the retry gets %+v, %v", ack, err)
	}
}

func wantSuccess(t *testing.T, b *testcluster.Broker, request string) {
	t.Helper()
	conn, err := b.Dial()
	scenario.Must(t, err)
	defer conn.Close()
	conn.Send(request)
	answer, err := conn.ReadLine()
	if err != nil || strings.HasPrefix(answer, "-ERR") {
		t.Fatalf("%s: %s, %v", request, answer, err)
	}
}

// readKept returns the records of partition 0 from the start of its log.
func readKept(t *testing.T, b *testcluster.Broker, topic string) (all []testcluster.Record) {
	t.Helper()
	conn, err := b.Dial()
	scenario.Must(t, err)
	defer conn.Close()
	testcluster.Await(t, "a read", func() error {
		var info struct {
			Partitions []struct {
				Start int64 `json:"log_start"`
			}
		}
		err := conn.Query("TOPIC INFO "+topic, &info)
		if err == nil {
			all, err = conn.Get(topic, 0, info.Partitions[0].Start)
		}
		return err
	})
	return all
}

func TestFetchFromEarliestLeavesOutRemovedMessages(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 1})
		var batch record.Builder
		batch.Reset(nil)
		batch.Append(&record.Record{Value: []byte("removed")})
		batch.Append(&record.Record{Value: []byte("kept")})
		wantSuccess(t, b, testcluster.Produce("S/0", batch.Finish(0, 0)))
		if got := scenario.FetchValues(t, b, "S"); fmt.Sprint(got) != "[kept]" {
			t.Errorf("got %v", got)
		}
	})
}

func TestLoweredSizeLimitKeepsTheNewestRecordsOnAFullDisk(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		b := c.Brokers[0]
		c.CreateTopic("other", "partitions=3")
		c.CreateTopic("t", "")
		for range 4 {
			wantSuccess(t, b, "SEND t "+strings.Repeat("x", 100_000))
		}
		wantSuccess(t, b, "TOPIC ALTER t retention.bytes=200000")
		fillCompletely(b)
		<-time.After(20 * time.Second)
		if got := len(readKept(t, b, "t")); got != 2 {
			t.Errorf("%d records stay on the full disk", got)
		}
		wantSuccess(t, b, "TOPIC ALTER t retention.bytes=100000")
		<-time.After(20 * time.Second)
		if got := len(readKept(t, b, "t")); got != 1 {
			t.Errorf("%d records stay with the lower limit", got)
		}
		b.Kill()
		b.Start()
		if got := len(readKept(t, b, "t")); got != 1 {
			t.Errorf("%d records stay after a restart", got)
		}
	})
}

// breakDirectory makes all writes below a directory fail.
func breakDirectory(t *testing.T, b *testcluster.Broker, name string) {
	t.Helper()
	dir := filepath.Join(b.Data, name)
	scenario.Must(t, b.Files().RemoveAll(dir))
	scenario.Must(t, vfs.WriteFile(b.Files(), dir, nil, vfs.Synced))
}

func TestHandoversAreRareWhileAllDisksFail(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		js, _ := scenario.CreateStream(t, c.Brokers[0], marked)
		c.WaitInSync("S")
		_, err := js.Publish(t.Context(), "s.lock", nil, jetstream.WithMsgTTL(5*time.Second))
		scenario.Must(t, err)
		for _, b := range c.Brokers {
			breakDirectory(t, b, "removed")
		}
		<-time.After(time.Minute)
		handovers := 0
		for _, b := range c.Brokers {
			handovers += strings.Count(b.Log(), "hands the partition over")
		}
		if handovers > 6 {
			t.Errorf("%d handovers", handovers)
		}
	})
}

func TestFailedSnapshotLeadsToAHandover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("t", "replicas=3 retention.bytes=100000")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		publishDated(t, leader, "t", time.Now())
		breakDirectory(t, leader, "dedup")
		for range 4 {
			wantSuccess(t, leader, "SEND t "+strings.Repeat("x", 20_000))
			<-time.After(time.Second)
		}
		scenario.Must(t, trouble.HasAll(leader.Log(), "a write to its disk has failed"))
	})
}

func TestLongerReplicaTakesTheTrimBeforeItLeads(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("t", "replicas=3")
		longer := c.Broker(c.WaitInSync("t")[0].Leader)
		others := c.Others(longer)
		wantSuccess(t, longer, "SEND t a")
		wantSuccess(t, longer, "SEND t b")
		c.CutFromPeers(longer)
		wantSuccess(t, longer, testcluster.Produce("t/0 acks=1", testcluster.Batch("c")))
		longer.Kill()
		next := c.Broker(others[0].WaitFor("t", "another leader", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })[0].Leader)
		wantSuccess(t, next, "TOPIC TRIM t/0@1")
		testcluster.PowerLoss(others...)
		c.Heal()
		longer.Start()
		next.Start()
		<-time.After(30 * time.Second)
		if got := readKept(t, next, "t"); fmt.Sprint(got) != "[{1 b} {2 c}]" {
			t.Errorf("got %v", got)
		}
	})
}
