package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// startReaders starts a reader of each kind, which follows the books during the faults.
func (b *bank) startReaders(servers string) {
	b.startKafkaReader("read_committed", exactlyOnce, "")
	b.startKafkaReader("read_committed in a rack", exactlyOnce, b.brokers[2].Rack())
	b.startKafkaReader("read_uncommitted", uncommitted, b.brokers[1].Rack())
	b.startConsumer("the Go consumer", bankTopics...)
	b.startConsumer("the Go consumer of the statement", statement)
	b.startJetStream(servers)
	for _, broker := range b.brokers {
		observe := b.addAuditor(fmt.Sprint("SUB at broker ", broker.ID), exactlyOnce)
		for _, one := range books {
			b.readers.start(func(ctx context.Context) { subscribe(ctx, broker, one, observe) })
		}
	}
	overHTTP := b.addAuditor("HTTP", exactlyOnce)
	for _, name := range bankTopics {
		b.readers.start(func(ctx context.Context) {
			for from := "earliest"; pause(ctx, 300*time.Millisecond); {
				from = b.readPage(ctx, name, from, overHTTP)
			}
		})
	}
	inGroup := b.addAuditor("a group", atLeastOnce)
	member := b.join("auditors")
	b.readers.start(func(ctx context.Context) {
		b.pollPostings(ctx, member, inGroup)
		_ = member.Close() // its last commit does not matter
	})
}

func (b *bank) join(name string, options ...trunkline.GroupOption) (member *trunkline.GroupConsumer) {
	testcluster.Await(b.t, "a member joins "+name, func() (err error) {
		member, err = b.client.NewGroupConsumer(b.t.Context(), name, bankTopics, append(options, trunkline.WithSession(4*time.Second))...)
		return err
	})
	return member
}

func (b *bank) startKafkaReader(name string, promised promise, rack string) {
	level := kgo.ReadCommitted()
	if promised == uncommitted {
		level = kgo.ReadUncommitted()
	}
	observe := b.addAuditor(name, promised)
	c := connectKafka(b.brokers, kgo.FetchIsolationLevel(level), kgo.ConsumeTopics(bankTopics...), kgo.Rack(rack),
		kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.FetchMaxWait(500*time.Millisecond))
	b.readers.start(func(ctx context.Context) {
		defer c.Close()
		for pause(ctx, 50*time.Millisecond) {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { observe(string(r.Value)) })
		}
	})
}

func (b *bank) startConsumer(name string, topics ...string) {
	var addresses []string
	for _, one := range topics {
		addresses = append(addresses, one+"@earliest")
	}
	var consumer *trunkline.Consumer
	testcluster.Await(b.t, name+" starts", func() (err error) {
		consumer, err = b.client.NewConsumer(b.t.Context(), addresses)
		return err
	})
	observe := b.addAuditor(name, exactlyOnce)
	b.readers.start(func(ctx context.Context) {
		defer consumer.Close()
		b.pollPostings(ctx, consumer, observe)
	})
}

func (b *bank) pollPostings(ctx context.Context, c poller, observe observer) {
	for ctx.Err() == nil {
		records, err := c.Poll(ctx, 5000)
		if err != nil && pause(ctx, time.Second) {
			b.t.Logf("%s a consumer of postings: %v", clock(time.Now()), err)
		}
		for _, r := range records {
			observe(string(r.Value))
		}
	}
}

// subscribe follows a book at one broker. A new connection continues after the last record.
func subscribe(ctx context.Context, broker *testcluster.Broker, from book, observe observer) {
	var next int64
	repeat(ctx, broker, 200*time.Millisecond, func(conn *testcluster.Conn) bool {
		stop := context.AfterFunc(ctx, conn.Close)
		defer stop()
		conn.Send(fmt.Sprintf("SUB %s@%d 1", from, next))
		for {
			head, err := conn.ReadLine()
			if err != nil || strings.HasPrefix(head, "-ERR") {
				return false
			}
			var offset int64
			if _, err := fmt.Sscanf(head, "MSG "+from.String()+"@%d", &offset); err != nil {
				continue
			}
			value, err := conn.ReadLine()
			if err != nil {
				return false
			}
			observe(value)
			next = offset + 1
		}
	})
}

// readPage reads over HTTP at any broker, and returns where to continue.
func (b *bank) readPage(ctx context.Context, name, from string, observe observer) string {
	broker := b.anyBroker()
	target := fmt.Sprintf("http://%s/v1/topics/%s/records?limit=1000&from=%s", broker.HTTP, name, url.QueryEscape(from))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		b.t.Error(err)
		return from
	}
	response, err := broker.HTTPClient().Do(request)
	if err != nil {
		return from
	}
	defer func() { _ = response.Body.Close() }()
	var page struct {
		Records []struct{ Value string }
		Next    string
	}
	if response.StatusCode != http.StatusOK || json.NewDecoder(response.Body).Decode(&page) != nil {
		return from
	}
	for _, r := range page.Records {
		observe(r.Value)
	}
	return page.Next
}

func (b *bank) startJetStream(servers string) {
	nc, err := nats.Connect(servers, nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(nc.Close)
	js, _ := jetstream.New(nc) // only options fail
	observe := b.addAuditor("JetStream", atLeastOnce)
	for _, name := range bankTopics {
		var consumer jetstream.Consumer
		testcluster.Await(b.t, "a consumer of "+name+" is created", func() (err error) {
			consumer, err = js.CreateConsumer(b.t.Context(), name, jetstream.ConsumerConfig{Durable: "auditors", AckWait: 3 * time.Second})
			return err
		})
		b.readers.start(func(ctx context.Context) { pullPostings(ctx, consumer, observe) })
	}
}

func pullPostings(ctx context.Context, consumer jetstream.Consumer, observe observer) {
	for pause(ctx, 100*time.Millisecond) {
		batch, err := consumer.Fetch(500, jetstream.FetchMaxWait(time.Second))
		if err != nil {
			continue
		}
		for m := range batch.Messages() {
			if _, err := m.Metadata(); err == nil { // otherwise it is an error of the server
				observe(string(m.Data()))
				_ = m.Ack() // otherwise it is delivered again
			}
		}
	}
}
