package simtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func dialGo(t *testing.T, c *testcluster.Cluster) *trunkline.Client {
	t.Helper()
	client, err := trunkline.Dial(t.Context(), c.URL(), trunkline.WithDialer(c.DialContext))
	scenario.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func valueOf(text string) *trunkline.Message { return &trunkline.Message{Value: []byte(text)} }

// readInto adds some records of a consumer to a transaction, and returns them.
type readInto func(context.Context, *trunkline.Tx) ([]trunkline.Record, error)

// joinInput returns a member of a group for the topic "in". A queue has the setting share.
func joinInput(t *testing.T, client *trunkline.Client, kind string) readInto {
	if kind == "member" || kind == "static" {
		options := []trunkline.GroupOption{trunkline.WithManualCommit()}
		if kind == "static" {
			options = append(options, trunkline.WithMemberID("one"))
		}
		consumer, err := client.NewGroupConsumer(t.Context(), "g", []string{"in"}, options...)
		scenario.Must(t, err)
		return func(ctx context.Context, tx *trunkline.Tx) ([]trunkline.Record, error) {
			scenario.Must(t, tx.Positions(consumer))
			return consumer.Poll(ctx, 2)
		}
	}
	scenario.Must(t, client.CreateGroup(t.Context(), "in:q", map[string]string{"share": kind, "ack": "explicit", "start": "earliest"}))
	consumer, err := client.NewQueueConsumer(t.Context(), "in:q")
	scenario.Must(t, err)
	return func(ctx context.Context, tx *trunkline.Tx) (all []trunkline.Record, _ error) {
		some, err := consumer.Poll(ctx, 2)
		for i := range some {
			scenario.Must(t, tx.Ack(&some[i]))
			all = append(all, some[i].Record)
		}
		return all, err
	}
}

// The faults are an error from the callback, a record that the server rejects, and a disk that freezes at different
// steps of the commit.
func TestTransactCopiesEachRecordOnce(t *testing.T) {
	for _, kind := range []string{"member", "static", "records", "partitions"} {
		t.Run(kind, func(t *testing.T) { sim.Run(t, func(t *testing.T) { copyWithFaults(t, kind) }) })
	}
}

func copyWithFaults(t *testing.T, kind string) {
	c := sim.Start(t, scenario.Options(1))
	b, client := c.Brokers[0], dialGo(t, c)
	var want, got []string
	for i := range 50 {
		want = append(want, fmt.Sprintf("%02d", i))
		_, err := client.PublishSync(t.Context(), "in", valueOf(want[i]))
		scenario.Must(t, err)
	}
	read := joinInput(t, client, kind)
	errOwn := errors.New("own")
	unknown := 0
	var faults sync.WaitGroup
	for round := 0; ; round++ {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		err := client.Transact(ctx, func(tx *trunkline.Tx) error {
			records, err := read(ctx, tx)
			for _, r := range records {
				scenario.Must(t, tx.Publish("out", valueOf(string(r.Value))))
			}
			switch {
			case round == 0:
				return errOwn
			case round == 1:
				return tx.Publish("out/9", valueOf("x"))
			case round < 24 && round%2 == 1:
				faults.Wait()
				faults.Go(func() {
					<-time.After(time.Duration(round) * 150 * time.Microsecond)
					defer b.FreezeDisk()()
					cancel()
					<-time.After(3 * time.Second)
				})
			}
			return err
		})
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if round == 0 && !errors.Is(err, errOwn) || round == 1 && !errors.Is(err, trunkline.ErrNotFound) || round > 200 {
			t.Fatalf("round %d: %v", round, err)
		}
		if errors.Is(err, trunkline.ErrOutcomeUnknown) {
			unknown++
		}
	}
	faults.Wait()
	for _, r := range b.ReadAll("out", 0) {
		got = append(got, r.Value)
	}
	if kind == "records" {
		slices.Sort(got)
	}
	if !slices.Equal(got, want) || unknown == 0 {
		t.Errorf("got %v after %d unknown outcomes", got, unknown)
	}
}

func TestTransactRefusesRecordsOfLostPartition(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(1))
		client := dialGo(t, c)
		scenario.Ask(t, c.Brokers[0], "SEND in x", "+OK")
		read := joinInput(t, client, "member")
		for _, want := range []error{trunkline.ErrNotOwner, nil} {
			err := client.Transact(t.Context(), func(tx *trunkline.Tx) error {
				_, err := read(t.Context(), tx)
				if want != nil {
					c.Brokers[0].Stop()
					c.Brokers[0].Start()
					<-time.After(15 * time.Second)
				}
				return errors.Join(err, tx.Publish("out", valueOf("x")))
			})
			if !errors.Is(err, want) || errors.Is(err, trunkline.ErrTransactionAborted) != (want != nil) {
				t.Fatalf("got %v, want %v", err, want)
			}
		}
		awaitValues(t, c.Brokers[0], "out", 0, "x")
	})
}

func TestTransactFindsOutcomeAtAnotherBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "partitions=1 replicas=3")
		var want []string
		for i := range 6 {
			scenario.AwaitHealth(t, c)
			client := dialGo(t, c)
			value := fmt.Sprint(i)
			publish := func(tx *trunkline.Tx) error { return tx.Publish("t", valueOf(value)) }
			scenario.Must(t, client.Transact(t.Context(), publish))
			want = append(want, value)
			var err error
			var commit sync.WaitGroup
			commit.Go(func() { err = client.Transact(t.Context(), publish) })
			<-time.After(time.Duration(i) * time.Millisecond)
			c.Brokers[0].Kill()
			commit.Wait()
			if err == nil {
				want = append(want, value)
			} else if !errors.Is(err, trunkline.ErrTransactionAborted) || errors.Is(err, trunkline.ErrOutcomeUnknown) {
				t.Fatal(err)
			}
			c.Brokers[0].Start()
			c.WaitReplicated()
		}
		awaitValues(t, c.Brokers[1], "t", 0, want...)
	})
}

func TestTransactIncludesNoOtherCall(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(1))
		client := dialGo(t, c)
		var calls sync.WaitGroup
		for i := range 8 {
			calls.Go(func() {
				for range 5 {
					err := client.Transact(t.Context(), func(tx *trunkline.Tx) error {
						_, err := client.PublishSync(t.Context(), "plain", valueOf("x"))
						return errors.Join(err, tx.Publish("t", valueOf("x")), tx.Publish(fmt.Sprint("t/", i%2), valueOf("x")))
					})
					if (err == nil) != (i%2 == 0) {
						t.Errorf("caller %d: %v", i, err)
					}
				}
			})
		}
		calls.Wait()
		for _, topic := range []string{"plain", "t"} {
			awaitValues(t, c.Brokers[0], topic, 0, slices.Repeat([]string{"x"}, 40)...)
		}
	})
}
