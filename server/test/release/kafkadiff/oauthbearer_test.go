package kafkadiff

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

var bearerDifferences = map[string]string{
	"SASLAuthenticate: expired token": "SASL_AUTHENTICATION_FAILED at once, without the error challenge of RFC 7628",
}

type tokenSource func(subject string, lifetime time.Duration) string

func TestReauthenticationEqualsThatOfKafka(t *testing.T) {
	provider := oidctest.Start(t)
	signed := func(subject string, lifetime time.Duration) string {
		return provider.Token(subject, oidctest.Claims{"exp": time.Now().Add(lifetime)})
	}
	unsigned := func(subject string, lifetime time.Duration) string { // for Kafka's default validator
		return base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(signed(subject, lifetime), ".")[1] + "."
	}
	kafka := kafkad.NewBroker(t, kafkad.Find(t), "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name=PLAINTEXT", "sasl.enabled.mechanisms=OAUTHBEARER", "sasl.mechanism.inter.broker.protocol=OAUTHBEARER",
		"listener.name.plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "+
			`unsecuredLoginStringClaim_sub="broker";`, "connections.max.reauth.ms=86400000")
	client, err := kgo.NewClient(kgo.SeedBrokers(kafka.Address), kgo.SASL(oauth.Auth{Token: unsigned("a", time.Hour)}.AsMechanism()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	kafka.Start(t, client.Ping)

	config := filepath.Join(t.TempDir(), "trunkline.yaml")
	text := fmt.Appendf(nil, "auth: {admin: root, admin_password: x, oidc: [{name: corp, issuer: %q, audience: %s}]}", provider.Issuer, oidctest.Audience)
	if err := os.WriteFile(config, text, 0o600); err != nil {
		t.Fatal(err)
	}
	ours := harness.Start(t, "--config", config, "--kafka", "127.0.0.1:0")
	admin := ours.Dial()
	admin.Ask("AUTH root x")
	admin.Ask("USER ADD app admin=true identity=corp:sub=a identity=corp:sub=b")

	both := [2]*script{{T: t, address: kafka.Address}, {T: t, address: ours.Kafka}}
	reauthenticate(both[0], unsigned)
	reauthenticate(both[1], signed)
	compare(t, both, bearerDifferences)
}

// exchange notes both responses of a login, and the session's lifetime in minutes.
func (s *script) exchange(name, message string) {
	s.ask(name, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "OAUTHBEARER"}, "SupportedMechanisms")
	res := s.ask(name, &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte(message)}, "SessionLifetimeMillis")
	lifetime := time.Duration(res.(*kmsg.SASLAuthenticateResponse).SessionLifetimeMillis) * time.Millisecond
	s.steps = append(s.steps, step{"lifetime: " + name, lifetime.Round(time.Minute).String()})
}

func reauthenticate(s *script, token tokenSource) {
	logIn := func(name, message string) *kafkaconn.Conn {
		s.conn = kafkaconn.Dial(s.T, s.address)
		s.exchange(name, message)
		return s.conn
	}
	logIn("expired token", kafkaconn.Bearer(token("a", -time.Minute)))
	logIn("malformed", "auth")
	logIn("unknown extension", kafkaconn.Bearer(token("a", time.Hour)+"\x01cluster=one"))
	s.exchange("another subject", kafkaconn.Bearer(token("b", time.Hour)))

	short := kafkaconn.Bearer(token("a", 8*time.Second))
	idle, busy := logIn("idle", short), logIn("busy", short)
	harness.Eventually(s.T, "a request after the expiry closes the connection", func() bool {
		busy.Send(new(kmsg.ListGroupsRequest))
		_, err := busy.Receive()
		return err != nil
	})
	s.conn = idle
	s.exchange("after the expiry", kafkaconn.Bearer(token("a", 2*time.Hour)))
	s.ask("after the reauthentication", new(kmsg.ListGroupsRequest))
}
