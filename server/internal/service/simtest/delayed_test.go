package simtest

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTimeFindsRecordsThatTransactionDelays(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		first := c.Brokers[0]
		_, stream := scenario.CreateStream(t, first, jetstream.StreamConfig{Name: "t", Replicas: 2})
		open := writeMixed(t, c)
		scenario.Ask(t, first, "SEND t old", "+OK")
		<-time.After(5 * time.Second)
		since := time.Now()
		from := "t@" + since.UTC().Format(time.RFC3339)
		var subscribers []*harness.Line
		for _, b := range c.Brokers {
			scenario.AwaitAnswer(t, b, "OFFSETS "+from, `"offset":7,`)
			subscribers = append(subscribers, b.Line())
			scenario.ExpectOK(t, subscribers[b.ID-1], "SUB "+from+" 1")
		}
		scenario.Ask(t, first, "SEND t new", "+OK")
		for _, b := range c.Brokers {
			scenario.AwaitAnswer(t, b, "TOPIC INFO t", `"delayed":3`)
			scenario.AwaitAnswer(t, b, "OFFSETS "+from, `"offset":7,"timestamp":null`)
		}
		client, err := trunkline.Dial(t.Context(), first.Address, trunkline.WithDialer(first.DialContext))
		scenario.Must(t, err)
		defer func() { _ = client.Close() }()
		bounded, err := client.NewConsumer(t.Context(), []string{from}, trunkline.UntilLatest())
		scenario.Must(t, err)
		defer bounded.Close()
		for r, err := range bounded.Records(t.Context()) {
			t.Fatalf("got %v, %v", r, err)
		}
		consumer, err := stream.CreateConsumer(t.Context(),
			jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: &since})
		scenario.Must(t, err)
		open.end(true)
		for _, l := range subscribers {
			if head := l.Read(); !strings.Contains(head, "MSG t/0@7 ") {
				t.Errorf("got %s", head)
			}
		}
		if m, err := consumer.Next(); err != nil || string(m.Data()) != "new" {
			t.Errorf("got %v, %v", m, err)
		}
	})
}

func TestDeletionsAndConsoleReportOpenTransaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		b := c.Brokers[0]
		_, stream := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "t"})
		open := writeMixed(t, c)
		scenario.Ask(t, b, "SEND t plain", "+OK")
		for path, want := range map[string]string{"": "from t/0@5 on wait", "?from=5": "appear when it ends", "/delete": "at most 3 records"} {
			res, err := b.HTTPClient().Get("http://" + b.HTTP + "/topics/t" + path)
			scenario.Must(t, err)
			page, err := io.ReadAll(res.Body)
			scenario.Must(t, cmp.Or(err, res.Body.Close()))
			if !strings.Contains(string(page), want) {
				t.Errorf("no %q in %s", want, page)
			}
		}
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeKeep(3)))
		scenario.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSequence(6)))
		for _, options := range [][]jetstream.StreamPurgeOpt{nil, {jetstream.WithPurgeKeep(1)}, {jetstream.WithPurgeSequence(7)}} {
			if err := stream.Purge(t.Context(), options...); !strings.Contains(fmt.Sprint(err), "open transaction") {
				t.Errorf("got %v", err)
			}
		}
		nc, err := c.DialContext(t.Context(), "tcp", b.Kafka)
		scenario.Must(t, err)
		k := kafkaconn.New(t, nc)
		for below, want := range map[int64]int16{5: 0, 6: kerr.OffsetOutOfRange.Code, -1: kerr.OffsetOutOfRange.Code} {
			if got := kafkaconn.Code(k.Ask(kafkaconn.DeleteRecords("t", 0, below))); got != want {
				t.Errorf("below %d: code %d", below, got)
			}
		}
		open.end(true)
		scenario.Must(t, stream.Purge(t.Context()))
	})
}
