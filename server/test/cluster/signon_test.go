package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// signOn is a cluster with the provider corp and the administrator root.
type signOn struct {
	*testing.T
	cluster  *testcluster.Cluster
	broker   *testcluster.Broker
	provider *oidctest.Provider
}

// hangingSecret makes the plugin of a signOn hang.
const hangingSecret = "hanging-secret"

type hangingPlugin struct{ *oidc.Authenticator }

func (p hangingPlugin) Authenticate(ctx context.Context, c auth.Credentials) (auth.Identity, error) {
	if c.Secret == hangingSecret {
		<-ctx.Done()
		return auth.Identity{}, ctx.Err()
	}
	return p.Authenticator.Authenticate(ctx, c)
}

// Providers lets a probe take as long as one of a provider that hangs.
func (p hangingPlugin) Providers(ctx context.Context, probe bool) ([]auth.Provider, error) {
	if probe {
		<-time.After(3 * time.Second)
	}
	return p.Authenticator.Providers(ctx, probe)
}

// Exchange withholds the refresh token from the subject unrenewed.
func (p hangingPlugin) Exchange(ctx context.Context, g auth.Grant) (auth.Tokens, error) {
	tokens, err := p.Authenticator.Exchange(ctx, g)
	if id, _ := p.Authenticate(ctx, auth.Credentials{Secret: tokens.Secret}); id.Subject == "unrenewed" {
		tokens.RefreshToken = ""
	}
	return tokens, err
}

func startSignOn(t *testing.T, start func(testing.TB, testcluster.Options) *testcluster.Cluster, issuer string, o testcluster.Options) *signOn {
	s := &signOn{T: t, provider: oidctest.New(issuer)}
	corp := oidc.Provider{Name: "corp", Issuer: issuer, Audience: oidc.List{oidctest.Audience}}
	plugin, err := oidc.New(oidc.Options{Transport: s.provider, Providers: []oidc.Provider{corp}})
	scenario.Must(t, err)
	t.Cleanup(func() { _ = plugin.Close() })
	o.Auth = hangingPlugin{plugin}
	o.Kafka = true
	o.WebSocket = true
	s.cluster = start(t, o)
	s.broker = s.cluster.Brokers[0]
	scenario.Ask(t, s.broker, "USER ADD root admin=true password=secret", "DATA")
	s.cluster.SetLogin("root", "secret")
	<-time.After(time.Second)
	return s
}

// withSignOn adds the topic orders, and users for the subject robot and for two groups.
func withSignOn(t *testing.T, o testcluster.Options, test func(*signOn)) {
	sim.Run(t, func(t *testing.T) {
		s := startSignOn(t, sim.Start, "https://login.example.com", o)
		s.administer("TOPIC CREATE orders partitions=1", "USER ADD shop identity=corp:sub=robot", "USER ADD support identity=corp:group=helpdesk",
			"USER ADD sales identity=corp:group=sales", "ACL ADD shop produce,consume topic:orders", "ACL ADD shop create,consume group:>")
		test(s)
	})
}

// administer returns when all brokers know the effects of some requests.
func (s *signOn) administer(requests ...string) {
	s.Helper()
	for _, request := range requests {
		if got := s.broker.Ask(request).Line; got == "" || strings.HasPrefix(got, "-ERR") {
			s.Fatalf("%s: %s", request, got)
		}
	}
	<-time.After(time.Second)
}

func (s *signOn) want(got string, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			s.Errorf("got %.3000s, want %q", got, part)
		}
	}
}

func (s *signOn) tokenFor(lifetime time.Duration) string {
	return s.provider.Token("robot", oidctest.Claims{"exp": time.Now().Add(lifetime)})
}

func (s *signOn) dialKafka() *kafkaconn.Conn {
	nc, err := s.cluster.DialContext(s.Context(), "tcp", s.broker.Kafka)
	scenario.Must(s.T, err)
	return kafkaconn.New(s.T, nc)
}

// http returns the status and the body of a response.
func (s *signOn) http(client *http.Client, route, body string, headers ...string) string {
	s.Helper()
	method, path, _ := strings.Cut(route, " ")
	r, err := http.NewRequestWithContext(s.Context(), method, "http://"+s.broker.HTTP+path, strings.NewReader(body))
	scenario.Must(s.T, err)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	res, err := client.Do(r)
	scenario.Must(s.T, err)
	defer func() { _ = res.Body.Close() }()
	text, _ := io.ReadAll(res.Body) // the caller notices a missing part
	return res.Status + " " + string(text)
}

func firstAnswer(l *harness.Line, request string) string {
	l.Send(request + "\r\n")
	text, err := l.TryRead()
	if err != nil {
		return "closed"
	}
	return text
}

func (s *signOn) sasl(mechanism, message string) string {
	c := s.dialKafka()
	c.Ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism})
	c.Send(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte(message)})
	res, err := c.Receive()
	if err != nil {
		return "closed"
	}
	if r := res.(*kmsg.SASLAuthenticateResponse); r.ErrorCode != 0 {
		c.AwaitEnd()
		return fmt.Sprint(kerr.ErrorForCode(r.ErrorCode), *r.ErrorMessage)
	}
	return "accepted"
}

func connectAsLibrary(token string) string {
	return fmt.Sprintf(`CONNECT {"lang":"go","verbose":false,"auth_token":%q}`+"\r\nPING", token)
}

// tokenPorts are all ways to present a token, with a part of each kind of answer.
var tokenPorts = []struct {
	name, accepted, refused, unavailable string
	logIn                                func(s *signOn, token string) string
}{
	{"AUTH", "+OK shop", "NOT_AUTHENTICATED", "AUTH_UNAVAILABLE", func(s *signOn, token string) string { return firstAnswer(s.broker.Line(), "AUTH "+token) }},
	{"auth_token", "PONG", "Authorization Violation", "closed", func(s *signOn, token string) string {
		return firstAnswer(s.broker.Line(), connectAsLibrary(token))
	}},
	{"WebSocket", "PONG", "Authorization Violation", "closed", func(s *signOn, token string) string {
		return firstAnswer(webSocketPort{t: s.T, broker: s.broker, host: "broker"}.Line(), connectAsLibrary(token))
	}},
	{"OAUTHBEARER", "accepted", "SASL_AUTHENTICATION_FAILED", "closed", func(s *signOn, token string) string {
		return s.sasl("OAUTHBEARER", kafkaconn.Bearer(token))
	}},
	{"PLAIN", "accepted", "SASL_AUTHENTICATION_FAILED", "closed", func(s *signOn, token string) string { return s.sasl("PLAIN", "\x00shop\x00"+token) }},
	{"HTTP API", "200 OK", "401 Unauthorized", "503 Service", func(s *signOn, token string) string {
		return s.http(s.broker.HTTPClient(), "GET /v1/topics/orders", "", "Authorization", "Bearer "+token)
	}},
	{"monitoring", "user shop", "401 Unauthorized", "503 Service", func(s *signOn, token string) string {
		return s.http(s.broker.HTTPClient(), "GET /varz", "", "Authorization", "Bearer "+token)
	}},
	{"console", "Logged in as <b>shop", "401 Unauthorized", "503 Service", func(s *signOn, token string) string {
		return s.http(s.browser(), "POST /login", "secret="+url.QueryEscape(token), "Content-Type", "application/x-www-form-urlencoded")
	}},
}

func TestEveryPortAcceptsValidTokensAndRefusesAllOthers(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true, Env: []string{"TRUNKLINE_LOG_LEVEL=debug"}}, func(s *signOn) {
		valid := []string{s.provider.Token("robot", nil), s.provider.TokenOfSize("robot", auth.SecretBytesMax)}
		bad := append(s.provider.BadTokens("robot"),
			oidctest.BadToken{Name: "too long", Token: s.provider.TokenOfSize("robot", auth.SecretBytesMax+4), Reason: "32 KiB"},
			oidctest.BadToken{Name: "quoted", Token: `"` + valid[0] + `"`, Reason: "without quotes"},
			oidctest.BadToken{Name: "no user", Token: s.provider.Token("stranger", nil), Reason: "no user has the identity corp:sub=stranger"})
		var output strings.Builder
		for _, port := range tokenPorts {
			for _, token := range valid {
				s.want(port.name+": "+port.logIn(s, token), port.accepted)
			}
			for _, b := range bad {
				got := port.logIn(s, b.Token)
				s.want(port.name+", "+b.Name+": "+got, port.refused)
				output.WriteString(got)
			}
			s.want(port.name+": "+port.logIn(s, hangingSecret), port.unavailable)
		}
		for _, b := range bad {
			var got answer.TokenTest
			scenario.Must(s.T, s.broker.Query("USER TEST "+b.Token, &got))
			s.want(fmt.Sprint(got.Accepted, got.Reason), "false", b.Reason)
			s.want(s.broker.Log(), b.Reason)
			output.WriteString(got.Reason)
		}
		if all := output.String() + s.broker.Log(); strings.Contains(all, "eyJ") || strings.Contains(all, hangingSecret) {
			s.Error("a token appears in an error or in the log")
		}
	})
}

func TestUnusableCredentialsAreRefusedByName(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.want(firstAnswer(s.broker.Line(), "AUTH "+strings.Repeat("x", 50_000)), "LINE_TOO_LONG", "32 KiB")
		s.want(firstAnswer(s.broker.Line(), `CONNECT {"jwt":"a.b.c","sig":"d"}`), "NATS operator")
		s.want(s.sasl("OAUTHBEARER", kafkaconn.Bearer("")), "has no token")
		for request, want := range map[string]string{
			"SUB $SYS.REQ.USER.AUTH 1":                          "auth callout is not supported",
			"USER ADD a identity=other:sub=a":                   "no identity provider other; use corp",
			"USER ADD a identity=corp:email=a":                  "PROVIDER:sub=SUBJECT",
			"USER ADD a identity=corp:sub=robot":                "user shop has this identity",
			"USER ALTER shop remove_identity=corp:sub=a":        "has no identity corp:sub=a",
			"USER ALTER root password= identity=corp:sub=admin": "while the identity provider is down",
		} {
			s.want(s.broker.Ask(request).Line, want)
		}
	})
}

func TestClientChoosesAmongTheUsersOfItsGroups(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		token := s.provider.Token("alice", oidctest.Claims{"groups": []string{"helpdesk", "sales"}})
		s.want(firstAnswer(s.broker.Line(), "AUTH "+token), "NOT_AUTHENTICATED", "sales, support")
		s.want(firstAnswer(s.broker.Line(), "AUTH root "+token), "NOT_AUTHENTICATED")
		s.want(firstAnswer(s.broker.Line(), "AUTH mistyped "+s.tokenFor(time.Hour)), "NOT_AUTHENTICATED", "only the user shop")
		s.want(s.sasl("OAUTHBEARER", kafkaconn.Bearer(token+"\x01user=sales")), "accepted")
		l := s.broker.Line()
		s.want(l.Ask("AUTH support "+token), "+OK support")
		s.want(l.Ask("AUTH "+token), "+OK support")
		s.want(l.Ask("AUTH sales "+token), "cannot change its user")
		s.want(l.Ask("AUTH "+s.provider.Token("bob", oidctest.Claims{"groups": []string{"helpdesk"}})), "cannot change its user or identity")
		s.want(l.Ask("USER ALTER support password=mine"), "NOT_ALLOWED")
	})
}

func TestHTTPAPIChangesIdentities(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.administer("USER ADD operators admin=true identity=corp:sub=operator")
		for _, step := range [][2]string{
			{`{"identities":["corp:group=cn=a b,dc=c","corp:sub=d"]}`, `[{"name":"corp:group=cn=a b,dc=c","issuer":"https://login.example.com"},{`},
			{`{"remove_identity":"corp:group=cn=a b,dc=c"}`, `"identities":[{"name":"corp:sub=d"`},
			{`{"identities":"corp:sub=d"}`, "BAD_JSON"},
			{`{"identities":[]}`, `"logins":[]`},
		} {
			s.want(s.http(s.broker.HTTPClient(), "PATCH /v1/users/shop", step[0], "Authorization", "Bearer "+s.provider.Token("operator", nil)), step[1])
		}
	})
}

func TestAuditAndConnectionsNameTheSubjectAtEveryBroker(t *testing.T) {
	withSignOn(t, testcluster.Options{}, func(s *signOn) {
		token := s.tokenFor(time.Hour)
		s.dialKafka().LogInWithToken(token)
		for _, b := range s.cluster.Brokers {
			l := b.Line()
			l.Ask("AUTH " + token)
			l.Ask("GROUP CREATE billing")
			l.Ask("SUB _INBOX.a 1")
			const consumer = `{"stream_name":"orders","config":{"durable_name":"c"}}`
			l.Send(fmt.Sprintf("PUB $JS.API.CONSUMER.CREATE.orders.c _INBOX.a %d\r\n%s\r\nTOPIC DELETE orders\r\n", len(consumer), consumer))
		}
		<-time.After(5 * time.Second)
		var audit string
		for _, b := range s.cluster.Brokers {
			for text := range strings.Lines(b.Log()) {
				if strings.Contains(text, `"user":"shop"`) && !strings.Contains(text, `"event":"login"`) {
					s.want(text, "corp:sub=robot")
					audit += text
				}
			}
		}
		var all answer.Connections
		scenario.Must(s.T, s.broker.Query("CLUSTER CLIENTS", &all))
		if strings.Count(audit, "\n") != 9 || strings.Count(fmt.Sprint(all), "shop corp:sub=robot") != 4 {
			s.Errorf("the audit log is\n%s\nand the connections are %v", audit, all)
		}
	})
}

func TestEveryBrokerChecksItsProviders(t *testing.T) {
	withSignOn(t, testcluster.Options{}, func(s *signOn) {
		s.provider.SetDown(true)
		s.cluster.Brokers[2].Pause()
		defer s.cluster.Brokers[2].Resume()
		var got answer.Providers
		scenario.Must(s.T, s.broker.Query("CLUSTER PROVIDERS", &got))
		if len(got.Brokers) != 3 || len(got.Needed) != 1 || got.Brokers[2].Error == "" {
			s.Fatalf("got %+v", got)
		}
		for _, b := range got.Brokers[:2] {
			s.want(fmt.Sprintf("%+v", b), "503", "Unusable:false")
		}
	})
}

func TestMetricsShowAnUnreachableProvider(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.administer("USER ALTER shop admin=true")
		scrape := func() string {
			return s.http(s.broker.HTTPClient(), "GET /metrics", "", "Authorization", "Bearer "+s.tokenFor(time.Hour))
		}
		s.administer("CLUSTER PROVIDERS")
		s.want(scrape(), `provider_healthy{provider="corp"} 1`, `provider_keys_age_seconds{provider="corp"} 1`)
		s.provider.SetDown(true)
		s.administer("CLUSTER PROVIDERS")
		s.want(scrape(), `provider_healthy{provider="corp"} 0`, `provider_usable{provider="corp"} 1`, `provider_keys_age_seconds{provider="corp"} 5`)
	})
}

func TestRestoreWarnsOfIdentitiesWithoutTheirIssuer(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		const plan = `{"users":[{"name":"a","identities":[{"provider":"corp","issuer":"https://old.example.com","claim":"sub=a"}]}]}`
		var got any
		scenario.Must(s.T, s.broker.Query(fmt.Sprintf("RESTORE USERS 0 %d\r\n%s", len(plan), plan), &got))
		s.want(fmt.Sprint(got), "added:1", "no provider has the issuer https://old.example.com")
	})
}

func TestStandbyCopiesIdentitiesAndKeepsTheirIssuer(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		standby := startSignOn(s.T, sim.StartRemote, "https://other.example.com", testcluster.Options{Alone: true})
		sim.Connect(s.cluster, standby.cluster)
		follow := func(want string) {
			sim.Reload(standby.cluster, fmt.Sprintf("mirrors: [{name: m, trunkline: %q, user: root, password: secret}]", s.broker.Address))
			<-time.After(30 * time.Second)
			var got answer.User
			scenario.Must(s.T, standby.broker.Query("USER INFO support", &got))
			s.want(fmt.Sprint(got.Identities), "[{"+want+" https://login.example.com}]")
			var mirror answer.Mirror
			scenario.Must(s.T, standby.broker.Query("MIRROR INFO m", &mirror))
			s.want(fmt.Sprint(mirror.Warnings), "no provider has the issuer https://login.example.com")
			sim.Reload(standby.cluster, "{}")
			<-time.After(5 * time.Second)
		}
		follow("corp:group=helpdesk")
		s.administer("USER ALTER support identity=", "USER ALTER sales identity=corp:group=helpdesk", "USER ALTER support identity=corp:group=sales")
		follow("corp:group=sales")
		s.want(firstAnswer(standby.broker.Line(), "AUTH "+standby.tokenFor(time.Hour)), "no user has the identity corp:sub=robot")
	})
}

func TestStandbyFollowsTheRulesOfAUserWhoseNewIdentityIsTaken(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		standby := startSignOn(s.T, sim.StartRemote, "https://login.example.com", testcluster.Options{Alone: true})
		standby.administer("USER ADD local identity=corp:sub=taken")
		sim.Connect(s.cluster, standby.cluster)
		sim.Reload(standby.cluster, fmt.Sprintf("mirrors: [{name: m, trunkline: %q, user: root, password: secret}]", s.broker.Address))
		describeCopy := func() string {
			<-time.After(30 * time.Second)
			var got answer.User
			scenario.Must(s.T, standby.broker.Query("USER INFO shop", &got))
			return fmt.Sprintf("%+v", got)
		}
		s.want(describeCopy(), "Rules:4", "corp:sub=robot")
		s.administer("USER ALTER shop identity=corp:sub=taken", "ACL DELETE shop produce,consume topic:orders")
		if got := describeCopy(); !strings.Contains(got, "Rules:2") || strings.Contains(got, "corp:sub") {
			s.Errorf("the copy keeps a removed rule or identity, or has the taken identity: %s", got)
		}
		var mirror answer.Mirror
		scenario.Must(s.T, standby.broker.Query("MIRROR INFO m", &mirror))
		s.want(fmt.Sprint(mirror.Warnings), "user local has this identity")
	})
}
