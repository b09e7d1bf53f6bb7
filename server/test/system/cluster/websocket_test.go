package cluster

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestWebSocketHasTLSAndLoginsAcrossAFailover(t *testing.T) {
	t.Parallel()
	s := testcluster.StartSecured(t)
	for _, path := range []string{"/", "/livez"} {
		socket, err := net.DialTimeout("tcp", s.Leader.WebSocket, harness.Patience)
		scenario.Must(t, err)
		_, err = scenario.UpgradeToWebSocket(socket, "ws://"+s.Leader.WebSocket+path, nil)
		if !strings.Contains(fmt.Sprint(err), "use wss://") {
			t.Errorf("%s without TLS: %v", path, err)
		}
	}
	connect := func(login nats.Option) jetstream.JetStream {
		nc, err := nats.Connect("wss://"+s.Leader.WebSocket, nats.RootCAs(s.CA.File), login, nats.Compression(true),
			nats.Timeout(harness.Patience), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
		scenario.Must(t, err)
		t.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		scenario.Must(t, err)
		return js
	}
	retry := func(what string, try func(context.Context) error) {
		testcluster.Await(t, what, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			return try(ctx)
		})
	}
	root := connect(nats.UserInfo("root", s.Password))
	clerk := connect(nats.ClientCert(s.Certificate.CertFile, s.Certificate.KeyFile))
	var config jetstream.KeyValue
	retry("a key is stored", func(ctx context.Context) (err error) {
		config, err = root.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "config"})
		if err == nil {
			_, err = config.PutString(ctx, "colour", "green")
		}
		return err
	})
	if _, err := clerk.KeyValue(t.Context(), "config"); err == nil {
		t.Error("a user without the permission opens the bucket")
	}
	s.Leader.Kill()
	retry("both clients work at another broker", func(ctx context.Context) error {
		if _, err := config.Get(ctx, "colour"); err != nil {
			return err
		}
		_, err := clerk.Publish(ctx, "orders", nil)
		return err
	})
}
