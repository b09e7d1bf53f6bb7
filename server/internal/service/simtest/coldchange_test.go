package simtest

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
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

		scenario.Must(t, c.Brokers[0].Query("TIER TAKEOVER t force=true", new(any)))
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
		scenario.Ask(t, b, "GROUP CREATE t:workers share=records ack=none start=earliest", "+OK")
		<-time.After(10 * time.Second) // they are evicted
		c.hang()
		scenario.Ask(t, b, fmt.Sprintf("SEND t/%d new", cold), "+OK")
		for _, request := range []string{fmt.Sprintf("%s t/%d@0", fetch, cold), "SUB t@earliest 1", "SUB t workers 1"} {
			l := b.Line()
			begin := time.Now()
			for line := l.Ask(request); line != "new" && !strings.Contains(line, fmt.Sprint(" t/", cold)); {
				line = l.Read()
			}
			if took := time.Since(begin); took > time.Second { // of the fake clock
				t.Errorf("%.25s has taken %v", request, took)
			}
			_ = l.Conn().Close()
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

func TestColdObjectWithoutAnIndexIsSearchedInParts(t *testing.T) {
	const thousands, partMax = 300, 1 << 18
	for subject, settings := range map[string]string{"t": "", "s.bulk": " subjects=s.>"} {
		runCold(t, "partitions=1 replicas=1"+settings, func(t *testing.T, c coldCluster) {
			b := c.leader()
			scenario.Ask(t, b, "TOPIC ALTER t segment.time=1h", "+OK")
			fillSubject(t, b, thousands)
			scenario.Ask(t, b, "TOPIC ALTER t segment.time=1s", "+OK")
			c.evict()
			key := path.Dir(c.objects()[0]) + "/manifest"
			content, _ := c.bucket.Read(key)
			m, err := manifest.Decode(content)
			scenario.Must(t, err)
			m.Objects[0].IndexBytes = 0 // as for an object that has replaced a hole
			c.bucket.Write(key, m.Encode())
			c.restart(b)

			for next := record.Offset(0); next < thousands*1000; {
				found, err := c.partitionAt(b).Tiering().UploadedSubjects(t.Context(), c.partitionAt(b), next, nil, 0)
				scenario.Must(t, err)
				if found.Base != next || found.Next-found.Base > partMax {
					t.Fatalf("the index for offset %d has the offsets %d to %d", next, found.Base, found.Next-1)
				}
				scenario.Must(t, found.List.Find(nil, func(got []byte, records []uint32) {
					for _, distance := range records {
						if string(got) != subject || found.Base+record.Offset(distance) != next {
							t.Fatalf("the index has %s at %d+%d, want %s at %d", got, found.Base, distance, subject, next)
						}
						next++
					}
				}))
				if next != found.Next {
					t.Fatalf("the records of an index end at %d, want %d", next, found.Next)
				}
			}
			_, stream := streamAt(t, c.Others(b)[0])
			info, err := stream.Info(t.Context(), jetstream.WithSubjectFilter(subject))
			scenario.Must(t, err)
			if n := info.State.Subjects[subject]; n != thousands*1000 {
				t.Errorf("%s has %d messages", subject, n)
			}
		})
	}
}

func TestColdStreamCannotBeAttachedWithOtherSubjects(t *testing.T) {
	runCold(t, "partitions=1 subjects=s.>", func(t *testing.T, c coldCluster) {
		b := c.Brokers[0]
		if got := scenario.Query(b, "TIER ATTACH t as=twin"); !strings.Contains(got, "keeps its subjects") {
			t.Error(got)
		}
	})
}
