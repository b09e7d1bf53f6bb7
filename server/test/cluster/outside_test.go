package cluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// outsideNetwork reaches the brokers only at port:ID, or in turn at balancer:1.
type outsideNetwork struct {
	cluster    *testcluster.Cluster
	advertised string // what any other address does
	turn       atomic.Int32
	failed     atomic.Int32 // the broker that the balancer leaves out
	pinned     atomic.Int32 // the broker that the balancer chooses until it fails; 0 for none
	leaked     atomic.Int32 // connections on which a foreign server got data, such as a login
}

func (n *outsideNetwork) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	id, _ := strconv.Atoi(port)
	switch {
	case host == "port":
	case host == "balancer":
		for id = int(n.pinned.Load()); id == 0 || id == int(n.failed.Load()); {
			id = 1 + int(n.turn.Add(1))%3
		}
	case n.advertised == "silent":
		<-ctx.Done()
		return nil, ctx.Err()
	case n.advertised == "foreign":
		ours, theirs := net.Pipe()
		time.AfterFunc(0, func() {
			_, _ = io.WriteString(theirs, `INFO {"trunkline":{"cluster":"other","protocol":1}}`+"\r\n")
			received, _ := theirs.Read(make([]byte, 1))
			n.leaked.Add(int32(received))
		})
		return ours, nil
	default:
		return nil, syscall.ECONNREFUSED
	}
	return n.cluster.DialContext(ctx, network, n.cluster.Broker(id).Address)
}

func TestGoClientOutsideTheNetworkFollowsFailovers(t *testing.T) {
	for _, url := range []string{"port:1,port:2,port:3", "balancer:1"} {
		for _, advertised := range []string{"silent", "refused", "foreign"} {
			t.Run(url+" "+advertised, func(t *testing.T) {
				sim.Run(t, func(t *testing.T) { failOverOutside(t, url, advertised) })
			})
		}
	}
}

func failOverOutside(t *testing.T, url, advertised string) {
	c := sim.Start(t, testcluster.Options{})
	c.CreateTopic("t", "partitions=3 replicas=3")
	c.WaitInSync("t")
	network := &outsideNetwork{cluster: c, advertised: advertised}
	client, err := trunkline.Dial(t.Context(), url, trunkline.WithDialer(network.dial))
	scenario.Must(t, err)
	defer client.Close()
	producer, err := client.NewProducer()
	scenario.Must(t, err)
	defer producer.Close(t.Context())
	consumer, err := client.NewConsumer(t.Context(), []string{"t@earliest"})
	scenario.Must(t, err)
	defer consumer.Close()
	passWithin := func(limit time.Duration) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		for id := range 3 {
			_, err := producer.ProduceSync(ctx, fmt.Sprint("t/", id), &trunkline.Message{Value: []byte("x")})
			scenario.Must(t, err)
			_, err = consumer.Poll(ctx, 1)
			scenario.Must(t, err)
		}
	}
	passWithin(time.Second)
	for _, b := range c.Brokers {
		network.failed.Store(int32(b.ID))
		b.Kill()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		_, err := client.Metadata(ctx)
		cancel()
		scenario.Must(t, err)
		passWithin(8 * time.Second)
		b.Start()
		c.WaitInSync("t")
	}
	frozen := c.Broker(c.WaitInSync("t")[0].Leader)
	network.failed.Store(int32(frozen.ID))
	frozen.Pause()
	defer frozen.Resume()
	passWithin(40 * time.Second) // before the PINGs would end a connection
	if network.leaked.Load() > 0 {
		t.Error("the client has written to a server of another cluster")
	}
}

func TestGoClientLeavesAFrozenForwarderAfterALongSearch(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("t", "partitions=1 replicas=3")
		forwarder := c.Broker(c.WaitInSync("t")[0].Leader%3 + 1)
		network := &outsideNetwork{cluster: c, advertised: "silent"}
		network.pinned.Store(int32(forwarder.ID))
		client, err := trunkline.Dial(t.Context(), "balancer:1", trunkline.WithDialer(network.dial))
		scenario.Must(t, err)
		defer client.Close()
		producer, err := client.NewProducer()
		scenario.Must(t, err)
		defer producer.Close(t.Context())
		consumer, err := client.NewConsumer(t.Context(), []string{"t@earliest"})
		scenario.Must(t, err)
		defer consumer.Close()
		pass := func() {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second) // before the PINGs would end a connection
			defer cancel()
			_, err := producer.ProduceSync(ctx, "t/0", &trunkline.Message{Value: []byte("x")})
			scenario.Must(t, err)
			_, err = consumer.Poll(ctx, 1)
			scenario.Must(t, err)
		}
		for range 60 { // the client uses up its quick searches for the leader
			pass()
			<-time.After(time.Second)
		}
		network.failed.Store(int32(forwarder.ID))
		forwarder.Pause()
		defer forwarder.Resume()
		pass()
	})
}

func TestGroupOutsideTheNetworkGetsRecordsOnceAndInOrder(t *testing.T) {
	for _, url := range []string{"port:1,port:2,port:3", "balancer:1"} {
		t.Run(url, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) { consumeOutside(t, url) })
		})
	}
}

// consumeOutside kills each broker once, and so both the leader and the coordinator.
func consumeOutside(t *testing.T, url string) {
	c := sim.Start(t, testcluster.Options{})
	c.CreateTopic("t", "partitions=1 replicas=3")
	network := &outsideNetwork{cluster: c, advertised: "silent"}
	client, err := trunkline.Dial(t.Context(), url, trunkline.WithDialer(network.dial))
	scenario.Must(t, err)
	defer client.Close()
	producer, err := client.NewProducer()
	scenario.Must(t, err)
	defer producer.Close(t.Context())
	consumer, err := client.NewGroupConsumer(t.Context(), "g", []string{"t"}, trunkline.WithManualCommit())
	scenario.Must(t, err)
	defer consumer.Close()
	pass := func(round int) {
		t.Helper()
		const count = 20
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for i := range count {
			m := &trunkline.Message{Value: fmt.Append(nil, round, i)}
			scenario.Must(t, producer.Produce(ctx, "t", m, func(trunkline.Ack, error) {}))
			<-time.After(300 * time.Millisecond) // routes change meanwhile
		}
		for i := range count {
			got, err := consumer.Poll(ctx, 1)
			scenario.Must(t, err)
			if want := fmt.Sprint(round, i); string(got[0].Value) != want {
				t.Fatalf("got %q, want %q", got[0].Value, want)
			}
			scenario.Must(t, consumer.Commit(ctx, &got[0]))
		}
	}
	pass(0)
	for _, b := range c.Brokers {
		scenario.AwaitHealth(t, c)
		network.failed.Store(int32(b.ID))
		b.Kill()
		pass(b.ID)
		b.Start()
	}
}

func TestNoAdvertiseLeavesTheBrokersOutOfInfo(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 2, Config: "cluster: {no_advertise: true}"})
		if found := scenario.DialNATS(t, c.Brokers[0]).DiscoveredServers(); len(found) > 0 {
			t.Error(found)
		}
	})
}

func TestKafkaClientsGetTheAddressesOfTheirPort(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		at := func(b *testcluster.Broker, port string) string { return strings.Replace(b.Address, "8765", port, 1) }
		c := sim.Start(t, testcluster.Options{Prepare: func(b *testcluster.Broker) {
			listen, advertise := at(b, "1"), fmt.Sprint("in:", b.ID)
			if b.ID < 3 {
				listen += "," + at(b, "2")
				advertise += fmt.Sprint(",out:", b.ID)
			}
			b.Setenv("TRUNKLINE_KAFKA_LISTEN="+listen, "TRUNKLINE_KAFKA_ADVERTISE="+advertise)
		}})
		for port, want := range map[string]string{"1": "[in:1 in:2 in:3]", "2": "[out:1 out:2]"} {
			nc, err := c.DialContext(t.Context(), "tcp", at(c.Broker(1), port))
			scenario.Must(t, err)
			var got []string
			for _, b := range kafkaconn.New(t, nc).Ask(kafkaconn.Metadata("t", false)).(*kmsg.MetadataResponse).Brokers {
				got = append(got, fmt.Sprint(b.Host, ":", b.Port))
			}
			if fmt.Sprint(got) != want {
				t.Errorf("port %s: %v, want %s", port, got, want)
			}
		}
	})
}
