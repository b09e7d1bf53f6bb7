package oidc

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const (
	issuer = "https://login.test"

	accepted    = "accepted"
	rejected    = "rejected"
	unavailable = "unavailable"
)

// fixture is a plugin with its provider, without a network and under a fake clock.
type fixture struct {
	*testing.T
	provider *oidctest.Provider
	config   Provider
	dir      string
	plugin   *Authenticator
	delay    atomic.Int64 // nanoseconds that a response with keys is in flight
	handlers sync.Map     // of http.Handler by path; they replace the provider
}

func run(t *testing.T, name string, test func(*fixture)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			config := Provider{Name: "corp", Issuer: issuer, Audience: List{oidctest.Audience, "second"}}
			test(&fixture{T: t, provider: oidctest.New(issuer), config: config, dir: filepath.Join(t.TempDir(), "keys")})
		})
	})
}

func (f *fixture) RoundTrip(r *http.Request) (*http.Response, error) {
	handler, _ := f.handlers.LoadOrStore(r.URL.Path, f.provider)
	recorder := httptest.NewRecorder()
	handler.(http.Handler).ServeHTTP(recorder, r)
	if r.URL.Path == oidctest.KeysPath {
		select {
		case <-time.After(time.Duration(f.delay.Load())):
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	return recorder.Result(), nil
}

func body(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, text) }
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// start starts or restarts the plugin.
func (f *fixture) start(more ...Provider) {
	if f.plugin != nil {
		_ = f.plugin.Close()
	}
	f.plugin = must(New(Options{Providers: append(more, f.config), Dir: f.dir, Transport: f}))
	f.Cleanup(func() { _ = f.plugin.Close() })
	synctest.Wait()
}

func (f *fixture) advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (f *fixture) token() string {
	return f.provider.Token("robot", oidctest.Claims{"exp": time.Now().Add(100 * time.Hour)})
}

func (f *fixture) login(token string) (outcome string, _ error) {
	_, err := f.plugin.Authenticate(f.Context(), auth.Credentials{Secret: token})
	switch {
	case err == nil:
		return accepted, nil
	case auth.IsRejected(err):
		return rejected, err
	}
	return unavailable, err
}

func (f *fixture) expect(token, want string, wait time.Duration) {
	f.Helper()
	start := time.Now()
	if got, err := f.login(token); got != want || time.Since(start) != wait {
		f.Errorf("%s after %v (%v), want %s after %v", got, time.Since(start), err, want, wait)
	}
}

func (f *fixture) probe(problem string, isUnusable bool) auth.Provider {
	f.Helper()
	p := must(f.plugin.Providers(f.Context(), true))[0]
	if !strings.Contains(p.Problem, problem) || problem == "" && p.Problem != "" || p.Unusable != isUnusable {
		f.Errorf("%+v, want the problem %q and Unusable %v", p, problem, isUnusable)
	}
	return p
}

func TestCheckNamesTheInvalidOption(t *testing.T) {
	for change, want := range map[string]string{
		`{"audience":"one"}`:              "<nil>",
		`{"issuer":"http://127.0.0.1:1"}`: "<nil>",
		`{"name":"a:b"}`:                  "name must",
		`{"name":"first"}`:                "two providers",
		`{"issuer":"https://first.test"}`: "same issuer",
		`{"issuer":"http://login.test"}`:  "HTTPS",
		`{"issuer":"https://a.test/?b"}`:  "without a query",
		`{"audience":[]}`:                 "audience is required",
		`{"audience":""}`:                 "audience is required",
		`{"jwks_url":"http://a.test"}`:    "jwks_url",

		`{"issuer":"any text","jwks_url":"https://a.test"}`:         "<nil>",
		`{"issuer":"","jwks_url":"https://a.test"}`:                 "issuer is required",
		`{"issuer":"a","jwks_url":"https://a.test","browser":true}`: "excludes browser",
		`{"audience_claim":""}`:                                     "audience_claim",
		`{"cli_client_secret_file":"f"}`:                            "needs cli_client_id",
	} {
		p := Provider{Name: "corp", Issuer: issuer, Audience: List{"a"}}
		if err := json.Unmarshal([]byte(change), &p); err != nil {
			t.Fatal(err)
		}
		if err := Check([]Provider{{Name: "first", Issuer: "https://first.test", Audience: List{"a"}}, p}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", change, err, want)
		}
	}
}

func TestProvidersReportsInvalidDocuments(t *testing.T) {
	const discovery, keys = oidctest.DiscoveryPath, oidctest.KeysPath
	for _, row := range []struct {
		name, path string
		handler    http.Handler
		want       string
	}{
		{"another issuer", discovery, body(`{"issuer":"https://login.test/"}`), `found "https://login.test/"`},
		{"keys without TLS", discovery, body(`{"issuer":"https://login.test","jwks_uri":"http://login.test/keys"}`), "HTTPS"},
		{"web page", discovery, body("<html>"), "not the expected JSON"},
		{"missing", discovery, http.NotFoundHandler(), "status 404"},
		{"redirect without TLS", keys, http.RedirectHandler("http://login.test/a", http.StatusFound), "HTTPS"},
		{"redirect loop", keys, http.RedirectHandler(keys, http.StatusFound), "too many redirects"},
		{"large", keys, body(strings.Repeat(" ", bodyBytesMax+1)), "exceeds"},
		{"no key set", keys, body("{}"), "not a key set"},
		{"symmetric key", keys, body(`{"keys":[{"kty":"oct","k":"YWJj"}]}`), "no supported key"},
	} {
		run(t, row.name, func(f *fixture) {
			f.handlers.Store(row.path, row.handler)
			f.start()
			f.probe(row.want, true)
			f.expect(f.token(), unavailable, 0)
		})
	}
}

func TestTokensWorkWithoutBrowserEndpoints(t *testing.T) {
	const start = `{"issuer":"https://login.test","jwks_uri":"https://login.test/keys"`
	for _, row := range []struct {
		name, discovery, keysURL string
		browser                  bool
		problem                  string
	}{
		{"Kubernetes", start + "}", "", true, ""},
		{"no TLS", start + `,"authorization_endpoint":"https://a.test","token_endpoint":"http://a.test"}`, "", true, "browsers cannot log in"},
		{"turned off", start + `,"authorization_endpoint":"https://a.test","token_endpoint":"https://a.test"}`, "", false, ""},
		{"failed discovery", "", issuer + oidctest.KeysPath, true, "browser: false"},
		{"no discovery", "", issuer + oidctest.KeysPath, false, ""},
	} {
		run(t, row.name, func(f *fixture) {
			f.handlers.Store(oidctest.DiscoveryPath, body(row.discovery))
			f.config.JWKSURL, f.config.Browser = row.keysURL, &row.browser
			f.start()
			f.expect(f.token(), accepted, 0)
			if _, err := f.plugin.Redeem(f.Context(), auth.Grant{Provider: "corp"}); err == nil || f.probe(row.problem, false).Browser != nil {
				f.Error("the provider offers a login with a browser")
			}
		})
	}
}

func TestProvidersAreIndependent(t *testing.T) {
	other := Provider{Name: "other", Issuer: "https://other.test", Audience: List{oidctest.Audience}, JWKSURL: issuer + oidctest.KeysPath}
	run(t, "concurrent probes", func(f *fixture) {
		start := time.Now()
		f.delay.Store(int64(time.Hour))
		f.start(other)
		f.probe("did not respond", true)
		if time.Since(start) != probeTimeout {
			f.Errorf("the start and the probe took %v", time.Since(start))
		}
	})
	run(t, "separate keys", func(f *fixture) {
		second := oidctest.New(other.Issuer + "/b")
		other.Issuer, other.JWKSURL = second.Issuer, second.Issuer+oidctest.KeysPath
		f.handlers.Store("/b"+oidctest.KeysPath, second)
		f.start(other)
		f.expect(second.Token("robot", nil), accepted, 0)
		f.expect(second.Token("robot", oidctest.Claims{"iss": issuer}), rejected, 0)
	})
}

func TestRedeemReturnsATokenThatAuthenticateAccepts(t *testing.T) {
	for clientID, usesIDToken := range map[string]bool{"": true, "second": true, "console": false} {
		run(t, "client "+clientID, func(f *fixture) {
			f.provider.SetClientSecret("secret")
			f.config.ClientID, f.config.ClientSecretFile = clientID, filepath.Join(f.TempDir(), "secret")
			f.start()
			b := f.probe("", false).Browser
			client := oauthflow.Client{Login: answer.BrowserLogin{AuthURL: b.AuthURL, TokenURL: b.TokenURL, ClientID: b.ClientID, Scopes: b.Scopes}}
			a, authURL, err := client.Begin("https://console.test/login/callback")
			if err != nil || b.UsesIDToken != usesIDToken {
				f.Fatal(b, err)
			}
			code := must(f.provider.Approve(authURL)).Query().Get("code")
			grant := auth.Grant{Provider: "corp", Code: code, RedirectURL: a.RedirectURL, Verifier: a.Verifier, Nonce: a.Nonce}
			fails := func(want string, isRejected bool) {
				if _, err := f.plugin.Redeem(f.Context(), grant); !strings.Contains(fmt.Sprint(err), want) || auth.IsRejected(err) != isRejected {
					f.Errorf("%v, want %s", err, want)
				}
			}
			fails("client_secret_file", false)
			write(f.T, f.config.ClientSecretFile, "secret\n")
			f.expect(must(f.plugin.Redeem(f.Context(), grant)), accepted, 0)
			fails("invalid_grant", true)
			f.provider.SetDown(true)
			fails("503", false)
		})
	}
}

func TestDownloadRereadsCAFileAndTokenFile(t *testing.T) {
	ca, dir := testcert.NewCA(t), t.TempDir()
	server := httptest.NewUnstartedServer(nil)
	provider := oidctest.New("https://" + server.Listener.Addr().String())
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer new" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		provider.ServeHTTP(w, r)
	})
	server.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Server(t).Pair}}
	server.StartTLS()
	defer server.Close()
	r := remote{Provider: Provider{Issuer: provider.Issuer, CAFile: filepath.Join(dir, "ca"), TokenFile: filepath.Join(dir, "token")}}
	for _, step := range []struct{ path, text, want string }{
		{r.CAFile, "", "token_file"},
		{r.TokenFile, "old", "ca_file"},
		{r.CAFile, string(must(os.ReadFile(testcert.NewCA(t).File))), "unknown authority"},
		{r.CAFile, string(must(os.ReadFile(ca.File))), "status 401"},
		{r.TokenFile, "new\n", "<nil>"},
	} {
		write(t, step.path, step.text)
		if _, err := r.discover(t.Context()); !strings.Contains(fmt.Sprint(err), step.want) {
			t.Errorf("%v, want %s", err, step.want)
		}
	}
}

func TestDownloadIgnoresCertificatesAndNamesSkippedKeys(t *testing.T) {
	run(t, "mixed keys", func(f *fixture) {
		key := oidctest.NewKey("a")
		f.provider.RotateTo(key)
		fields := string(must(key.Public().MarshalJSON()))[1:]
		f.handlers.Store(oidctest.KeysPath, body(`{"keys":[{"kid":"b","kty":"RSA"},{"kid":"c","use":"enc"},{"x5c":["YQ=="],"x5t":"?",`+fields+`]}`))
		f.start()
		f.expect(f.token(), accepted, 0)
		if p := f.probe(`the key "b" is skipped: invalid RSA key`, false); p.Note != `the key "c" is skipped, because its use is "enc"` {
			f.Error(p.Note)
		}
	})
}

func TestIssuerAndAudienceClaimAreConfigurable(t *testing.T) {
	for _, name := range []string{"http://adfs.test/adfs/services/trust", "accounts.test", "any text"} {
		run(t, name, func(f *fixture) {
			f.config.Issuer, f.config.JWKSURL = name, issuer+oidctest.KeysPath
			f.config.AudienceClaim = List{"client_id"}
			f.start()
			f.probe("", false)
			f.expect(f.provider.Token("robot", claims{"iss": name, "aud": nil, "client_id": "second"}), accepted, 0)
			f.expect(f.provider.Token("robot", claims{"iss": name, "client_id": "other"}), rejected, 0)
			f.expect(f.provider.Token("robot", claims{"client_id": "second"}), rejected, 0)
		})
	}
}

func TestProvidersPublishesOnlyTheSecretOfTheCLI(t *testing.T) {
	run(t, "two clients", func(f *fixture) {
		f.config.ClientSecretFile = filepath.Join(f.TempDir(), "console")
		f.config.CLIClientID, f.config.CLIClientSecretFile = "second", filepath.Join(f.TempDir(), "cli")
		write(f.T, f.config.ClientSecretFile, "private")
		f.start()
		f.probe("cli_client_secret_file", false)
		write(f.T, f.config.CLIClientSecretFile, "public")
		p := f.probe("", false)
		if !p.Browser.HasSecret || p.Browser.PublicSecret != "" || p.CLI.PublicSecret != "public" || p.CLI.ClientID != "second" || !p.CLI.UsesIDToken {
			f.Errorf("%+v and %+v", p.Browser, p.CLI)
		}
	})
}
