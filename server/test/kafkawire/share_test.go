package kafkawire

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func newShareConsumer(t *testing.T, address, group string, options ...kgo.Opt) *kgo.Client {
	return newClient(t, address, append(options, kgo.ShareGroup(group), kgo.ConsumeTopics("jobs"))...)
}

// produceJobs publishes the numbers [from, to) to the topic jobs, with a key for each remainder.
func produceJobs(t *testing.T, c *kgo.Client, from, to, keys int) {
	var all []*kgo.Record
	for i := from; i < to; i++ {
		all = append(all, &kgo.Record{
			Topic: "jobs", Key: []byte(strconv.Itoa(i % keys)), Value: []byte(strconv.Itoa(i)), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}},
		})
	}
	must(t, c.ProduceSync(patient(t), all...).FirstErr())
}

func TestShareConsumerAcceptsReleasesRejectsAndRenews(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE jobs")
	do(t, s, "GROUP CREATE workers share=records ack=explicit dead_letter=failed")
	produceJobs(t, newClient(t, s.Kafka), 0, 4, 1)
	c := newShareConsumer(t, s.Kafka, "workers", kgo.ShareMaxRecords(4), kgo.ShareMaxRecordsStrict(),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				t.Error(err)
			}
		}))
	got := poll(t, c, 4)
	if r := got[3]; r.Offset != 3 || string(r.Key) != "0" || string(r.Value) != "3" || len(r.Headers) != 1 || r.DeliveryCount() != 1 {
		t.Errorf("the last record is %+v", r)
	}
	for i, status := range []kgo.AckStatus{kgo.AckAccept, kgo.AckRelease, kgo.AckReject, kgo.AckRenew} {
		got[i].Ack(status)
	}
	must(t, c.FlushAcks(patient(t)))
	got[3].Ack(kgo.AckAccept)
	if again := poll(t, c, 1); len(again) != 1 || again[0].Offset != 1 || again[0].DeliveryCount() != 2 {
		t.Errorf("the second poll returns %+v", again[0])
	}
	c.MarkAcks(kgo.AckAccept)
	must(t, c.FlushAcks(patient(t)))
	scenario.AwaitAnswer(t, s, "GROUP LAG workers", `"name":"workers","lag":0`)
	if letters := scenario.FetchValues(t, s, "failed"); !slices.Equal(letters, []string{"2"}) {
		t.Errorf("the dead letters are %q", letters)
	}
}

func TestShareConsumerReportsTheCommandThatSetsExplicitAcknowledgements(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE jobs")
	do(t, s, "SUB jobs workers 1")
	err := newShareConsumer(t, s.Kafka, "jobs:workers").PollFetches(patient(t)).Err()
	if err == nil || !strings.Contains(err.Error(), "trunkline group alter jobs:workers --set ack=explicit") {
		t.Errorf("got %v", err)
	}
}

func TestWorkersOfThreeProtocolsShareAQueueInKeyOrder(t *testing.T) {
	t.Parallel()
	const keys, batch = 20, 100
	cluster := startCluster(t)
	cluster.CreateTopic("jobs", "partitions=3 replicas=3")
	b := cluster.Broker(1)
	scenario.Ask(t, b, "GROUP CREATE jobs:workers share=records ack=explicit order=key ack_wait=1h", "+OK")

	var mu sync.Mutex
	done := make(map[int][]int) // by key
	counts := map[string]int{}  // by worker
	work := func(worker string, value []byte) {
		n, _ := strconv.Atoi(string(value))
		mu.Lock()
		defer mu.Unlock()
		done[n%keys] = append(done[n%keys], n)
		counts[worker]++
	}
	nc := scenario.DialNATS(t, cluster.Broker(2))
	_, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
		work("queue subscription", m.Data)
		_ = m.Ack() // a failure leaves the queue unfinished
	})
	must(t, err)
	js, err := scenario.NewJetStream(nc)
	must(t, err)
	consumer, err := js.Consumer(patient(t), "jobs", "workers")
	must(t, err)
	messages, err := consumer.Messages()
	must(t, err)
	c := newShareConsumer(t, b.Kafka, "jobs:workers")
	ctx, stop := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	defer messages.Stop()
	workers.Go(func() {
		for m, err := messages.Next(); err == nil; m, err = messages.Next() {
			work("JetStream", m.Data())
			_ = m.Ack()
		}
	})
	workers.Go(func() {
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { work("Kafka", r.Value) })
		}
	})

	producer := newClient(t, b.Kafka, kgo.ProducerLinger(time.Millisecond))
	published := 0
	harness.Eventually(t, "each worker has got records", func() bool {
		produceJobs(t, producer, published, published+batch, keys)
		published += batch
		scenario.AwaitAnswer(t, b, "GROUP LAG jobs:workers", `"name":"jobs:workers","lag":0`)
		mu.Lock()
		defer mu.Unlock()
		return len(counts) == 3
	})
	mu.Lock()
	defer mu.Unlock()
	for key := range keys {
		if got := done[key]; len(got) != published/keys || !slices.IsSorted(got) {
			t.Errorf("key %d of %d records: %v", key, published, got)
		}
	}
}
