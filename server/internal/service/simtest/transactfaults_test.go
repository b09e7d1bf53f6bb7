package simtest

import (
	"errors"
	"fmt"
	"html"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// pollOne returns the next value of the topic "in", and a function that adds its progress to a transaction.
type pollOne func() (string, func(*trunkline.Tx) error)

func pollAsMember(t *testing.T, client *trunkline.Client) pollOne {
	consumer, err := client.NewGroupConsumer(t.Context(), "g", []string{"in"}, trunkline.WithManualCommit())
	scenario.Must(t, err)
	return func() (string, func(*trunkline.Tx) error) {
		some, err := consumer.Poll(t.Context(), 1)
		scenario.Must(t, err)
		return string(some[0].Value), func(tx *trunkline.Tx) error { return tx.Positions(consumer) }
	}
}

func pollOrderedQueue(t *testing.T, client *trunkline.Client) pollOne {
	scenario.Must(t, client.CreateGroup(t.Context(), "in:q", map[string]string{"share": "partitions", "ack": "explicit", "start": "earliest"}))
	consumer, err := client.NewQueueConsumer(t.Context(), "in:q")
	scenario.Must(t, err)
	return func() (string, func(*trunkline.Tx) error) {
		some, err := consumer.Poll(t.Context(), 1)
		scenario.Must(t, err)
		return string(some[0].Value), func(tx *trunkline.Tx) error { return tx.Ack(&some[0]) }
	}
}

func TestTransactSkipsNothingIfItsFunctionFailsEarly(t *testing.T) {
	for name, join := range map[string]func(*testing.T, *trunkline.Client) pollOne{"member": pollAsMember, "queue": pollOrderedQueue} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, scenario.Options(1))
				client := dialGo(t, c)
				scenario.RequestLines(t, c.Brokers[0].Line(), "SEND in a\nSEND in b", "+OK…", "+OK…")
				poll := join(t, client)
				poll()
				if err := client.Transact(t.Context(), func(*trunkline.Tx) error { return io.EOF }); !errors.Is(err, io.EOF) {
					t.Fatal(err)
				}
				for range 3 {
					value, add := poll()
					err := client.Transact(t.Context(), func(tx *trunkline.Tx) error { return errors.Join(add(tx), tx.Publish("out", valueOf(value))) })
					if err == nil && value == "b" {
						break
					} else if !errors.Is(err, trunkline.ErrTransactionAborted) {
						scenario.Must(t, err)
					}
				}
				awaitValues(t, c.Brokers[0], "out", 0, "a", "b")
			})
		})
	}
}

func TestTransactStaysFenced(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(1))
		publish := func(by *trunkline.Client, value string) error {
			return by.Transact(t.Context(), func(tx *trunkline.Tx) error { return tx.Publish("t", valueOf(value)) }, trunkline.WithTransactionID("a"))
		}
		former, next := dialGo(t, c), dialGo(t, c)
		scenario.Must(t, errors.Join(publish(former, "a"), publish(former, "b")))
		for range 2 {
			scenario.Must(t, publish(next, "c"))
			c.Brokers[0].Kill()
			c.Brokers[0].Start()
			err := publish(former, "fenced")
			if refusal, ok := errors.AsType[*trunkline.ServerError](err); !ok ||
				refusal.Code != errcode.ProducerFenced || errors.Is(err, trunkline.ErrTransactionAborted) {
				t.Fatalf("got %v", err)
			}
		}
		awaitValues(t, c.Brokers[0], "t", 0, "a", "b", "c", "c")
	})
}

// The producer keeps its epoch, so only the marker separates its transactions.
func TestLostMarkerCommitsNoAbortedRecord(t *testing.T) {
	for _, isLost := range []bool{true, false} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
			sim.LoseAllUnsynced(c)
			b := c.Brokers[0]
			scenario.Ask(t, b, "TOPIC CREATE t sync=never", "+OK")
			w := newStepwise(t, c, "one")
			tx := kafkaconn.Transaction{ID: w.name, ProducerID: w.id, Epoch: w.epoch}
			w.send("aborted")
			b.Stop()
			b.Start()
			askAny(t, c, tx.End(false))
			if isLost {
				<-time.After(time.Second) // the coordinator stores the completion
				testcluster.PowerLoss(b)
			} else {
				w.send("a")
				b.Stop()
			}
			b.Start()
			askAny(t, c, tx.AddPartition("t", 0))
			nc, err := c.DialContext(t.Context(), "tcp", b.Kafka)
			scenario.Must(t, err)
			k := kafkaconn.New(t, nc)
			k.Ask(w.request("t", "b"))
			err = kerr.ErrorForCode(kafkaconn.Code(k.Ask(tx.End(true))))
			scenario.Ask(t, b, "SEND t last", "+OK")
			awaitValues(t, b, "t", 0, map[bool][]string{true: {"last"}, false: {"a", "b", "last"}}[isLost]...)
			if (err != nil) != isLost {
				t.Errorf("the commit returns %v", err)
			}
		})
	}
}

func TestLatestOfOfflinePartitionPrecedesItsOpenTransaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		c.CreateTopic("t", "partitions=1 replicas=1")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		other := c.Others(leader)[0]
		scenario.Ask(t, leader, "SEND t old", "+OK")
		w := newStepwise(t, c, "one").send("a")
		scenario.Ask(t, leader, "GROUP CREATE t:q share=records ack=none start=latest", "+OK")
		c.WaitReplicated()
		leader.Stop()
		scenario.AwaitAnswer(t, other, "GROUP INFO t:q", `"name"`)
		member, subscriber := other.Line(), other.Line()
		scenario.ExpectOK(t, member, "SUB t q 1")
		scenario.ExpectOK(t, subscriber, "SUB * 1")
		w.end(true)
		leader.Start()
		scenario.AwaitAnswer(t, leader, "SEND t b", "+OK")
		for _, l := range []*harness.Line{member, subscriber} {
			for !strings.HasPrefix(l.Read(), "MSG") { // the notice of the outage
			}
			scenario.Expect(t, l, "a")
		}
	})
}

func TestEachKindOfSubscriptionGetsOnlyCommittedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true})
		c.CreateTopic("t", "partitions=1")
		c.CreateTopic("s", "partitions=1 subjects=s.*")
		nc := scenario.DialNATS(t, c.Brokers[0])
		for name, want := range map[string]string{
			"t": "kafka text", "t q": "kafka text", "*": "kafka text", "* q": "kafka text text", // the last one also reads topic s
			"s.a": "text", "s.* q": "text", // as without transactions, batches reach no live subscriber
		} {
			subject, queue, _ := strings.Cut(name, " ")
			sub, err := nc.QueueSubscribeSync(subject, queue)
			scenario.Must(t, errors.Join(err, nc.Flush()))
			defer func() {
				var got []string
				for m, err := sub.NextMsg(time.Second); err == nil; m, err = sub.NextMsg(time.Second) {
					got = append(got, string(m.Data))
				}
				if strings.Join(got, " ") != want {
					t.Errorf("%s gets %q, want %q", name, got, want)
				}
			}()
		}
		w := newStepwise(t, c, "one")
		w.send("aborted").end(false)
		w.send("kafka").end(true)
		l := c.Brokers[1].Line()
		stage(t, l, "BEGIN id=a", "SEND t aborted", "SEND s.a aborted")
		scenario.Query(c.Brokers[1], "TXN ABORT a 1")
		scenario.Request(t, l, "COMMIT", "-ERR TRANSACTION_ABORTED…")
		stage(t, l, "BEGIN", "SEND t text", "SEND s.a text")
		scenario.Request(t, l, "COMMIT", "+OK…")
		w.send("undecided")
	})
}

func TestIdlePrivateIDIsAcquiredAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		l := sim.Start(t, scenario.Options(1, "limits: {ping_interval: 1h}")).Brokers[0].Line()
		const requests = "BEGIN id=_TXN.a\nSEND t x\nCOMMIT"
		scenario.RequestLines(t, l, requests, "+OK 1", "+OK…", "+OK t/0@0 disk")
		<-time.After(6 * time.Minute)
		scenario.RequestLines(t, l, requests, "+OK 3", "+OK…", "+OK t/0@2 disk") // Init skips a serial
	})
}

func TestStagedTransactionsAreShedWhole(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(1, smallBudget)).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		const clients, records = 14, 8
		var all []*testcluster.Conn
		for range clients {
			conn, err := b.Dial()
			scenario.Must(t, err)
			defer conn.Close()
			conn.Send("BEGIN" + strings.Repeat("\nSEND t "+strings.Repeat("x", 60_000), records))
			all = append(all, conn)
			<-time.After(time.Second)
		}
		committed := 0
		for _, conn := range all {
			conn.Send("COMMIT")
			for range records + 2 {
				if answer, _ := conn.ReadLine(); strings.HasSuffix(answer, " disk") {
					committed++
				}
			}
		}
		if stored := len(b.ReadAll("t", 0)); committed == 0 || committed == clients || stored != committed*records {
			t.Errorf("%d records after %d commits", stored, committed)
		}
	})
}

func TestConsolePagesAcrossMarkersAndAbortedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		w := newStepwise(t, c, "one")
		var want, got []string
		for i := range 60 {
			want = slices.Insert(want, 0, fmt.Sprint("value-", i))
			w.send(want[0]).end(true)
			w.send("value-aborted").end(false)
		}
		w.send("value-undecided")
		values, older := regexp.MustCompile(`value-\w+`), regexp.MustCompile(`href="[^"?]*(\?[^"]*before=[^"]*)"`)
		for query := ""; len(got) <= len(want); {
			res, err := b.HTTPClient().Get("http://" + b.HTTP + "/topics/t" + query)
			scenario.Must(t, err)
			page, err := io.ReadAll(res.Body)
			scenario.Must(t, errors.Join(err, res.Body.Close()))
			got = append(got, slices.Compact(values.FindAllString(string(page), -1))...)
			link := older.FindSubmatch(page)
			if link == nil {
				break
			}
			query = html.UnescapeString(string(link[1]))
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %v", got)
		}
	})
}
