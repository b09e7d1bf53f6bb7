package cluster

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// browser keeps cookies. It reaches the broker under any name but the provider's, as through a proxy that replaces the host.
func (s *signOn) browser() *http.Client {
	jar, _ := cookiejar.New(nil) // never fails
	toBroker := s.broker.HTTPClient().Transport
	return &http.Client{Jar: jar, Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		if strings.HasPrefix(r.URL.String(), s.provider.Issuer) {
			return s.provider.RoundTrip(r)
		}
		r = r.Clone(r.Context())
		r.URL.Scheme = "http"
		r.URL.Host = s.broker.HTTP
		return toBroker.RoundTrip(r)
	})}
}

const signOnPath = "/login/start?provider=corp"

func TestConsoleSessionBeginsAtTheProviderAndEndsWithItsToken(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.provider.SetLifetime(time.Minute)
		s.provider.SetLogin("alice", oidctest.Claims{"groups": []string{"helpdesk", "sales"}})
		browser := s.browser()
		s.want(s.http(browser, "GET /groups", ""), "401", signOnPath+"&amp;next=%2fgroups")
		s.want(s.http(browser, "GET "+signOnPath+"&next=/groups", ""), "Choose a user", "user=sales&amp;next=%2fgroups", "user=support")
		s.want(s.http(browser, "GET "+signOnPath+"&user=root", ""), "Choose a user")
		s.want(s.http(browser, "GET "+signOnPath+"&user=sales&next=/groups", ""), "Logged in as <b>sales", "corp:sub=alice", "<title>Consumer groups")
		s.want(s.http(browser, "GET "+signOnPath+"&user=sales&next=//login.example.com/a", ""), "<title>Overview")

		s.provider.SetLogin("bob", oidctest.Claims{"groups": []string{"sales"}})
		for range 40 {
			s.http(s.browser(), "GET "+signOnPath+"&next=/groups", "")
		}
		s.want(s.http(browser, "GET /groups", ""), "200 OK")
		<-time.After(time.Minute)
		s.want(s.http(browser, "GET /groups", ""), "401 Unauthorized")
	})
}

func TestConsoleSessionDoesNotReturnWithItsIdentity(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.provider.SetLogin("robot", nil)
		for _, changes := range [][2]string{
			{"USER ALTER shop identity=corp:sub=other", "USER ALTER shop identity=corp:sub=robot"},
			{"USER DELETE shop", "USER ADD shop admin=true identity=corp:sub=robot"},
		} {
			browser := s.browser()
			s.want(s.http(browser, "GET "+signOnPath, ""), "Logged in as <b>shop")
			s.administer(changes[0])
			s.administer(changes[1])
			s.want(s.http(browser, "GET /groups", ""), "401 Unauthorized")
		}
	})
}

func TestConsoleRefusesCallbacksThatDoNotFitItsAttempt(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true, Config: "auth: {console_url: https://mq.example.com}"}, func(s *signOn) {
		s.provider.SetLogin("robot", nil)
		var foreignCode string
		for _, row := range []struct {
			change func(url.Values)
			want   string
		}{
			{func(url.Values) {}, "Logged in as <b>shop"},
			{func(q url.Values) { foreignCode = q.Get("code"); q.Set("state", "other") }, "did not begin in this browser"},
			{func(q url.Values) { q.Set("code", foreignCode) }, "the login through corp has failed"},
			{func(q url.Values) { q.Set("iss", "https://other.example.com") }, "another provider has responded"},
			{func(q url.Values) { q.Set("error", "access_denied") }, "access_denied"},
			{func(url.Values) { s.provider.SetDown(true) }, "503 Service"},
		} {
			browser := s.browser()
			browser.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
				if strings.HasPrefix(r.URL.String(), "https://mq.example.com/login/callback") {
					query := r.URL.Query()
					row.change(query)
					r.URL.RawQuery = query.Encode()
				}
				return nil
			}
			s.want(strings.ToLower(s.http(browser, "GET "+signOnPath, "")), strings.ToLower(row.want))
		}
		s.want(s.http(s.browser(), "GET "+signOnPath+"s", ""), "cannot use that identity provider")
	})
}
