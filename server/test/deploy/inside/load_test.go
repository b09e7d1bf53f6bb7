//go:build linux

package inside

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"hash/crc32"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// cluster has the addresses and credentials for clients. All other client options keep their defaults.
type cluster struct {
	url, kafka string      // addresses, separated by commas
	password   string      // for the user admin; empty without users
	tls        *tls.Config // nil without TLS
}

// threeBrokers has the addresses of voters.yaml and of startBrokers.
var threeBrokers = cluster{url: "127.0.0.1:8765,127.0.0.1:8775,127.0.0.1:8785", kafka: "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"}

var oneServer = cluster{url: "127.0.0.1:8765", kafka: "127.0.0.1:9092"}

func (c cluster) dial(t *testing.T) *trunkline.Client {
	t.Helper()
	var options []trunkline.Option
	if c.password != "" {
		options = append(options, trunkline.WithPassword("admin", c.password))
	}
	if c.tls != nil {
		options = append(options, trunkline.WithTLS(c.tls))
	}
	client, err := trunkline.Dial(t.Context(), c.url, options...)
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func (c cluster) dialKafka(t *testing.T, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	options = append(options, kgo.SeedBrokers(strings.Split(c.kafka, ",")...))
	if c.password != "" {
		options = append(options, kgo.SASL(plain.Auth{User: "admin", Pass: c.password}.AsMechanism()))
	}
	if c.tls != nil {
		options = append(options, kgo.DialTLSConfig(c.tls))
	}
	client, err := kgo.NewClient(options...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

// loadTopic gets the records of all loads. The key of a record is its id.
const loadTopic = "events"

// valueOf returns up to 2 KiB for most ids. For the others, it returns more than the server's journal takes in one write.
func valueOf(id string) []byte {
	hash := int(crc32.ChecksumIEEE([]byte(id)))
	size := hash % (2 << 10)
	if hash%101 == 0 {
		size += 100 << 10
	}
	return bytes.Repeat([]byte(id), 1+size/len(id))
}

// read returns the ids in the topic, and checks that each record is whole and stored once.
func (c cluster) read(t *testing.T) map[string]bool {
	t.Helper()
	note(t, "reading "+loadTopic)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	client := c.dial(t)
	defer client.Close()
	consumer, err := client.NewConsumer(ctx, []string{loadTopic + "@earliest"}, trunkline.UntilLatest())
	must(t, err)
	defer consumer.Close()
	stored := make(map[string]bool)
	for r, err := range consumer.Records(ctx) {
		must(t, err)
		id := string(r.Key)
		if stored[id] || !bytes.Equal(r.Value, valueOf(id)) {
			t.Fatalf("record %s at %d@%d is changed or repeated (%t)", id, r.Partition, r.Offset, stored[id])
		}
		stored[id] = true
	}
	return stored
}

// ledger has the ids of acknowledged records.
type ledger struct {
	mu  sync.Mutex
	ids []string
}

func (l *ledger) add(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ids = append(l.ids, id)
}

func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.ids)
}

func (l *ledger) awaitProgress(t *testing.T) {
	t.Helper()
	goal := l.count() + 50
	await(t, "more records are acknowledged", func() error {
		if got := l.count(); got < goal {
			return fmt.Errorf("%d of %d", got, goal)
		}
		return nil
	})
}

// check needs the loads to have stopped.
func (l *ledger) check(t *testing.T, c cluster) {
	t.Helper()
	stored := c.read(t)
	for _, id := range l.ids {
		if !stored[id] {
			t.Fatalf("record %s is lost; %d were acknowledged, and %d are stored", id, len(l.ids), len(stored))
		}
	}
	t.Logf("all %d acknowledged records are stored once", len(l.ids))
}

// startLoad sends a record at each interval, in turn with the Go client and with a Kafka client. The ids begin with name.
// No record may fail. stop waits for all acknowledgements.
func (c cluster) startLoad(t *testing.T, name string, interval time.Duration, acked func(id string)) (stop func()) {
	t.Helper()
	client := c.dial(t)
	own, err := client.NewProducer()
	must(t, err)
	kafka := c.dialKafka(t)
	var pending sync.WaitGroup
	send := func(number int) {
		ctx := t.Context()
		id := fmt.Sprint(name, "-", number)
		pending.Add(1)
		done := func(err error) {
			defer pending.Done()
			if err == nil {
				acked(id)
			} else if ctx.Err() == nil {
				t.Errorf("record %s: %v", id, err)
			}
		}
		if number%2 == 0 {
			kafka.Produce(ctx, &kgo.Record{Topic: loadTopic, Key: []byte(id), Value: valueOf(id)}, func(_ *kgo.Record, err error) { done(err) })
			return
		}
		if err := own.Produce(ctx, loadTopic+"#"+id, &trunkline.Message{Value: valueOf(id)}, func(_ trunkline.Ack, err error) { done(err) }); err != nil {
			done(err)
		}
	}

	sending, cancel := context.WithCancel(t.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		tick := time.Tick(interval)
		for number := 0; sending.Err() == nil; number++ {
			send(number)
			<-tick
		}
	})
	t.Cleanup(sender.Wait)
	return func() {
		cancel()
		sender.Wait()
		pending.Wait()
		kafka.Close()
		must(t, client.Close())
	}
}
