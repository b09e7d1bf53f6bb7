package trunkline

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

// connections counts connections by purpose and address.
type connections struct {
	mu  sync.Mutex
	all map[[2]string]int
}

func (c *connections) hooks() Option {
	c.all = make(map[[2]string]int)
	return WithHooks(Hooks{Connected: func(e Connected) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.all[[2]string{e.Purpose, e.Address}]++
	}})
}

// of returns the number of connections for a purpose, and that of their addresses.
func (c *connections) of(purpose string) (count, addresses int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for at, n := range c.all {
		if at[0] == purpose {
			count, addresses = count+n, addresses+1
		}
	}
	return count, addresses
}

func produceKeyed(t *testing.T, p *Producer, got *results, from, to int) {
	t.Helper()
	ctx := longContext(t)
	for i := from; i < to; i++ {
		m := &Message{Key: []byte(strconv.Itoa(i % 97)), Value: []byte(strconv.Itoa(i))}
		if err := p.Produce(ctx, "t", m, got.take); err != nil {
			t.Fatal(err)
		}
	}
}

func TestProducerAndConsumerConnectToEachLeaderOnce(t *testing.T) {
	var opened connections
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(3)}, opened.hooks())
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 12}); err != nil {
		t.Fatal(err)
	}
	const total = 20_000
	var got results
	p := newTestProducer(t, c, WithBatchBytes(2000))
	produceKeyed(t, p, &got, 0, total)
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != total || errs != 0 {
		t.Fatalf("%d acknowledged, %d failed: %v", acks, errs, got.errs)
	}
	if twice := checkKeyed(t, readAll(t, c, "t@earliest"), total); twice > 0 {
		t.Errorf("%d records are there twice", twice)
	}
	if n := s.Forwarded(); n > 0 {
		t.Errorf("%d requests were forwarded", n)
	}
	for _, purpose := range []string{"producer", "consumer"} {
		if n, addresses := opened.of(purpose); n != 3 || addresses != 3 {
			t.Errorf("%d connections of the %s to %d addresses", n, purpose, addresses)
		}
	}
}

func TestGroupConsumerFetchesFromLeaders(t *testing.T) {
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(3)})
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 6}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c)
	var got results
	produceKeyed(t, p, &got, 0, 1000)
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
	g, err := c.NewGroupConsumer(ctx, "g", []string{"t"})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	var all []Record
	for r, err := range g.Records(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if all = append(all, *r); len(all) == 1000 {
			break
		}
	}
	checkKeyed(t, all, 1000)
	if n := s.Forwarded(); n > 0 {
		t.Errorf("%d requests were forwarded", n)
	}
}

// TestClientFollowsLeaders moves the leaders and restarts brokers on other ports while records are written and read.
func TestClientFollowsLeaders(t *testing.T) {
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(3)}, WithMetadataAge(10*time.Millisecond))
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 6}); err != nil {
		t.Fatal(err)
	}
	r := consumer(t, c, []string{"t@earliest"}, WithFetchWait(time.Minute))
	const total, steps = 30_000, 12
	var got results
	p := newTestProducer(t, c, WithBatchBytes(2000))
	for i := range steps {
		broker := 2 + i/4%2 // not the first one, whose address the client was given
		switch i % 4 {
		case 1:
			s.MoveLeaders()
		case 2:
			s.StopBroker(broker)
		case 3:
			if err := s.StartBroker(broker); err != nil {
				t.Fatal(err)
			}
		}
		produceKeyed(t, p, &got, i*total/steps, (i+1)*total/steps)
	}
	if err := p.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	if acks, errs := got.count(); acks != total || errs != 0 {
		t.Fatalf("%d acknowledged, %d failed: %v", acks, errs, got.errs)
	}
	read := map[string]bool{}
	var all []Record
	for rec, err := range r.Records(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, *rec)
		if read[string(rec.Value)] = true; len(read) == total {
			break
		}
	}
	checkKeyed(t, all, total)
	checkOffsets(t, all)
	eventually(t, "requests go to the leaders again", func() bool {
		before := s.Forwarded()
		for range 20 {
			produceKeyed(t, p, &got, total, total+100)
			if err := p.Flush(ctx); err != nil {
				t.Fatal(err)
			}
		}
		return s.Forwarded() == before
	})
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

// checkOffsets checks that the records of each partition arrived in order and once.
func checkOffsets(t *testing.T, all []Record) {
	t.Helper()
	next := map[PartitionID]Offset{}
	for i := range all {
		if r := &all[i]; r.Offset != next[r.Partition] {
			t.Fatalf("partition %d: offset %d arrived, %d was expected", r.Partition, r.Offset, next[r.Partition])
		}
		next[all[i].Partition]++
	}
}

// Only the address given to Dial works. The other addresses refuse the connection, hang, or lead to the wrong broker.
func TestClientUsesForwardingForUnreachableLeaders(t *testing.T) {
	var dialer net.Dialer
	for name, elsewhere := range map[string]func(ctx context.Context, home string) (net.Conn, error){
		"refused":       func(context.Context, string) (net.Conn, error) { return nil, errors.New("refused") },
		"other broker":  func(ctx context.Context, home string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", home) },
		"not connected": func(ctx context.Context, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home := ""
			s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(3)}, WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
				if home == "" { // Dial comes before all others
					home = address
				}
				if address != home {
					return elsewhere(ctx, home)
				}
				return dialer.DialContext(ctx, network, address)
			}))
			ctx := longContext(t)
			if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 6}); err != nil {
				t.Fatal(err)
			}
			var got results
			p := newTestProducer(t, c)
			produceKeyed(t, p, &got, 0, 5000)
			if err := p.Close(ctx); err != nil {
				t.Fatal(err)
			}
			if twice := checkKeyed(t, readAll(t, c, "t@earliest"), 5000); twice > 0 {
				t.Errorf("%d records are there twice", twice)
			}
			if s.Forwarded() == 0 {
				t.Error("no request was forwarded")
			}
		})
	}
}

// The placement must list the brokers even if only one is left. Otherwise the producer would keep its links to brokers
// that no longer respond.
func TestProducerGetsPlacementFromTheLastBroker(t *testing.T) {
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(2)})
	if err := c.CreateTopic(longContext(t), "t", TopicConfig{Partitions: 1}); err != nil {
		t.Fatal(err)
	}
	s.StopBroker(2)
	got, err := producerHost{newTestProducer(t, c)}.Describe(longContext(t), "t")
	if err != nil || len(got.Brokers) != 1 || len(got.Leaders) != 1 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestIdleLinksToLeadersEnd(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(2)}, WithPingInterval(200*time.Millisecond))
		ctx := longContext(t)
		if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 2}); err != nil {
			t.Fatal(err)
		}
		p := newTestProducer(t, c)
		for range 3 {
			for _, to := range []string{"t/0", "t/1"} {
				if _, err := p.ProduceSync(ctx, to, &Message{Value: []byte("x")}); err != nil {
					t.Fatal(err)
				}
			}
			eventually(t, "only the client's own connection is left", func() bool { return s.Connections() == 1 })
		}
		if err := p.Close(ctx); err != nil {
			t.Fatal(err)
		}
		if n := s.Forwarded(); n > 0 {
			t.Errorf("%d requests were forwarded", n)
		}
	})
}
