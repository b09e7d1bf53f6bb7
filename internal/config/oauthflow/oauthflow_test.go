package oauthflow

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const callbackURL = "http://127.0.0.1:1/callback"

func newClient() (Client, *oidctest.Provider) {
	p := oidctest.New("https://login.test")
	login := answer.BrowserLogin{AuthURL: p.Issuer + oidctest.AuthPath, TokenURL: p.Issuer + oidctest.TokenPath, ClientID: "cli", Scopes: []string{"openid"}}
	return Client{Login: login, Transport: p}, p
}

func approve(t *testing.T, c Client, p *oidctest.Provider) (_ Attempt, code string) {
	t.Helper()
	attempt, authURL, err := c.Begin(callbackURL)
	if err != nil || strings.Contains(authURL, attempt.Verifier) {
		t.Fatal(authURL, err)
	}
	callback, err := p.Approve(authURL)
	if err != nil || callback.Query().Get("state") != attempt.State {
		t.Fatal(callback, err)
	}
	return attempt, callback.Query().Get("code")
}

func TestExchangeAndRefreshReturnTheSelectedToken(t *testing.T) {
	for _, usesIDToken := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, p := newClient()
			c.Login.UsesIDToken = usesIDToken
			attempt, code := approve(t, c, p)
			first, err := c.Exchange(t.Context(), attempt, code)
			isIDToken := claimsOf(first.Secret).Nonce != ""
			if err != nil || isIDToken != usesIDToken || time.Until(first.Expiry) != time.Hour {
				t.Fatal(first, err)
			}
			<-time.After(time.Minute)
			second, err := c.Refresh(t.Context(), first.Refresh)
			if err != nil || second.Refresh == first.Refresh || time.Until(second.Expiry) != time.Hour {
				t.Fatal(second, err)
			}
			for _, refresh := range []string{first.Refresh, ""} {
				if _, err := c.Refresh(t.Context(), refresh); !errors.Is(err, ErrRefused) {
					t.Errorf("refresh with %q: %v", refresh, err)
				}
			}
		})
	}
}

func TestExchangeRefusesAnotherAttempt(t *testing.T) {
	for name, change := range map[string]func(*Attempt){
		"nonce":    func(a *Attempt) { a.Nonce += "x" },
		"no nonce": func(a *Attempt) { a.Nonce = "" },
		"verifier": func(a *Attempt) { a.Verifier += "x" },
		"redirect": func(a *Attempt) { a.RedirectURL += "x" },
	} {
		c, p := newClient()
		attempt, code := approve(t, c, p)
		change(&attempt)
		if _, err := c.Exchange(t.Context(), attempt, code); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestRefreshSeparatesRefusalsFromOutagesAndHidesSecrets(t *testing.T) {
	for _, row := range []struct {
		name       string
		status     int // 0: no response
		body, want string
		isRefused  bool
	}{
		{"refusal", 400, `{"error":"invalid_grant","error_description":"SECRET"}`, "invalid_grant", true},
		{"description", 400, `{"error":"invalid_grant","error_description":"AADSTS70008: SECRET is old"}`, "AADSTS70008: (hidden) is old", true},
		{"encoded secret", 400, `{"error":"invalid_grant","error_description":"got eyJhbGciOiJSUzI1NiJ9.e30"}`, "got (hidden)", true},
		{"Google", 400, `{"error":"invalid_request","error_description":"client_secret is missing."}`, ErrClient.Error(), true},
		{"no ID token", 200, `{"access_token":"SECRET"}`, "no ID token", true},
		{"secret as the code", 400, `{"error":"SECRET"}`, "status 400", false},
		{"proxy", 403, "SECRET", "status 403", false},
		{"failure", 500, `{"error":"unknown_error"}`, "status 500", false},
		{"rate limit", 429, `{"error":"slow_down"}`, "slow_down", false},
		{"maintenance", 400, `{"error":"temporarily_unavailable"}`, "temporarily_unavailable", false},
		{"malformed", 200, `{"expires_in":"SECRET"}`, "contains no token", false},
		{"redirect", 307, "", "status 307", false},
		{"timeout", 0, "", "deadline", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := newClient()
			c.Login.UsesIDToken = true
			c.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
				if row.status == 0 {
					<-r.Context().Done()
					return nil, r.Context().Err()
				}
				return &http.Response{StatusCode: row.status, Header: http.Header{"Location": {"/a"}}, Body: io.NopCloser(strings.NewReader(row.body))}, nil
			})
			_, err := c.Refresh(t.Context(), "SECRET")
			text := fmt.Sprint(err)
			if errors.Is(err, ErrRefused) != row.isRefused || !strings.Contains(text, row.want) || strings.Contains(text, "SECRET") {
				t.Errorf("%s: %v", row.name, err)
			}
		})
	}
}

func TestEndpointsNeedHTTPSOrLoopback(t *testing.T) {
	for url, isValid := range map[string]bool{
		"https://login.test/a?b=c": true, "http://127.0.0.1:1": true, "http://[::1]": true, "http://LOCALHOST": true,
		"http://login.test": false, "http://localhost.test": false, "http://127.0.0.1@login.test": false, "https://a:b@login.test": false,
		"file://localhost/a": false, "javascript:a": false, "https:///a": false, "login.test": false, "%": false, "": false,
	} {
		c, p := newClient()
		c.Login.AuthURL = url
		if _, _, err := c.Begin(callbackURL); (err == nil) != isValid {
			t.Errorf("Begin with %q: %v", url, err)
		}
		c.Login.TokenURL = url + oidctest.TokenPath
		if _, err := c.Refresh(t.Context(), "a"); !isValid && (!errors.Is(err, ErrRefused) || p.Requests(oidctest.TokenPath) > 0) {
			t.Errorf("Refresh with %q: %v", url, err)
		}
	}
}

func TestCheckClientRefusesOnlyIfTheProviderRequiresAMissingSecret(t *testing.T) {
	for _, row := range []struct {
		required, published string
		want                error
	}{{"", "", nil}, {"s", "", ErrClient}, {"s", "s", nil}} {
		c, p := newClient()
		p.SetClientSecret(row.required)
		c.Login.HasSecret, c.Login.PublicSecret = true, row.published
		attempt, code := approve(t, c, p)
		foreseen := c.CheckClient(t.Context(), attempt)
		if _, err := c.Exchange(t.Context(), attempt, code); !errors.Is(foreseen, row.want) || !errors.Is(err, row.want) {
			t.Errorf("%+v: %v, and then %v", row, foreseen, err)
		}
	}
}
