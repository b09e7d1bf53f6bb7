package cluster

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// nats.go and the Go client connect with each authentication method, and are given only the leader's address. After the
// leader is killed, they must find the other brokers and log in there.
func TestClientsLogInOverTLSAndFollowFailover(t *testing.T) {
	t.Parallel()
	s := testcluster.StartSecured(t)
	key, err := nkeys.FromSeed([]byte(s.Seed))
	if err != nil {
		t.Fatal(err)
	}
	public, _ := key.PublicKey()
	cert := s.Certificate
	theirs := []nats.Option{
		nats.UserInfo("password", s.Password), nats.Token(s.Token),
		nats.Nkey(public, key.Sign), nats.ClientCert(cert.CertFile, cert.KeyFile),
	}
	ours := []trunkline.Option{
		trunkline.WithPassword("password", s.Password), trunkline.WithToken(s.Token),
		trunkline.WithNKey(s.Seed), trunkline.WithCertificate(cert.CertFile, cert.KeyFile),
	}
	var echoes []func(text string)
	for i, method := range testcluster.Methods {
		echoes = append(echoes, natsEcho(t, s, method, theirs[i]), goEcho(t, s, method, ours[i]))
	}
	for _, echo := range echoes {
		echo("before")
	}

	console := harness.NewConsole(t, s.Leader.Address) // these commands open further connections
	console.Set("TRUNKLINE_CA_FILE", s.CA.File)
	console.Set("TRUNKLINE_PASSWORD", s.Password)
	for command, want := range map[string]string{
		"trunkline bench produce orders --count 10 --user password": "10 of 10 records acknowledged", "trunkline doctor --user root": "root, an administrator",
	} {
		if out, _ := console.Run(t, command); !strings.Contains(out, want) {
			t.Errorf("%s: %s", command, out)
		}
	}

	s.Leader.Kill()
	for _, echo := range echoes {
		echo("after")
	}
}

// natsEcho connects nats.go. The function that it returns publishes until the subscription has received the record.
func natsEcho(t *testing.T, s *testcluster.Secured, method string, login nats.Option) func(string) {
	t.Helper()
	nc, err := nats.Connect("tls://"+s.Leader.Address, login, nats.RootCAs(s.CA.File), nats.Timeout(harness.Patience), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.ReconnectJitter(0, 0))
	if err != nil {
		t.Fatalf("nats.go, %s: %v", method, err)
	}
	t.Cleanup(nc.Close)
	sub, err := nc.SubscribeSync("orders")
	if err != nil {
		t.Fatal(err)
	}
	return func(text string) {
		text += " from nats.go by " + method
		harness.Eventually(t, text, func() bool {
			_ = nc.Publish("orders", []byte(text)) // it may be lost during the failover
			for {
				m, err := sub.NextMsg(100 * time.Millisecond)
				if err != nil || string(m.Data) == text {
					return err == nil
				}
			}
		})
	}
}

// goEcho is natsEcho for the Go client, with a producer and a consumer, which retry by themselves.
func goEcho(t *testing.T, s *testcluster.Secured, method string, login trunkline.Option) func(string) {
	t.Helper()
	c, err := trunkline.Dial(t.Context(), s.Leader.Address, login, trunkline.WithCAFile(s.CA.File))
	if err != nil {
		t.Fatalf("Go client, %s: %v", method, err)
	}
	t.Cleanup(func() { _ = c.Close() })
	p, noProducer := c.NewProducer()
	r, noConsumer := c.NewConsumer(t.Context(), []string{"orders@earliest"})
	if err := errors.Join(noProducer, noConsumer); err != nil {
		t.Fatal(err)
	}
	return func(text string) {
		text += " from the Go client by " + method
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		defer cancel()
		if _, err := p.ProduceSync(ctx, "orders", &trunkline.Message{Value: []byte(text)}); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if u, err := c.UserInfo(ctx, ""); err != nil || u.Name != method {
			t.Fatalf("%s: the user is %v, %v", text, u, err)
		}
		for record, err := range r.Records(ctx) {
			if err != nil {
				t.Logf("%s: %v", text, err)
			} else if string(record.Value) == text {
				return
			}
		}
		t.Fatalf("%s was not received", text)
	}
}
