package cluster

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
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

func TestConsoleSessionBeginsAtTheProviderAndEndsWithItsGrant(t *testing.T) {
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
		s.provider.RevokeGrants()
		<-time.After(time.Minute)
		s.want(s.http(browser, "GET /groups", ""), "401 Unauthorized")
	})
}

func TestConsoleSessionDoesNotReturnWithItsIdentity(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.provider.SetLogin("robot", nil)
		s.provider.SetLifetime(time.Minute)
		for _, changes := range [][2]string{
			{"USER ALTER shop identity=corp:sub=other", "USER ALTER shop identity=corp:sub=robot"},
			{"USER DELETE shop", "USER ADD shop admin=true identity=corp:sub=robot"},
		} {
			browser := s.browser()
			s.want(s.http(browser, "GET "+signOnPath, ""), "Logged in as <b>shop")
			<-time.After(time.Minute) // a renewal is due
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
			{func(q url.Values) { q.Set("error", "access_denied"); q.Set("error_description", "AADSTS50105") }, "access_denied AADSTS50105"},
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

// logInBriefly returns a browser that acts as the user shop, with tokens that last a minute.
func (s *signOn) logInBriefly(subject string) *http.Client {
	s.administer("USER ALTER shop identity=corp:group=shop")
	s.provider.SetLifetime(time.Minute)
	s.provider.SetLogin(subject, oidctest.Claims{"groups": "shop"})
	browser := s.browser()
	s.want(s.http(browser, "GET "+signOnPath, ""), "Logged in as <b>shop")
	return browser
}

func (s *signOn) publishForm(browser *http.Client, form string) string {
	return s.http(browser, "POST /topics/orders/publish", form, "Content-Type", "application/x-www-form-urlencoded")
}

func TestConsoleSessionIsRenewedUpToItsMaximum(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true, Config: "auth: {session_max: 6m}"}, func(s *signOn) {
		browser := s.logInBriefly("alice")
		begin := time.Now()
		<-time.After(time.Minute)
		var tabs sync.WaitGroup
		for range 5 {
			tabs.Go(func() { s.want(s.publishForm(browser, "value=tea"), "The record was stored") })
		}
		tabs.Wait()

		s.provider.SetDown(true)
		<-time.After(40 * time.Second)
		s.want(s.publishForm(browser, "value=tea"), "The record was stored")
		<-time.After(20 * time.Second)
		s.want(s.publishForm(browser, "value=tea"), "401", "AUTH_UNAVAILABLE", `name="value" value="tea"`)
		s.provider.SetDown(false)
		<-time.After(time.Second)

		s.want(s.http(browser, "GET /topics/orders/tail/events", ""), "Your session has ended")
		if lasted := time.Since(begin).Round(time.Minute); lasted != 6*time.Minute || s.provider.Requests(oidctest.AuthPath) != 1 {
			s.Errorf("the session has lasted %v, with %d logins", lasted, s.provider.Requests(oidctest.AuthPath))
		}
		s.want(s.http(browser, "GET /groups", ""), "401 Unauthorized")
	})
}

func TestConsoleRenewalChecksTheNewToken(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		s.provider.SetLifetime(time.Minute)
		for _, change := range [][2]string{{"groups", "none"}, {"groups", "sales"}, {"sub", "bob"}, {"aud", "other"}} {
			claims := oidctest.Claims{"groups": "helpdesk"}
			s.provider.SetLogin("alice", claims)
			browser := s.browser()
			s.want(s.http(browser, "GET "+signOnPath, ""), "Logged in as <b>support")
			claims[change[0]] = change[1]
			s.provider.SetLogin("alice", claims) // the grant has the same map, and the provider's lock publishes the change
			<-time.After(time.Minute)
			s.want(s.http(browser, "GET /groups", ""), "401 Unauthorized")
		}
	})
}

func TestConsoleWithoutRefreshTokenKeepsTheFormAndRevisitsTheProvider(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		browser := s.logInBriefly("unrenewed")
		<-time.After(time.Minute)
		s.want(s.publishForm(browser, "value=%22tea"), "401", `name="value" value="&#34;tea"`, "Send the form again")
		for _, form := range []string{"password=hunter2", "value=" + strings.Repeat("hunter2", 50_000)} {
			if page := s.publishForm(browser, form); strings.Contains(page, "hunter2") || !strings.Contains(page, "reload this page") {
				s.Errorf("%.20s: %.3000s", form, page)
			}
		}
		s.want(s.http(browser, "GET /groups", "", "Trunkline-Refresh", "true"), "401 Unauthorized")
		s.want(s.http(browser, "GET /groups", ""), "Logged in as <b>shop", "<title>Consumer groups")
		if strings.Contains(s.broker.Log(), "login failed") {
			s.Error("an expired session counts as a failed login")
		}
	})
}

func TestConsoleAsksForALoginIfTheSessionEndsDuringAnUpload(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		cookie := s.logInBriefly("unrenewed").Jar.Cookies(&url.URL{Scheme: "http", Host: s.broker.HTTP})[0]
		<-time.After(50 * time.Second)
		nc, err := s.cluster.DialContext(s.Context(), "tcp", s.broker.HTTP)
		scenario.Must(s.T, err)
		defer func() { _ = nc.Close() }()
		_, err = fmt.Fprintf(nc, "POST /topics/orders/publish HTTP/1.0\r\nHost: %s\r\nCookie: %s\r\n"+
			"Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 100\r\n\r\nvalue=tea", s.broker.HTTP, cookie)
		scenario.Must(s.T, err)
		page, _ := io.ReadAll(nc) // the next line notices a missing part
		s.want(string(page), "401 Unauthorized", "nothing was changed", "reload this page")
	})
}
