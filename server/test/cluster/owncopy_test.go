package cluster

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// readBytes returns what a broker has read from a source: local or forwarded.
func readBytes(t *testing.T, b *testcluster.Broker, source string) int {
	t.Helper()
	found := regexp.MustCompile(`trunkline_read_bytes_total\{source="` + source + `"\} (\S+)`).FindStringSubmatch(scenario.Metrics(t, b))
	n, err := strconv.ParseFloat(found[1], 64)
	scenario.Must(t, err)
	return int(n)
}

// wantSource checks that a read at a broker uses one source, and not the other.
func wantSource(t *testing.T, b *testcluster.Broker, want string, read func()) {
	t.Helper()
	before := map[string]int{"local": readBytes(t, b, "local"), "forwarded": readBytes(t, b, "forwarded")}
	read()
	for source, n := range before {
		if more := readBytes(t, b, source) - n; (more > 0) != (source == want) {
			t.Errorf("broker %d has read %d %s bytes, and should read only %s ones", b.ID, more, source, want)
		}
	}
}

// wantValues reads partition 0 with GET and with FETCH.
func wantValues(t *testing.T, b *testcluster.Broker, topic string, want ...string) {
	t.Helper()
	var got []string
	for _, r := range b.ReadAll(topic, 0) {
		got = append(got, r.Value)
	}
	if fetched := scenario.FetchValues(t, b, topic); !slices.Equal(got, want) || !slices.Equal(fetched, want) {
		t.Fatalf("broker %d: GET has %q and FETCH %q, want %q", b.ID, got, fetched, want)
	}
}

func TestFollowerReadsAcknowledgedRecordsFromItsReplica(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3, "cluster: {balance: off}"))
		c.CreateTopic("t", "partitions=1 replicas=3")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		var values []string
		for i := range 5 {
			values = append(values, fmt.Sprint(i))
			scenario.Ask(t, leader, "SEND t "+values[i], "+OK")
			follower := c.Others(leader)[i%2]
			wantSource(t, follower, "local", func() { wantValues(t, follower, "t", values...) })
		}

		<-time.After(time.Second) // the followers get the high watermark
		leader.Kill()
		next := c.Others(leader)[0].WaitFor("t", "another broker leads", func(p testcluster.Partition) bool {
			return p.Leader > 0 && p.Leader != leader.ID
		})[0].Leader
		follower := c.Broker(1 + 2 + 3 - leader.ID - next)
		wantValues(t, follower, "t", values...)
		wantSource(t, follower, "local", func() { wantValues(t, follower, "t", values...) }) // the partition is idle
		scenario.Ask(t, c.Broker(next), "TOPIC TRIM t/0@2", "+OK")
		scenario.Ask(t, follower, "GET t/0@0", "-ERR OFFSET_OUT_OF_RANGE")
	})
}

func TestBrokerWithoutAUsableReplicaReadsAtTheLeader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(4, "cluster: {balance: off}"))
		c.CreateTopic("t", "partitions=1 replicas=3")
		at := c.WaitInSync("t")[0]
		leader := c.Broker(at.Leader)
		others := c.Others(leader)
		hasReplica := func(b *testcluster.Broker) bool { return slices.Contains(at.Replicas, b.ID) }
		lagging := others[slices.IndexFunc(others, hasReplica)]
		stranger := slices.DeleteFunc(others, hasReplica)[0]
		scenario.Ask(t, leader, "SEND t a", "+OK")
		wantSource(t, stranger, "forwarded", func() { wantValues(t, stranger, "t", "a") })

		defer lagging.FreezeDisk()()
		testcluster.Await(t, "the follower has left the ISR", func() error {
			if answer := leader.Ask("SEND t/0 b"); answer.Outcome == testcluster.Refused {
				return fmt.Errorf("%s", answer.Line)
			}
			return nil
		})
		leader.WaitFor("t", "the follower has left the ISR", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
		wantValues(t, lagging, "t", "a", "b")
	})
}

func TestFollowerReadsAroundItsDamageAndRepairsIt(t *testing.T) {
	value := strings.Repeat("a", scenario.InRecord)
	const inOffset, inMagic = 7, 16
	for _, at := range []int{scenario.InRecord, inOffset, inMagic} {
		for _, isFetch := range []bool{false, true} {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, scenario.Options(3))
				c.CreateTopic("t", "partitions=1 replicas=3")
				leader := c.Broker(c.WaitInSync("t")[0].Leader)
				follower := c.Others(leader)[0]
				scenario.Ask(t, leader, "SEND t "+value, "+OK")
				scenario.Ask(t, leader, "SEND t b", "+OK")
				<-time.After(time.Second) // a repair needs the high watermark
				isWhole := scenario.FlipByte(t, follower, scenario.SegmentsOf(follower, "t")[0], at)
				read := func() []string { return scenario.Read(t, follower, "t/0@0", 2) }
				if isFetch {
					read = func() []string { return scenario.FetchValues(t, follower, "t") }
				}
				if got := read(); !slices.Equal(got, []string{value, "b"}) {
					t.Fatalf("damage at %d: got %q", at, got)
				}
				<-time.After(5 * time.Second)
				if !isWhole() {
					t.Errorf("damage at %d is not repaired; FETCH: %t", at, isFetch)
				}
			})
		}
	}
}

func TestFollowerRepairsAnOffsetAtTheEndOfAFetch(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "partitions=1 replicas=3")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		follower := c.Others(leader)[0]
		scenario.Ask(t, leader, "SEND t a", "+OK")
		scenario.Ask(t, leader, "SEND t b", "+OK")
		<-time.After(time.Second) // a repair needs the high watermark
		batches, _ := follower.Copy("t", 0)
		file, err := follower.Files().Open(scenario.SegmentsOf(follower, "t")[0], vfs.Write)
		scenario.Must(t, err)
		_, err = file.WriteAt(make([]byte, 8), int64(len(batches)/2)) // the second batch now begins at offset 0
		scenario.Must(t, errors.Join(err, file.Close()))
		if got := scenario.FetchValues(t, follower, "t"); !slices.Equal(got, []string{"a", "b"}) {
			t.Fatalf("got %q", got)
		}
		<-time.After(5 * time.Second)
		wantSource(t, follower, "local", func() { wantValues(t, follower, "t", "a", "b") })
	})
}

func TestFormerLeaderServesNoneOfItsDivergedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3, "cluster: {balance: off}"))
		c.CreateTopic("t", "partitions=1 replicas=3")
		former := c.Broker(c.WaitInSync("t")[0].Leader)
		scenario.Ask(t, former, "SEND t a", "+OK")
		c.Isolate(former)
		former.Ask("SEND t/0 lost")
		other := c.Others(former)[0]
		other.WaitFor("t", "another broker leads", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != former.ID })
		scenario.Ask(t, other, "SEND t b", "+OK t/0@1 ")
		c.DropCut()
		c.Heal()
		for range 200 {
			if conn, err := former.Dial(); err == nil {
				if got, _ := conn.Get("t", 0, 1); len(got) > 0 && got[0].Value != "b" {
					t.Fatalf("got %v", got)
				}
				conn.Close()
			}
			<-time.After(10 * time.Millisecond)
		}
		c.WaitInSync("t")
		wantValues(t, former, "t", "a", "b")
	})
}

// A consumer's coordinator reads without a Refresh, so it needs the deletions with each read.
func TestConsumersAtFollowersGetNoDeletedMessage(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		js, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Replicas: 3})
		scenario.Publish(t, js, "s", "a", "b", "c", "d")
		scenario.Must(t, stream.DeleteMsg(t.Context(), 4))
		var consumers []jetstream.Consumer
		for i := range 9 { // they have different coordinators
			consumers = append(consumers, scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i)}))
			scenario.WantFetch(t, consumers[i], "s=a")
		}
		<-time.After(time.Minute) // no broker watches the log any more
		scenario.Must(t, stream.DeleteMsg(t.Context(), 2))
		for _, consumer := range consumers {
			scenario.WantFetch(t, consumer, "s=c")
		}
	})
}
