package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testcert"
)

const topic = "orders"

// load sends numbers to the topic, in turn with the Go client and with one of Kafka's. Both keep their defaults.
type load struct {
	t      *testing.T
	own    *trunkline.Producer
	kafka  *kgo.Client
	stored atomic.Int64
	stop   func()

	sent int // read only after stop
}

func startLoad(t *testing.T, brokers []*pod, ca *testcert.CA, password string) *load {
	var seeds, kafkaSeeds []string
	for _, p := range brokers {
		seeds = append(seeds, fmt.Sprint(p.host, ":", p.port("client")))
		kafkaSeeds = append(kafkaSeeds, fmt.Sprint(p.host, ":", p.port("kafka")))
	}
	client, err := trunkline.Dial(t.Context(), strings.Join(seeds, ","), trunkline.WithCAFile(ca.File), trunkline.WithPassword("admin", password))
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	l := &load{t: t}
	l.own, err = client.NewProducer()
	must(t, err)
	l.kafka, err = kgo.NewClient(kgo.SeedBrokers(kafkaSeeds...), kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool}),
		kgo.SASL(plain.Auth{User: "admin", Pass: password}.AsMechanism()))
	must(t, err)
	t.Cleanup(l.kafka.Close)

	ctx, cancel := context.WithCancel(t.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		tick := time.Tick(10 * time.Millisecond)
		for ctx.Err() == nil {
			l.send()
			<-tick
		}
	})
	l.stop = func() {
		cancel()
		sender.Wait()
	}
	t.Cleanup(l.stop)
	return l
}

func (l *load) send() {
	ctx := l.t.Context()
	number := strconv.Itoa(l.sent)
	l.sent++
	done := func(err error) {
		if err == nil {
			l.stored.Add(1)
		} else if ctx.Err() == nil {
			l.t.Errorf("record %s: %v", number, err)
		}
	}
	value := []byte(number)
	if l.sent%2 == 0 {
		l.kafka.Produce(ctx, &kgo.Record{Topic: topic, Key: value, Value: value}, func(_ *kgo.Record, err error) { done(err) })
		return
	}
	err := l.own.Produce(ctx, topic+"#"+number, &trunkline.Message{Value: value}, func(_ trunkline.Ack, err error) { done(err) })
	if err != nil {
		done(err)
	}
}

func (l *load) awaitProgress() {
	l.t.Helper()
	goal := l.stored.Load() + 100
	await(l.t, "more records are stored", func() bool { return l.stored.Load() >= goal })
}

// finish checks through a broker that the topic has each number once.
func (l *load) finish(broker *pod) {
	l.stop()
	await(l.t, "all records are acknowledged", func() bool { return l.t.Failed() || l.stored.Load() == int64(l.sent) })
	copies := make(map[string]int)
	for number := range strings.FieldsSeq(broker.cli("sub " + topic + "@earliest --exit")) {
		copies[number]++
	}
	for i := range l.sent {
		if n := copies[strconv.Itoa(i)]; n != 1 {
			l.t.Fatalf("record %d of %d is stored %d times", i, l.sent, n)
		}
	}
	l.t.Logf("%d records", l.sent)
}
