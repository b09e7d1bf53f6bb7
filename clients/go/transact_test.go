package trunkline_test

import (
	"errors"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

func TestTransactStoresNothingAfterMisuseOrWithoutSupport(t *testing.T) {
	check := func(name string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Fatalf("%s: got %v, want %v", name, err, want)
		}
	}
	ctx := t.Context()
	server, err := tlfake.New()
	check("server", err, nil)
	defer server.Close()
	client, err := trunkline.Dial(ctx, server.Address())
	check("client", err, nil)
	defer client.Close()
	automatic, err := client.NewGroupConsumer(ctx, "a", []string{"in"})
	check("consumer", err, nil)
	manual, err := client.NewGroupConsumer(ctx, "m", []string{"in"}, trunkline.WithManualCommit())
	check("consumer", err, nil)
	m := &trunkline.Message{Value: []byte("x")}
	join := func(tx *trunkline.Tx) error { return tx.Positions(manual) }
	for name, f := range map[string]func(*trunkline.Tx) error{
		"automatic commits": func(tx *trunkline.Tx) error { return tx.Positions(automatic) },
		"late positions":    func(tx *trunkline.Tx) error { return errors.Join(tx.Publish("t", m), join(tx)) },
		"positions twice":   func(tx *trunkline.Tx) error { return errors.Join(join(tx), join(tx)) },
		"two transactions":  func(tx *trunkline.Tx) error { return errors.Join(join(tx), client.Transact(ctx, join)) },
		"foreign record":    func(tx *trunkline.Tx) error { return tx.Ack(new(trunkline.QueueRecord)) },
		"ignored error":     func(tx *trunkline.Tx) error { _ = tx.Publish("a b", m); return nil },
	} {
		check(name, client.Transact(ctx, f), trunkline.ErrInvalid)
	}
	var ended *trunkline.Tx
	err = client.Transact(ctx, func(tx *trunkline.Tx) error {
		ended = tx
		return tx.Publish("t", m)
	})
	check("no support", err, trunkline.ErrNotSupported)
	check("late publish", ended.Publish("t", m), trunkline.ErrClosed)
	_, err = client.TopicInfo(ctx, "t")
	check("topic", err, trunkline.ErrNotFound)
}
