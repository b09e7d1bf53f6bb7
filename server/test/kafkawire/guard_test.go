package kafkawire

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/testcert"
)

// withUsers adds the administrator root, and anna with some settings. It returns a connection of root.
func withUsers(t *testing.T, s *harness.Server, settings string) *harness.Line {
	t.Helper()
	do(t, s, "TOPIC CREATE a")
	do(t, s, "USER ADD root admin=true password=root-secret")
	root := s.Dial()
	for _, command := range []string{"AUTH root root-secret", "USER ADD anna password=anna-secret " + settings, "ACL ADD anna produce,consume topic:a"} {
		got := root.Ask(command)
		if strings.HasPrefix(got, "DATA") {
			root.Read()
		}
		if strings.HasPrefix(got, "-ERR") {
			t.Fatalf("%s: %s", command, got)
		}
	}
	return root
}

func TestEveryMechanismChecksThePassword(t *testing.T) {
	t.Parallel()
	s := start(t)
	withUsers(t, s, "")
	for _, row := range []struct {
		user, password string
		want           error
	}{{"anna", "anna-secret", nil}, {"anna", "root-secret", kerr.SaslAuthenticationFailed}, {"berta", "anna-secret", kerr.SaslAuthenticationFailed}} {
		a := scram.Auth{User: row.user, Pass: row.password}
		for _, m := range []sasl.Mechanism{plain.Auth{User: row.user, Pass: row.password}.AsMechanism(), a.AsSha256Mechanism(), a.AsSha512Mechanism()} {
			if _, err := newClient(t, s.Kafka, kgo.SASL(m), kgo.RequestRetries(0)).Request(patient(t),
				kafkaconn.Metadata("a", false)); !errors.Is(err, row.want) {
				t.Errorf("%s with %s and %s: %v", row.user, m.Name(), row.password, err)
			}
		}
	}
	c := kafkaconn.Dial(t, s.Kafka)
	expectCode(t, "before the handshake", c.Ask(&kmsg.SASLAuthenticateRequest{Version: 2}), kerr.IllegalSaslState)
	expectCode(t, "Kerberos", c.Ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "GSSAPI"}), kerr.UnsupportedSaslMechanism)
	c.Ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	expectCode(t, "as another user", c.Ask(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("root\x00anna\x00anna-secret")}),
		kerr.SaslAuthenticationFailed)
	c.AwaitEnd()

	c = kafkaconn.Dial(t, s.Kafka) // after version 0 of the handshake, the messages have no header
	c.Ask(&kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"})
	_, _ = c.Write(kbin.AppendBytes(nil, []byte("\x00anna\x00anna-secret")))
	_, err := c.ReadFrame()
	must(t, err)
	expectCode(t, "after the old handshake", c.Ask(kafkaconn.Metadata("a", false)), nil)
	if log := s.Stderr(); strings.Contains(log, "anna-secret") || !strings.Contains(log, "login failed") {
		t.Errorf("the log is %s", log)
	}
}

func TestTLSIsRequiredAndACertificateLogsIn(t *testing.T) {
	t.Parallel()
	ca, s := testcert.NewCA(t), start(t)
	withUsers(t, s, "certificate=anna.example.com")
	s.Term()
	s.Setenv(append(ca.Env(ca.Server(t)), "TRUNKLINE_AUTH_TIMEOUT=10m", "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=2m")...)
	s.Restart()
	c := kafkaconn.Dial(t, s.Kafka)
	c.Send(kmsg.NewPtrApiVersionsRequest())
	c.AwaitEnd()
	cert := ca.Client(t, "anna.example.com")
	config, _, err := tlsconf.Files{CA: ca.File, Cert: cert.CertFile, Key: cert.KeyFile}.Load()
	must(t, err)
	anna := newClient(t, s.Kafka, kgo.DialTLSConfig(config), kgo.DefaultProduceTopic("a"),
		kgo.ConsumeTopics("a"), kgo.ProducerBatchCompression(kgo.NoCompression()))
	must(t, anna.ProduceSync(patient(t), &kgo.Record{Value: make([]byte, 200_000)}).FirstErr())
	if got := poll(t, anna, 1); len(got[0].Value) != 200_000 {
		t.Errorf("the value has %d bytes", len(got[0].Value))
	}
}

func TestQuotasApplyToKafkaClients(t *testing.T) {
	t.Parallel()
	s := start(t)
	root := withUsers(t, s, "connections=1 bytes_in=100KiB bytes_out=100KiB")
	c, second := kafkaconn.Dial(t, s.Kafka), kafkaconn.Dial(t, s.Kafka)
	c.LogIn("anna", "anna-secret")
	second.Ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	second.Send(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("\x00anna\x00anna-secret")})
	second.AwaitEnd()
	for _, r := range []kmsg.Request{kafkaconn.Produce("a", 0, kafkaconn.Batch(strings.Repeat("x", 80_000))), kafkaconn.Fetch("a", 0, 0)} {
		begin := time.Now()
		if expectCode(t, "within the quota", c.Ask(r), nil); time.Since(begin) < 400*time.Millisecond { // a slow machine only adds to it
			t.Errorf("%s of 160 kB has taken %s", kmsg.NameForKey(r.Key()), time.Since(begin))
		}
	}
	if got := root.Ask("CLUSTER CLIENTS") + root.Read(); !strings.Contains(got, `"user":"anna","protocol":"kafka","name":"test"`) {
		t.Errorf("the clients are %s", got)
	}
}

func TestBadInputEndsOnlyItsConnection(t *testing.T) {
	t.Parallel()
	s := start(t)
	good := kafkaconn.Dial(t, s.Kafka)
	for name, input := range map[string]string{
		"HTTP":            "GET / HTTP/1.1\r\n\r\n",
		"a negative size": "\xff\xff\xff\xff",
		"an empty frame":  "\x00\x00\x00\x00",
		"a large request": "\x01\x00\x00\x00\x00\x03",
		"an unknown key":  "\x00\x00\x00\x0a\x7f\xff\x00\x00\x00\x00\x00\x01\xff\xff",
		"a negative key":  "\x00\x00\x00\x0a\xff\xff\x00\x00\x00\x00\x00\x01\xff\xff",
		"endless tags":    "\x00\x00\x00\x12\x00\x12\x00\x03\x00\x00\x00\x01\xff\xff\x00\x01\x01\xff\xff\xff\xff\x0f",
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkaconn.Dial(t, s.Kafka)
			_, _ = c.Write([]byte(input))
			c.AwaitEnd()
		})
	}
	good.Send(&kmsg.ApiVersionsRequest{Version: 99})
	frame, err := good.ReadFrame()
	var old kmsg.ApiVersionsResponse
	if must(t, errors.Join(err, old.ReadFrom(frame[4:]))); old.ErrorCode != kerr.UnsupportedVersion.Code || len(old.ApiKeys) == 0 {
		t.Errorf("a later version: %+v", old)
	}
	res, err := http.Get("http://" + s.HTTP + "/metrics")
	must(t, err)
	defer res.Body.Close()
	if page, _ := io.ReadAll(res.Body); !bytes.Contains(page, []byte("trunkline_kafka_refused_connections_total 7")) ||
		!strings.Contains(s.Stderr(), "another port") {
		t.Errorf("the metrics or the log lack the connections: %s", s.Stderr())
	}
}

func TestUnfinishedRequestsStayWithinTheBudget(t *testing.T) {
	t.Parallel()
	s := start(t, "TRUNKLINE_LIMITS_PENDING_TOTAL=16MiB", "TRUNKLINE_LIMITS_WRITE_DEADLINE=1h")
	good := kafkaconn.Dial(t, s.Kafka)
	for range 4 {
		_, _ = kafkaconn.Dial(t, s.Kafka).Write(append([]byte{0, 0x70, 0, 0}, make([]byte, 6<<20)...))
	}
	harness.Eventually(t, "two are closed", func() bool { return strings.Count(s.Stderr(), "limits.pending_total is reached") >= 2 })
	expectCode(t, "another client", good.Ask(kafkaconn.Metadata("a", true)), nil)
}

func TestUnauthenticatedClientsShareConnectionLimit(t *testing.T) {
	t.Parallel()
	s := start(t, "TRUNKLINE_LIMITS_CONNECTIONS=6", "TRUNKLINE_AUTH_TIMEOUT=10m")
	withUsers(t, s, "")
	var strangers [10]*kafkaconn.Conn
	for i := range strangers {
		strangers[i] = kafkaconn.Dial(t, s.Kafka)
		strangers[i].Ask(kmsg.NewPtrApiVersionsRequest()) // the server has registered the connection
	}
	strangers[0].AwaitEnd()
	if code := kafkaconn.Dial(t, s.Kafka).LogIn("anna", "anna-secret"); code != 0 {
		t.Error(kerr.ErrorForCode(code))
	}
}

func TestServerWithoutUsersRefusesACLsFinally(t *testing.T) {
	t.Parallel()
	s := start(t)
	for _, r := range []kmsg.Request{
		&kmsg.DescribeACLsRequest{Version: 3}, &kmsg.CreateACLsRequest{Version: 3, Creations: make([]kmsg.CreateACLsRequestCreation, 1)},
		&kmsg.DeleteACLsRequest{Version: 3, Filters: make([]kmsg.DeleteACLsRequestFilter, 1)},
	} {
		expectCode(t, kmsg.NameForKey(r.Key()), ask(t, s.Kafka, r), kerr.SecurityDisabled)
	}
}
