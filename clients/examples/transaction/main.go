// Transaction publishes three orders, and writes a bill for each order. The bills and the committed offsets are stored in
// one transaction, so each order gets exactly one bill, even if this program or a broker is killed.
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
	for _, topic := range []string{"orders", "bills"} {
		if err := client.CreateTopic(ctx, topic, trunkline.TopicConfig{}); err != nil && !errors.Is(err, trunkline.ErrExists) {
			return err
		}
	}
	for _, order := range []string{"two coffees", "one tea", "a cake"} {
		if _, err := client.PublishSync(ctx, "orders", &trunkline.Message{Value: []byte(order)}); err != nil {
			return err
		}
	}
	return billAll(ctx, client)
}

// billAll returns when the group has no lag. A service would leave out that check, and run until it is stopped.
func billAll(ctx context.Context, client *trunkline.Client) error {
	consumer, err := client.NewGroupConsumer(ctx, "billing", []string{"orders"}, trunkline.WithManualCommit())
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		orders, err := consumer.Poll(ctx, 100)
		if err != nil {
			return err
		}
		err = client.Transact(ctx, func(tx *trunkline.Tx) error { return bill(tx, consumer, orders) })
		switch {
		case errors.Is(err, trunkline.ErrTransactionAborted), errors.Is(err, trunkline.ErrOutcomeUnknown):
			log.Print(err) // the consumer repeats the orders that have no bills
		case err != nil:
			return err
		default:
			fmt.Printf("billed %d orders\n", len(orders))
		}
		if lag, err := consumer.Lag(ctx); err != nil || lag.Lag == 0 {
			return err
		}
	}
}

// bill adds the consumer's offsets and a bill for each order to a transaction.
func bill(tx *trunkline.Tx, consumer *trunkline.GroupConsumer, orders []trunkline.Record) error {
	if err := tx.Positions(consumer); err != nil {
		return err
	}
	for _, order := range orders {
		if err := tx.Publish("bills", &trunkline.Message{Value: fmt.Appendf(nil, "bill for %s", order.Value)}); err != nil {
			return err
		}
	}
	return nil
}
