package simtest

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestLoginTimeoutClosesOnlyKafkaConnectionsWithoutACertificate(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		ca := testcert.NewCA(t)
		env := append(ca.Env(ca.Server(t)), "TRUNKLINE_TLS_ALLOW_PLAIN=true", "TRUNKLINE_AUTH_TIMEOUT=1s")
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Env: env})
		scenario.Ask(t, c.Brokers[0], "USER ADD root admin=true certificate=root.example.com", "DATA")
		dial := func(files tlsconf.Files) *kafkaconn.Conn {
			config, _, err := files.Load()
			scenario.Must(t, err)
			config.ServerName = "127.0.0.1"
			plain, err := c.DialContext(t.Context(), "tcp", c.Brokers[0].Kafka)
			scenario.Must(t, err)
			secured := tls.Client(plain, config)
			scenario.Must(t, secured.Handshake())
			return kafkaconn.New(t, secured)
		}
		cert := ca.Client(t, "root.example.com")
		idle := dial(tlsconf.Files{CA: ca.File, Cert: cert.CertFile, Key: cert.KeyFile})
		begin := time.Now()
		dial(tlsconf.Files{CA: ca.File}).AwaitEnd()
		if waited := time.Since(begin); waited.Round(time.Second) != time.Second {
			t.Errorf("the stranger was disconnected after %v", waited)
		}
		<-time.After(time.Second)
		if code := kafkaconn.Code(idle.Ask(kafkaconn.CreateTopic("a", 1, 1))); code != 0 {
			t.Errorf("after auth.timeout, the user gets error %d", code)
		}
	})
}
