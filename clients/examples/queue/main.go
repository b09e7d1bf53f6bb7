// Queue publishes ten jobs to a work queue, which a JetStream worker and a Kafka worker share. Each job goes to one of
// them, and is delivered again unless that worker acknowledges it. The server needs a port for Kafka clients.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"
)

// jobsPerWorker ends the example. The workers of a service would continue until they are stopped.
const jobsPerWorker = 5

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	conn, err := nats.Connect(cmp.Or(os.Getenv("TRUNKLINE_URL"), "127.0.0.1:8765"))
	if err != nil {
		return err
	}
	defer conn.Close()
	queue, err := fillQueue(ctx, conn)
	if err != nil {
		return err
	}
	workers, ctx := errgroup.WithContext(ctx)
	workers.Go(func() error { return workWithJetStream(ctx, queue) })
	workers.Go(func() error { return workWithKafka(ctx, cmp.Or(os.Getenv("KAFKA_BROKERS"), "127.0.0.1:9092")) })
	return workers.Wait()
}

// fillQueue creates the stream "jobs" with the queue "workers", and publishes the jobs. The stream deletes finished jobs.
func fillQueue(ctx context.Context, conn *nats.Conn) (jetstream.Consumer, error) {
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "jobs", Subjects: []string{"jobs.*"}, Retention: jetstream.WorkQueuePolicy})
	if err != nil {
		return nil, err
	}
	for i := range 2 * jobsPerWorker {
		if _, err := js.Publish(ctx, "jobs.resize", fmt.Appendf(nil, "picture %d", i)); err != nil {
			return nil, err
		}
	}
	return stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "workers"})
}

func workWithJetStream(ctx context.Context, queue jetstream.Consumer) error {
	for range jobsPerWorker {
		job, err := queue.Next(jetstream.FetchContext(ctx))
		if err != nil {
			return err
		}
		fmt.Printf("JetStream worker: %s\n", job.Data())
		if err := job.DoubleAck(ctx); err != nil {
			return err
		}
	}
	return nil
}

// workWithKafka joins the same queue as a share consumer, whose group has the names of the stream and the queue.
func workWithKafka(ctx context.Context, brokers string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(brokers, ",")...), kgo.ShareGroup("jobs:workers"), kgo.ConsumeTopics("jobs"),
		kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close() // releases the jobs that it has not polled
	for done := 0; done < jobsPerWorker; {
		fetches := client.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, job := range fetches.Records() {
			fmt.Printf("Kafka worker: %s\n", job.Value)
			job.Ack(kgo.AckAccept)
			done++
		}
		if err := client.FlushAcks(ctx); err != nil {
			return err
		}
	}
	return nil
}
