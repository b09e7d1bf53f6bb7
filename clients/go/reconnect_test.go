package trunkline

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

func TestClientContinuesAtAnotherBroker(t *testing.T) {
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(3)})
	ctx := longContext(t)
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	sub := subscribe(t, c, "t")
	p := newTestProducer(t, c)
	first := s.Address()
	s.StopBroker(1)
	if _, err := c.TopicInfo(ctx, "t"); err != nil || c.Address() == first {
		t.Errorf("the client is connected to %s, %v", c.Address(), err)
	}
	for _, to := range []string{"t/0", "t/1", "t/2"} {
		if _, err := p.ProduceSync(ctx, to, &Message{Value: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := receive(t, sub, 3); strings.Join(got, ",") != "0 x,1 x,2 x" {
		t.Errorf("got %q", got)
	}
	if all := readAll(t, c, "t@earliest"); len(all) != 3 {
		t.Errorf("a new consumer got %d records", len(all))
	}
	if err := p.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

// A server of another cluster listens at the address of broker 2. The client must send nothing to it.
func TestClientAvoidsAddressOfAnotherCluster(t *testing.T) {
	var home atomic.Pointer[string]
	var foreign atomic.Int64 // connections to the other cluster
	var servers sync.WaitGroup
	defer servers.Wait()
	var dialer net.Dialer
	s, c := fake(t, []tlfake.Option{tlfake.WithBrokers(2)}, WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		home.CompareAndSwap(nil, &address)
		if address == *home.Load() {
			return dialer.DialContext(ctx, network, address)
		}
		near, far := net.Pipe()
		servers.Go(func() {
			defer far.Close()
			_, _ = far.Write([]byte(`INFO {"trunkline":{"protocol":1,"broker":2,"cluster":"other"}}` + "\r\n"))
			if n, _ := far.Read(make([]byte, 1)); n > 0 {
				t.Error("the client has sent something to another cluster")
			}
			foreign.Add(1)
		})
		return near, nil
	}))
	s.Refuse(true)
	s.Disconnect()
	servers.Go(func() {
		if _, err := c.Topics(longContext(t)); err != nil {
			t.Error(err)
		}
	})
	eventually(t, "the client tries broker 2", func() bool { return foreign.Load() > 0 })
	s.Refuse(false)
}

func TestClientOfLocalSocketConnectsToNothingElse(t *testing.T) {
	s, _ := fake(t, []tlfake.Option{tlfake.WithBrokers(3)})
	ctx := longContext(t)
	c, err := Dial(ctx, "unix:/run/a,b@c", WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if network != "unix" || address != "/run/a,b@c" {
			t.Errorf("the client connects to %s %s", network, address)
		}
		return new(net.Dialer).DialContext(ctx, "tcp", s.Address())
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.CreateTopic(ctx, "t", TopicConfig{Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	p := newTestProducer(t, c)
	for _, to := range []string{"t/0", "t/1", "t/2"} {
		if _, err := p.ProduceSync(ctx, to, &Message{Value: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	s.Disconnect()
	if all := readAll(t, c, "t@earliest"); len(all) != 3 {
		t.Errorf("a consumer got %d records", len(all))
	}
}
