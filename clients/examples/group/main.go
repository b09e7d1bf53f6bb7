// Group publishes three orders, and reads them as a member of the consumer group "kitchen". The group keeps its
// committed offsets, so each run reads only the orders that no earlier run has read.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

var orders = []trunkline.Message{
	{Key: []byte("anna"), Value: []byte("two coffees")},
	{Key: []byte("ben"), Value: []byte("one tea")},
	{Key: []byte("anna"), Value: []byte("a cake")},
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := trunkline.Dial(ctx, os.Getenv("TRUNKLINE_URL"))
	if err != nil {
		return err
	}
	defer client.Close()
	err = client.CreateTopic(ctx, "meals", trunkline.TopicConfig{Partitions: 3})
	if err != nil && !errors.Is(err, trunkline.ErrExists) {
		return err
	}
	if err := produce(ctx, client); err != nil {
		return err
	}
	return consume(ctx, client)
}

// produce returns when the server has acknowledged all orders. Orders with the same key keep their order.
func produce(ctx context.Context, client *trunkline.Client) error {
	producer, err := client.NewProducer()
	if err != nil {
		return err
	}
	for _, order := range orders {
		if err := producer.Produce(ctx, "meals", &order, nil); err != nil {
			return errors.Join(err, producer.Close(ctx))
		}
	}
	return producer.Close(ctx) // reports the records that were not stored
}

// consume prints as many orders as produce has published. A service would continue until it is stopped.
func consume(ctx context.Context, client *trunkline.Client) error {
	consumer, err := client.NewGroupConsumer(ctx, "kitchen", []string{"meals"})
	if err != nil {
		return err
	}
	defer consumer.Close() // its error does not matter, because the loop commits everything
	for left := len(orders); left > 0; {
		records, err := consumer.Poll(ctx, left)
		if err != nil {
			return err
		}
		for _, r := range records {
			fmt.Printf("%s/%d@%d %s: %s\n", r.Topic, r.Partition, r.Offset, r.Key, r.Value)
		}
		if err := consumer.Commit(ctx); err != nil {
			return err
		}
		left -= len(records)
	}
	return nil
}
