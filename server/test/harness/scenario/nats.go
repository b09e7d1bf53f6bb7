package scenario

import (
	"net"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Pass publishes a message, and receives and acknowledges it.
func Pass(t *testing.T, js jetstream.JetStream, c jetstream.Consumer, subject string) {
	t.Helper()
	_, err := js.Publish(t.Context(), subject, nil)
	Must(t, err)
	m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
	Must(t, err)
	Must(t, m.DoubleAck(t.Context()))
}

// NewJetStream waits long for answers. The first request creates the log of the groups, which is slow on a busy machine.
func NewJetStream(nc *nats.Conn) (jetstream.JetStream, error) {
	return jetstream.New(nc, jetstream.WithDefaultTimeout(harness.Patience/2))
}

// DialNATS connects a NATS client that stays with one broker. It does not reconnect: the library holds a
// mutex meanwhile, which would stop a fake clock.
func DialNATS(t *testing.T, s harness.Endpoint, o ...nats.Option) *nats.Conn {
	t.Helper()
	defaults := []nats.Option{nats.SetCustomDialer(natsDialer{s}), nats.SkipHostLookup(), nats.NoReconnect(), nats.Timeout(harness.Patience)}
	nc, err := nats.Connect("nats://broker.invalid", append(defaults, o...)...)
	Must(t, err)
	t.Cleanup(nc.Close)
	return nc
}

// natsDialer ignores the address.
type natsDialer struct{ harness.Endpoint }

func (d natsDialer) Dial(_, _ string) (net.Conn, error) { return d.Connect() }
