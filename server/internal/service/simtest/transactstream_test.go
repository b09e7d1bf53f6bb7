package simtest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func aloneAndInCluster(t *testing.T, test func(*testing.T, *testcluster.Cluster)) {
	for name, isAlone := range map[string]bool{"alone": true, "cluster": false} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) { test(t, sim.Start(t, testcluster.Options{Alone: isAlone, Kafka: true})) })
		})
	}
}

func wantDelayed(t *testing.T, err error) {
	t.Helper()
	api, ok := errors.AsType[*jetstream.APIError](err)
	if !ok || api.Code != 503 || !strings.Contains(api.Description, "open transaction") {
		t.Errorf("got %v, want a retriable error that names the transaction", err)
	}
}

// commitValues stores values as one batch of a transaction.
func commitValues(t *testing.T, b *testcluster.Broker, values ...string) {
	t.Helper()
	l := b.Line()
	scenario.ExpectOK(t, l, "BEGIN")
	for _, value := range values {
		scenario.Request(t, l, "SEND t "+value, "+OK…")
	}
	scenario.Request(t, l, "COMMIT", "+OK…")
}

// wantKafkaValues reads t/0 without filtering aborted records.
func wantKafkaValues(t *testing.T, c *testcluster.Cluster, want string) {
	t.Helper()
	var got []string
	from := askAny(t, c, kafkaconn.ListOffsets("t", 0, -2)).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
	for end := from + 1; from < end; {
		fetch := kafkaconn.Fetch("t", 0, from)
		fetch.IsolationLevel = 1
		p := askAny(t, c, fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if len(p.AbortedTransactions) > 0 || len(p.RecordBatches) == 0 {
			t.Fatalf("from %d: %+v", from, p)
		}
		end = p.LastStableOffset
		for b := record.Batch(p.RecordBatches); len(b) > 0; b = b[b.Size():] {
			var r record.Record
			records := record.NewIterator(b[:b.Size()])
			for _, ok := records.Next(&r); ok && !b.Control(); _, ok = records.Next(&r) {
				got = append(got, string(r.Value))
			}
			from = int64(b.NextOffset())
		}
	}
	if strings.Join(got, " ") != want {
		t.Errorf("Kafka's fetch has %q, want %q", got, want)
	}
}

func TestExpectationsWaitForTransactionsAndIgnoreAbortedMessages(t *testing.T) {
	aloneAndInCluster(t, func(t *testing.T, c *testcluster.Cluster) {
		js, _ := scenario.CreateStream(t, c.Brokers[len(c.Brokers)-1], jetstream.StreamConfig{Name: "t"})
		last, err := js.Publish(t.Context(), "t", nil, jetstream.WithMsgID("first"))
		scenario.Must(t, err)
		w := newStepwise(t, c, "one")
		byID := func(uint64) jetstream.PublishOpt { return jetstream.WithExpectLastMsgID("first") }
		byMarker := func(seq uint64) jetstream.PublishOpt { return jetstream.WithExpectLastSequence(seq + 2) }
		bySubject := jetstream.WithExpectLastSequencePerSubject
		for _, expect := range []func(uint64) jetstream.PublishOpt{byID, bySubject, bySubject, byMarker, jetstream.WithExpectLastSequence} {
			condition := expect(last.Sequence)
			w.send("aborted")
			_, err = js.Publish(t.Context(), "t", nil, condition)
			wantDelayed(t, err)
			w.end(false)
			last, err = js.Publish(t.Context(), "t", nil, condition)
			scenario.Must(t, err)
			if _, err := js.Publish(t.Context(), "t", nil, condition); err == nil {
				t.Error("an expectation holds twice")
			}
		}
		w.send("committed").end(true)
		for _, stale := range []jetstream.PublishOpt{bySubject(last.Sequence), jetstream.WithExpectLastSequence(last.Sequence)} {
			_, err = js.Publish(t.Context(), "t", nil, stale)
			scenario.WantAPIError(t, err, jetstream.JSErrCodeStreamWrongLastSequence)
		}
		_, err = js.Publish(t.Context(), "t", nil, bySubject(last.Sequence+1))
		scenario.Must(t, err)
	})
}

func TestDeletionsAndTransactionsAlternateAcrossCleaningAndRestarts(t *testing.T) {
	aloneAndInCluster(t, func(t *testing.T, c *testcluster.Cluster) {
		b := c.Brokers[0]
		js, stream := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "t", Subjects: []string{"t", "other"}})
		want := func(values string) {
			t.Helper()
			for _, b := range c.Brokers {
				scenario.WantMessages(t, b, "t", values)
				awaitValues(t, b, "t", 0, strings.Fields(values)...)
			}
			wantKafkaValues(t, c, values)
		}
		commitValues(t, b, "first", "deleted")
		open := writeMixed(t, c)
		scenario.Publish(t, js, "other", "purged")
		scenario.Must(t, stream.DeleteMsg(t.Context(), 2))
		wantDelayed(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject("other")))
		if err := stream.DeleteMsg(t.Context(), 10); err == nil || !strings.Contains(err.Error(), "open transaction") {
			t.Errorf("the deletion of a delayed message returns %v", err)
		}
		want("first a")
		open.end(false)
		open.send("b")
		scenario.Publish(t, js, "other", "purged")
		open.send("c").end(true)
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject("other")))
		want("first a b c")
		scenario.Ask(t, b, "TOPIC COMPACT t", "+OK")
		<-time.After(10 * time.Second)
		open.send("aborted")
		testcluster.PowerLoss(c.Brokers...)
		c.StartAll()
		open.end(false)
		open.send("d").end(true)
		<-time.After(10 * time.Second)
		want("first a b c d")
	})
}

func TestLimitsCountOnlyCommittedMessagesAndSuspendTransactions(t *testing.T) {
	aloneAndInCluster(t, func(t *testing.T, c *testcluster.Cluster) {
		b := c.Brokers[0]
		js, _ := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "t"})
		scenario.Publish(t, js, "t", "old")
		open := writeMixed(t, c)
		_, err := js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "t", MaxMsgs: 2})
		scenario.Must(t, err)
		scenario.Publish(t, js, "t", "b")
		open.end(false)
		scenario.WantMessages(t, b, "t", "a b")
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "refused_transactions")
		l := b.Line()
		scenario.ExpectOK(t, l, "BEGIN")
		scenario.Request(t, l, "SEND t refused", "-ERR NOT_SUPPORTED…")
		_, err = js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "t"})
		scenario.Must(t, err)
		commitValues(t, b, "c")
		scenario.WantMessages(t, b, "t", "a b c")
	})
}
