package bench

import (
	"crypto/rand"
	"crypto/rsa"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// startSignOn returns a server, and a source of different RS256 tokens for its user shop.
func startSignOn(t testing.TB) (_ *harness.Server, newToken func() string) {
	provider := oidctest.Start(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	config := filepath.Join(t.TempDir(), "trunkline.yaml")
	text := fmt.Appendf(nil, "auth: {oidc: [{name: corp, issuer: %q, audience: %s}]}", provider.Issuer, oidctest.Audience)
	if err := errors.Join(err, os.WriteFile(config, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	provider.RotateTo(jose.JSONWebKey{Key: key, KeyID: "rsa", Algorithm: string(jose.RS256)})
	s := harness.Start(t, "--config", config)
	secure(t, s)
	l := s.Dial()
	l.Ask("AUTH root secret")
	if got := l.Ask("USER ALTER shop identity=corp:group=shops"); !strings.HasPrefix(got, "DATA") {
		t.Fatal(got)
	}
	return s, func() string { return provider.Token(rand.Text(), oidctest.Claims{"groups": []string{"shops"}}) }
}

func tokenLogins(clients int, newToken func() string) (all []string) {
	for range clients {
		all = append(all, fmt.Sprintf(`CONNECT {"verbose":false,"auth_token":%q}`+"\r\n", newToken()))
	}
	return all
}

// BenchmarkSignOn measures how long 1,000 clients with different tokens need to log in, and compares publishing after a login
// with a token and with a password.
func BenchmarkSignOn(b *testing.B) {
	describe()
	for b.Loop() {
		s, newToken := startSignOn(b)
		var seconds []float64
		for range 5 {
			took, err := logInEach(s, tokenLogins(1000, newToken))
			if err != nil {
				b.Fatal(err)
			}
			seconds = append(seconds, took)
		}
		b.Logf("seconds for 1,000 logins: %s", spread(seconds))
		loads := []securedLoad{
			{s, []trunkline.Option{trunkline.WithPassword("shop", "secret")}, []nats.Option{nats.UserInfo("shop", "secret")}},
			{s, []trunkline.Option{trunkline.WithToken(newToken())}, []nats.Option{nats.Token(newToken())}},
		}
		for name, batches := range map[string]bool{"batches": true, "async": false} {
			var quotients []float64
			inPairs(b, securedRounds, pidsOf(s), func(round int) []float64 { return runInTurn(b, loads, round, batches) },
				func(got []float64) { quotients = append(quotients, got[1]/got[0]) })
			b.Logf("%s: token / password %s", name, spread(quotients))
		}
	}
}

func TestSignOnIsMeasurable(t *testing.T) {
	s, newToken := startSignOn(t)
	if _, err := logInEach(s, tokenLogins(10, newToken)); err != nil {
		t.Error(err)
	}
}
