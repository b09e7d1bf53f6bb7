package simtest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// wantNext reads one record.
func wantNext(t *testing.T, cur *cursor.Cursor, want string) {
	t.Helper()
	var r record.Record
	if _, _, err := cur.Record(t.Context(), cur.Partition().ReadBound(), &r); err != nil || string(r.Value) != want {
		t.Fatalf("the reader gets %q, %v; want %q", r.Value, err, want)
	}
}

func TestColdReaderContinuesAfterATakeover(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		scenario.Ask(t, c.leader(), "SEND t a", "+OK")
		c.evict()
		c = c.successor()
		scenario.Must(t, c.Brokers[0].Query("TIER ATTACH t", new(any)))
		slow := cursor.New(c.partitionAt(c.leader()), 0)
		defer slow.Release()
		wantNext(t, &slow, "a")

		scenario.Must(t, c.Brokers[0].Query("TIER TAKEOVER t", new(any)))
		scenario.Ask(t, c.leader(), "SEND t b", "+OK")
		c.evict()
		wantNext(t, &slow, "b")
	})
}

func TestColdReaderFindsItsRecordsDeletedAfterTierOff(t *testing.T) {
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		b := c.leader()
		for _, value := range []string{"a", "b"} {
			scenario.Ask(t, b, "SEND t "+value, "+OK")
			c.evict()
		}
		slow := cursor.New(c.partitionAt(b), 0)
		defer slow.Release()
		wantNext(t, &slow, "a")

		scenario.Ask(t, b, "TOPIC ALTER t tier=off accept_delete=true", "+OK")
		var r record.Record
		if _, _, err := slow.Record(t.Context(), 2, &r); !errors.Is(err, storage.ErrOffsetOutOfRange) {
			t.Errorf("the reader gets %q, %v", r.Value, err)
		}
	})
}

func TestColdSearchWorksAfterAnElectionThatGivesUpTheBucket(t *testing.T) {
	runCold(t, "partitions=1 replicas=2 min.insync=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		leader := c.leader()
		replicas := c.WaitInSync("t")[0].Replicas
		winner := c.Broker(replicas[0] + replicas[1] - leader.ID)
		third := c.Broker(1 + 2 + 3 - leader.ID - winner.ID)
		js, _ := streamAt(t, third)
		scenario.Ask(t, third, "TOPIC ALTER t segment.time=1h", "+OK")
		scenario.Publish(t, js, "s.rare", "a")
		winner.Kill()
		third.WaitFor("t", "one replica is in sync", func(p testcluster.Partition) bool { return len(p.ISR) == 1 })
		fillSubject(t, third, 1)
		scenario.Ask(t, third, "TOPIC ALTER t segment.time=1s", "+OK")
		scenario.AwaitAnswer(t, third, "TOPIC INFO t", `"local_start":1001`)
		wantRead(t, third, "s.rare@earliest", "a")

		leader.Kill()
		winner.Start()
		scenario.AwaitAnswer(t, third, "TOPIC ALTER t tier=off accept_delete=true", "+OK")
		scenario.AwaitAnswer(t, third, "CLUSTER ELECT t/0 unclean=true", "log_end")
		scenario.Publish(t, js, "s.rare", "b")
		wantRead(t, third, "s.rare@earliest", "a b")
	})
}

func TestColdRecordWithoutSubjectHasTheNameUnderWhichItIsAttached(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		scenario.Ask(t, c.leader(), "SEND t a", "+OK")
		c.evict()
		c = c.successor()
		scenario.Must(t, c.Brokers[0].Query("TIER ATTACH t as=renamed", new(any)))
		js, err := jetstream.New(scenario.DialNATS(t, c.Brokers[0]))
		scenario.Must(t, err)
		stream, err := js.Stream(t.Context(), "renamed")
		scenario.Must(t, err)
		_, err = stream.GetLastMsgForSubject(t.Context(), "renamed")
		scenario.Must(t, err)
	})
}

func TestColdPartitionsDoNotAddUpTheirDelays(t *testing.T) {
	const cold = 30
	runCold(t, fmt.Sprintf("partitions=%d replicas=1", cold+1), func(t *testing.T, c coldCluster) {
		b := c.Brokers[0]
		fetch := "FETCH"
		for id := range cold {
			scenario.Ask(t, b, fmt.Sprintf("SEND t/%d old", id), "+OK")
			fetch += fmt.Sprintf(" t/%d@0", id)
		}
		<-time.After(10 * time.Second) // they are evicted
		c.hang()
		scenario.Ask(t, b, fmt.Sprintf("SEND t/%d new", cold), "+OK")
		for _, request := range []string{fmt.Sprintf("%s t/%d@0", fetch, cold), "SUB t@earliest 1"} {
			l := b.Line()
			begin := time.Now()
			for line := l.Ask(request); !strings.Contains(line, fmt.Sprint(" t/", cold)); {
				line = l.Read()
			}
			if took := time.Since(begin); took > time.Second { // of the fake clock
				t.Errorf("%.5s has taken %v", request, took)
			}
			<-time.After(time.Minute) // the downloads fail
		}
	})
}

func TestColdSearchWorksAtABrokerThatWasStoppedWhileTheBucketWasGivenUp(t *testing.T) {
	runCold(t, "partitions=1 replicas=2 min.insync=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		leader := c.leader()
		replicas := c.WaitInSync("t")[0].Replicas
		winner := c.Broker(replicas[0] + replicas[1] - leader.ID)
		third := c.Broker(1 + 2 + 3 - leader.ID - winner.ID)
		js, _ := streamAt(t, leader)
		scenario.Ask(t, leader, "TOPIC ALTER t local.bytes=1GiB", "+OK")
		scenario.Publish(t, js, "s.rare", "a")
		<-time.After(5 * time.Second) // it is uploaded
		scenario.Ask(t, leader, "TOPIC ALTER t segment.time=1h", "+OK")
		scenario.Publish(t, js, "s.rare", "b")
		winner.Stop()
		scenario.Ask(t, leader, "TOPIC ALTER t local.bytes=0", "+OK")
		scenario.AwaitAnswer(t, leader, "TOPIC INFO t", `"local_start":1`)
		third.Stop()
		third.Start()
		scenario.AwaitAnswer(t, third, "OFFSETS t", `"high_watermark":2`)
		wantRead(t, third, "s.rare@earliest", "a b")
		<-time.After(6 * time.Minute) // it saves its idle index, which lacks the evicted record
		third.Stop()

		leader.Kill()
		winner.Start()
		scenario.AwaitAnswer(t, winner, "TOPIC ALTER t tier=off accept_delete=true", "+OK")
		scenario.AwaitAnswer(t, winner, "CLUSTER ELECT t/0 unclean=true", "log_end")
		third.Start()
		scenario.AwaitAnswer(t, third, "OFFSETS t", `"log_start":0,`)
		wantRead(t, third, "s.rare@earliest", "a b")
	})
}
