package cluster

import (
	"context"
	"fmt"
	"io"
	"iter"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// rackReader writes numbered records to orders/0, and reads them with a client in the rack b.
type rackReader struct {
	t        *testing.T
	cluster  *testcluster.Cluster
	requests *requests
	client   *trunkline.Client
	producer *trunkline.Producer
	sent     int64
	received atomic.Int64
}

// startRacks starts the brokers 1 to 5 in the racks a, b, c, b and a. Broker 1 leads orders/0, and 2 and 3 follow.
// Broker 3 is the successor, so that broker 2 does not elect itself when it loses its link to the leader.
func startRacks(t *testing.T) *testcluster.Cluster {
	o := scenario.Options(5, "cluster: {balance: off}")
	o.Direct = false
	o.Prepare = func(b *testcluster.Broker) { b.Setenv("TRUNKLINE_RACK=" + []string{"a", "b", "c", "b", "a"}[b.ID-1]) }
	c := sim.Start(t, o)
	c.CreateTopic("orders", "partitions=1 replicas=3")
	moveOrders(t, c, "1,3,2")
	return c
}

func moveOrders(t *testing.T, c *testcluster.Cluster, to string) {
	t.Helper()
	scenario.Ask(t, c.Broker(1), "CLUSTER MOVE orders/0 to="+to, "DATA")
	scenario.AwaitMoved(t, c.Broker(1))
	c.Broker(1).WaitFor("orders", "broker 1 leads", func(p testcluster.Partition) bool { return p.Leader == 1 })
	c.WaitInSync("orders")
}

// newRackReader connects to a broker. Its consumer is the member of a group, unless the name is empty.
func newRackReader(t *testing.T, c *testcluster.Cluster, first int, group string) *rackReader {
	r := &rackReader{t: t, cluster: c, requests: &requests{t: t, dialer: c.DialContext, all: make(map[request]int)}}
	var err error
	r.client, err = trunkline.Dial(t.Context(), c.Broker(first).Address, trunkline.WithDialer(r.requests.dial), trunkline.WithRack("b"))
	scenario.Must(t, err)
	t.Cleanup(func() { _ = r.client.Close() })
	r.producer, err = r.client.NewProducer()
	scenario.Must(t, err)
	var consumer interface {
		Records(context.Context) iter.Seq2[*trunkline.Record, error]
	}
	if group == "" {
		consumer, err = r.client.NewConsumer(t.Context(), []string{"orders@earliest"})
	} else {
		scenario.Ask(t, c.Broker(1), "GROUP CREATE "+group+" start=earliest", "+OK")
		consumer, err = r.client.NewGroupConsumer(t.Context(), group, []string{"orders"})
	}
	scenario.Must(t, err)
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() {
		for record, err := range consumer.Records(t.Context()) {
			if t.Context().Err() != nil {
				return
			}
			if want := fmt.Sprint(r.received.Load()); err != nil || string(record.Value) != want {
				t.Errorf("got %v, %v, want the record %s", record, err, want)
				return
			}
			r.received.Add(1)
		}
	})
	return r
}

// round writes and reads some records. It reports whether they were written at the leader, and fetched only from a broker.
func (r *rackReader) round(from int) bool {
	r.t.Helper()
	r.requests.reset()
	for range 3 {
		_, err := r.producer.ProduceSync(r.t.Context(), "orders", &trunkline.Message{Value: strconv.AppendInt(nil, r.sent, 10)})
		scenario.Must(r.t, err)
		r.sent++
		harness.Eventually(r.t, "the record arrives", func() bool { return r.received.Load() == r.sent })
	}
	all := r.requests.reset()
	fetches := all[request{line.Fetch, "orders/0", r.cluster.Broker(from).Address}]
	writes := all[request{line.Produce, "orders/0", r.cluster.Broker(1).Address}]
	return len(all) == 2 && fetches > 0 && writes > 0
}

// await continues the load until the records come from a broker.
func (r *rackReader) await(from int, when string) {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); !r.round(from); {
		if time.Now().After(deadline) {
			r.t.Fatalf("%s, the records do not come from broker %d", when, from)
		}
		<-time.After(500 * time.Millisecond)
	}
}

func TestGoClientReadsInItsRackAcrossKillsAndMoves(t *testing.T) {
	for name, group := range map[string]string{"consumer": "", "group consumer": "billing"} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := startRacks(t)
				r := newRackReader(t, c, 3, group)
				if !r.round(2) {
					t.Error("the first records do not come from the follower in the rack")
				}
				c.Broker(2).Kill()
				r.await(1, "after the follower's death")
				c.Broker(2).Start()
				r.await(2, "after the follower's return")
				moveOrders(t, c, "1,4,3")
				r.await(4, "after a move within the rack")
				moveOrders(t, c, "1,5,3")
				r.await(1, "after a move out of the rack")
			})
		})
	}
}

// The client's first broker is the follower, so its METADATA may be outdated too.
func TestGoClientLeavesFollowerThatIsCutOff(t *testing.T) {
	for name, cut := range map[string]func(*testcluster.Cluster){
		"from all":        func(c *testcluster.Cluster) { c.Isolate(c.Broker(2)) },
		"from the leader": func(c *testcluster.Cluster) { c.Cut(2, 1) },
		"paused":          func(c *testcluster.Cluster) { c.Broker(2).Pause() },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := startRacks(t)
				r := newRackReader(t, c, 2, "")
				r.await(2, "at first")
				cut(c)
				r.await(1, "after the cut")
				for range 30 {
					<-time.After(time.Second)
					if !r.round(1) {
						t.Fatal("the client has left the leader during the cut")
					}
				}
				c.Heal()
				c.Broker(2).Resume()
				r.await(2, "after the cut has healed")
			})
		})
	}
}

// faultyConn replaces words of equal length in both directions.
type faultyConn struct {
	net.Conn
	sent, received *strings.Replacer
	hasChanged     *atomic.Bool // a response
}

func (c faultyConn) Write(b []byte) (int, error) {
	return io.WriteString(c.Conn, c.sent.Replace(string(b)))
}

func (c faultyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if changed := c.received.Replace(string(b[:n])); changed != string(b[:n]) {
		copy(b, changed)
		c.hasChanged.Store(true)
	}
	return n, err
}

func TestGoClientReadsFromLeaderAfterFaultAtFollower(t *testing.T) {
	for name, fault := range map[string]faultyConn{
		"damaged batch": {sent: strings.NewReplacer(), received: strings.NewReplacer("fragile", "damaged")},
		"unknown topic": {sent: strings.NewReplacer("orders", "absent"), received: strings.NewReplacer("absent", "orders")},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := startRacks(t)
				scenario.Ask(t, c.Broker(1), "SEND orders fragile", "+OK")
				fault.hasChanged = new(atomic.Bool)
				dial := func(ctx context.Context, network, address string) (net.Conn, error) {
					conn, err := c.DialContext(ctx, network, address)
					if err == nil && address == c.Broker(2).Address {
						conn = faultyConn{conn, fault.sent, fault.received, fault.hasChanged}
					}
					return conn, err
				}
				ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
				defer cancel()
				client, err := trunkline.Dial(ctx, c.Broker(3).Address, trunkline.WithDialer(dial), trunkline.WithRack("b"))
				scenario.Must(t, err)
				defer func() { _ = client.Close() }()
				consumer, err := client.NewConsumer(ctx, []string{"orders@earliest"})
				scenario.Must(t, err)
				got, err := consumer.Poll(ctx, 1)
				if err != nil || string(got[0].Value) != "fragile" || !fault.hasChanged.Load() {
					t.Errorf("got %v, %v; the fault has occurred: %t", got, err, fault.hasChanged.Load())
				}
			})
		})
	}
}
