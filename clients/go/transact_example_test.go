package trunkline_test

import (
	"context"
	"errors"
	"log"
	"os"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Each order gets exactly one bill, also if this program or a broker is killed.
func ExampleClient_Transact() {
	ctx := context.Background()
	client, err := trunkline.Dial(ctx, os.Getenv("TRUNKLINE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	consumer, err := client.NewGroupConsumer(ctx, "billing", []string{"orders"}, trunkline.WithManualCommit())
	if err != nil {
		log.Fatal(err)
	}
	for {
		orders, err := consumer.Poll(ctx, 100)
		if err != nil {
			log.Fatal(err)
		}
		err = client.Transact(ctx, func(tx *trunkline.Tx) error {
			if err := tx.Positions(consumer); err != nil {
				return err
			}
			for _, order := range orders {
				bill := &trunkline.Message{Key: order.Key, Value: append([]byte("bill for "), order.Value...)}
				if err := tx.Publish("bills", bill); err != nil {
					return err
				}
			}
			return nil
		})
		if errors.Is(err, trunkline.ErrTransactionAborted) || errors.Is(err, trunkline.ErrOutcomeUnknown) {
			log.Print(err) // the consumer repeats the orders that have no bills
		} else if err != nil {
			log.Fatal(err)
		}
	}
}
