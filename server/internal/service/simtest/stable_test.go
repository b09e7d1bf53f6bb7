package simtest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// askAny sends a request of Kafka's protocol to one broker after the other, until one accepts it.
func askAny(t *testing.T, c *testcluster.Cluster, r kmsg.Request) (res kmsg.Response) {
	t.Helper()
	turn := 0
	testcluster.Await(t, kmsg.NameForKey(r.Key()), func() error {
		turn++
		nc, err := c.DialContext(t.Context(), "tcp", c.Brokers[turn%len(c.Brokers)].Kafka)
		if err != nil {
			return err
		}
		defer func() { _ = nc.Close() }()
		res = kafkaconn.New(t, nc).Ask(r)
		return kerr.ErrorForCode(kafkaconn.Code(res))
	})
	return res
}

// stepwise writes transactions to t/0, one request at a time.
type stepwise struct {
	t        *testing.T
	cluster  *testcluster.Cluster
	name     string
	id       int64
	epoch    int16
	sequence int32
}

func newStepwise(t *testing.T, c *testcluster.Cluster, name string) *stepwise {
	askAny(t, c, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: name, CoordinatorType: 1})
	r := &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: &name, TransactionTimeoutMillis: 3_600_000, ProducerID: -1, ProducerEpoch: -1}
	res := askAny(t, c, r).(*kmsg.InitProducerIDResponse)
	return &stepwise{t: t, cluster: c, name: name, id: res.ProducerID, epoch: res.ProducerEpoch}
}

func (w *stepwise) request(topic, value string) *kmsg.ProduceRequest {
	b := testcluster.Batch(value)
	b.SetProducer(w.id, w.epoch, w.sequence)
	b.SetTransactional(true)
	r := kafkaconn.Produce(topic, 0, b)
	r.TransactionID = &w.name
	return r
}

func (w *stepwise) send(value string) *stepwise {
	w.t.Helper()
	askAny(w.t, w.cluster, w.request("t", value))
	w.sequence++
	return w
}

func (w *stepwise) end(commit bool) {
	w.t.Helper()
	r := &kmsg.EndTxnRequest{Version: 5, TransactionalID: w.name, ProducerID: w.id, ProducerEpoch: w.epoch, Commit: commit}
	w.epoch = askAny(w.t, w.cluster, r).(*kmsg.EndTxnResponse).ProducerEpoch
	w.sequence = 0
}

// wantReadable reads t/0 in several ways, as soon as it has a stable offset.
func wantReadable(t *testing.T, stable int, want string, brokers ...*testcluster.Broker) {
	t.Helper()
	values := strings.Fields(want)
	for _, b := range brokers {
		scenario.AwaitAnswer(t, b, "OFFSETS t/0@latest", fmt.Sprintf(`"offset":%d,`, stable))
		scenario.WantMessages(t, b, "t", want)
		for from, expected := range map[string]string{"earliest": want, "0": want, "1h": want, "-1": values[len(values)-1], "latest": ""} {
			if got := strings.Join(scenario.Read(t, b, "t/0@"+from, 99), " "); got != expected {
				t.Errorf("broker %d from %s: %q, want %q", b.ID, from, got, expected)
			}
		}
		if got := consumeToLatest(t, b); got != want {
			t.Errorf("the Go client gets %q at broker %d, want %q", got, b.ID, want)
		}
		var info answer.Topic
		scenario.Must(t, b.Query("TOPIC INFO t", &info))
		if e := info.Partitions[0].Extent; int(e.HighWatermark) != stable || int(e.Hidden) != stable-len(values) {
			t.Errorf("broker %d describes %+v", b.ID, e)
		}
	}
}

func consumeToLatest(t *testing.T, b *testcluster.Broker) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	client, err := trunkline.Dial(ctx, b.Address, trunkline.WithDialer(b.DialContext))
	scenario.Must(t, err)
	defer func() { _ = client.Close() }()
	consumer, err := client.NewConsumer(ctx, []string{"t@earliest"}, trunkline.UntilLatest())
	scenario.Must(t, err)
	defer consumer.Close()
	var values []string
	for r, err := range consumer.Records(ctx) {
		scenario.Must(t, err)
		values = append(values, string(r.Value))
	}
	scenario.Must(t, ctx.Err())
	return strings.Join(values, " ")
}

// kafkaView describes the answers of Fetch and ListOffsets for t/0.
func kafkaView(t *testing.T, c *testcluster.Cluster, isolation int8, from int64) string {
	fetch := kafkaconn.Fetch("t", 0, from)
	fetch.IsolationLevel = isolation
	p := askAny(t, c, fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	records := int32(0)
	for b := record.Batch(p.RecordBatches); len(b) > 0; b = b[b.Size():] {
		records += b.Count()
	}
	var aborted []int64
	for _, a := range p.AbortedTransactions {
		aborted = append(aborted, a.FirstOffset)
	}
	list := kafkaconn.ListOffsets("t", 0, -1)
	list.IsolationLevel = isolation
	latest := askAny(t, c, list).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
	return fmt.Sprintf("%d records, aborted %v, stable %d of %d, latest %d", records, aborted, p.LastStableOffset, p.HighWatermark, latest)
}

// writeMixed writes the offsets 0 to 4, of which only "a" is committed, and leaves a transaction open at 5.
func writeMixed(t *testing.T, c *testcluster.Cluster) *stepwise {
	one := newStepwise(t, c, "one").send("aborted")
	two := newStepwise(t, c, "two").send("a")
	one.send("aborted").end(false)
	two.end(true)
	return one.send("undecided")
}

func TestReadersAtEveryBrokerSeeOnlyCommittedRecords(t *testing.T) {
	for _, settings := range []string{"replicas=2", "replicas=1 storage=memory retention.bytes=1MiB"} {
		t.Run(settings, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{Kafka: true})
				c.CreateTopic("t", "partitions=1 "+settings)
				var subscribers []*harness.Line
				for _, b := range c.Brokers {
					subscribers = append(subscribers, b.Line())
					scenario.ExpectOK(t, subscribers[b.ID-1], "SUB t 1")
				}
				open := writeMixed(t, c)
				for _, b := range c.Brokers {
					scenario.Ask(t, b, fmt.Sprint("SEND t ", b.ID), "+OK")
					scenario.Ask(t, b, "TOPIC TRIM t/0@6", "-ERR OFFSET_OUT_OF_RANGE")
				}
				waiting := c.Brokers[0].Line()
				scenario.ExpectOK(t, waiting, "SUB t@8 1")
				<-time.After(2 * time.Second)
				wantReadable(t, 5, "a", c.Brokers...)
				got := []string{kafkaView(t, c, 0, 0), kafkaView(t, c, 1, 2), kafkaView(t, c, 1, 4), kafkaView(t, c, 1, 7)}
				open.end(false)
				wantReadable(t, 10, "a 1 2 3", c.Brokers...)
				got = append(got, kafkaView(t, c, 1, 0))
				for i, want := range []string{
					"9 records, aborted [], stable 5 of 9, latest 9",
					"3 records, aborted [0], stable 5 of 9, latest 5",
					"1 records, aborted [], stable 5 of 9, latest 5",
					"0 records, aborted [], stable 5 of 9, latest 5",
					"10 records, aborted [0 5], stable 10 of 10, latest 10",
				} {
					if got[i] != want {
						t.Errorf("Kafka's client gets %s; want %s", got[i], want)
					}
				}
				for _, l := range subscribers {
					wantDelivered(t, l, "a", "1", "2", "3")
				}
				wantDelivered(t, waiting, "3")
			})
		})
	}
}

func wantDelivered(t *testing.T, l *harness.Line, values ...string) {
	t.Helper()
	for _, want := range values {
		if head, got := l.Read(), l.Read(); got != want {
			t.Fatalf("got %s %q, want %q", head, got, want)
		}
	}
}

const checkpointFiles = "dedup/*/0.transactions.*"

func TestOutcomesSurviveFailoverLostCheckpointsDamageAndMoves(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		c.CreateTopic("t", "partitions=1 replicas=3")
		first := c.Broker(c.WaitInSync("t")[0].Leader)
		open := writeMixed(t, c)
		c.WaitReplicated()
		first.Kill()
		wantReadable(t, 5, "a", c.Others(first)...)
		open.end(false)
		open.send("b")
		first.Start()
		c.WaitInSync("t")
		for _, b := range c.Brokers {
			b.Stop()
		}
		for _, path := range scenario.Glob(first, checkpointFiles) {
			scenario.Must(t, first.Files().Remove(path))
		}
		scenario.FlipByte(t, first, scenario.SegmentsOf(first, "t")[0], record.HeaderBytes+8)
		c.StartAll()
		wantReadable(t, 7, "a", c.Brokers...)
		scenario.AwaitEqualFiles(t, "t", c.Brokers...)

		added := c.Add()
		c.WaitConnected()
		others := c.Others(first)
		scenario.Must(t, added.Query(fmt.Sprintf("CLUSTER MOVE t/0 to=%d,%d,%d", added.ID, first.ID, others[0].ID), new(any)))
		scenario.AwaitMoved(t, added)
		wantReadable(t, 7, "a", c.Brokers...)
		open.end(true)
		wantReadable(t, 9, "a b", c.Brokers...)
		harness.Eventually(t, "the checkpoints go with the replica", func() bool { return len(scenario.Glob(others[1], checkpointFiles)) == 0 })
		scenario.Ask(t, first, "TOPIC DELETE t", "+OK")
		harness.Eventually(t, "the checkpoints go with the topic", func() bool { return len(scenario.Glob(first, checkpointFiles)) == 0 })
	})
}

func TestRetentionWaitsForOpenTransaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t segment.bytes=64KiB retention.bytes=128KiB", "+OK")
		open := writeMixed(t, c)
		scenario.FillTo(t, b, "t", 1<<20)
		b.Kill()
		b.Start()
		wantReadable(t, 5, "a", b)
		<-time.After(time.Minute)
		wantReadable(t, 5, "a", b)
		open.end(false)
		<-time.After(2 * time.Minute)
		scenario.Ask(t, b, "GET t/0@6", "-ERR OFFSET_OUT_OF_RANGE")
		if got, want := len(scenario.FetchValues(t, b, "t")), len(scenario.Read(t, b, "t/0@earliest", 99)); got != want || got == 0 {
			t.Errorf("FETCH has %d records, and GET %d", got, want)
		}
	})
}

func TestStreamWithTransactionsHidesRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		b := c.Brokers[0]
		config := jetstream.StreamConfig{Name: "t", Subjects: []string{"t", "s.*"}}
		js, stream := scenario.CreateStream(t, b, config)
		nc := scenario.DialNATS(t, b)
		core, err := nc.SubscribeSync("t")
		scenario.Must(t, cmp.Or(err, nc.Flush()))
		writeMixed(t, c)
		if m, err := core.NextMsg(time.Minute); err == nil { // batches never reach live subscribers
			t.Errorf("a live subscriber gets %+v", m)
		}
		askAny(t, c, kafkaconn.AlterConfigs("t", "retention.ms=86400000"))
		config.MaxAge = 24 * time.Hour
		config.Description = "changed"
		_, err = js.UpdateStream(t.Context(), config)
		scenario.Must(t, err)

		last, err := stream.GetLastMsgForSubject(t.Context(), "t")
		scenario.Must(t, err)
		info, err := stream.Info(t.Context(), jetstream.WithSubjectFilter(">"))
		if err != nil || string(last.Data) != "a" || info.State.Subjects["t"] != 1 || !info.State.LastTime.Equal(last.Time) {
			t.Errorf("last message %+v, %+v, %v", last, info, err)
		}
		b.Stop()
		b.Start()
		wantReadable(t, 5, "a", b)
		res, err := b.HTTPClient().Get("http://" + b.HTTP + "/v1/topics/t/records?from=0@0")
		scenario.Must(t, err)
		page, err := io.ReadAll(res.Body)
		scenario.Must(t, cmp.Or(err, res.Body.Close()))
		if text := string(page); !strings.Contains(text, `"next":"0@5","scanned":1,"remaining":0,"warnings":[{"code":"TRANSACTION_BUSY"`) {
			t.Errorf("HTTP: %s", text)
		}
	})
}

func TestStreamsThatRemoveMessagesRefuseTransactionsByName(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		w := newStepwise(t, c, "one")
		nc, err := c.DialContext(t.Context(), "tcp", c.Brokers[0].Kafka)
		scenario.Must(t, err)
		k := kafkaconn.New(t, nc)
		for want, config := range map[string]jetstream.StreamConfig{
			"key-value store":    {Name: "KV_a", MaxMsgsPerSubject: 1},
			"object store":       {Name: "OBJ_a", AllowRollup: true},
			"work queue":         {Name: "work", Retention: jetstream.WorkQueuePolicy},
			"interest stream":    {Name: "interest", Retention: jetstream.InterestPolicy},
			"stream with limits": {Name: "limited", MaxMsgs: 5},
		} {
			scenario.CreateStream(t, c.Brokers[0], config)
			p := k.Ask(w.request(config.Name, "a")).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			if p.ErrorMessage == nil || !strings.Contains(*p.ErrorMessage, want) {
				t.Errorf("%s: %+v", want, p)
			}
		}
	})
}

func TestSlowSubscriberGetsErrorForTrimmedRecordsAndNoAbortedOne(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		w := newStepwise(t, c, "one")
		for range 8 {
			scenario.FillTo(t, b, "t", 1<<20)
			w.send("aborted").end(false)
		}
		slow := b.Line()
		scenario.ExpectOK(t, slow, "SUB t@0 1")
		<-time.After(time.Second)
		scenario.Ask(t, b, "TOPIC TRIM t/0@latest", "+OK")
		scenario.Ask(t, b, "SEND t last", "+OK")
		<-time.After(2 * time.Second)
		for line := ""; !strings.Contains(line, "OFFSET_OUT_OF_RANGE"); line = slow.Read() {
			if line == "aborted" || line == "last" {
				t.Fatalf("got %q before an error", line)
			}
		}
		wantDelivered(t, slow, "last")
	})
}

func TestFormerLeaderForgetsTruncatedTransaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		c.CreateTopic("t", "partitions=1 replicas=3")
		first := c.Broker(c.WaitInSync("t")[0].Leader)
		others := c.Others(first)
		open := writeMixed(t, c)
		c.WaitReplicated()
		nc, err := c.DialContext(t.Context(), "tcp", first.Kafka)
		scenario.Must(t, err)
		k := kafkaconn.New(t, nc)
		wantProduced(t, k, open.request("t", "aborted"), nil) // the connection's next batch needs no coordinator
		open.sequence++
		testcluster.Kill(others...)
		k.Send(open.request("t", "lost"))
		harness.Eventually(t, "only the leader has offset 7", func() bool {
			_, records := first.Copy("t", 0)
			return records[len(records)-1].Offset == 7
		})
		first.Stop()
		for _, b := range others {
			b.Start()
		}
		wantReadable(t, 5, "a", others...)
		scenario.Ask(t, others[0], "SEND t b", "+OK t/0@7")
		first.Start()
		c.WaitInSync("t")
		open.end(false)
		scenario.Must(t, first.Query(fmt.Sprintf("CLUSTER MOVE t/0 to=%d,%d,%d", first.ID, others[0].ID, others[1].ID), new(any)))
		first.WaitFor("t", "it leads again", func(p testcluster.Partition) bool { return p.Leader == first.ID })
		wantReadable(t, 9, "a b", c.Brokers...)
	})
}
