package console

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

const (
	callbackPath = "/login/callback"
	// attemptTime is how long a person may stay at the provider.
	attemptTime = 15 * time.Minute
	// listTime limits how long the login page waits for the auth plugin, because local users need that page too.
	listTime = 500 * time.Millisecond
	// nextBytesMax keeps an attempt within the 4 KiB of a cookie.
	nextBytesMax = 1500
)

// attempt is a login at an identity provider. Only the browser stores it, so that strangers cannot fill the broker's memory.
type attempt struct {
	oauthflow.Attempt
	Provider, Issuer string
	User             string // the person's choice among several; may be empty
	Next             string
}

// attemptCookie returns the cookie of an attempt without a value. Its name has the state, so that each tab has its own.
func (c *console) attemptCookie(r *http.Request, state string) *http.Cookie {
	cookie := c.cookieOf(r)
	cookie.Name = "trunkline-login-" + state
	cookie.Path = callbackPath
	cookie.MaxAge = int(attemptTime.Seconds())
	return cookie
}

// loginVisit returns a visit to the login page, which asks the auth plugin only if it is rendered.
func (c *console) loginVisit(w http.ResponseWriter, r *http.Request) *visit {
	v := c.newVisit(w, r, route{template: "login", title: "Log in"})
	v.set(data{"Next": "/", "SignOn": func() data {
		ctx, cancel := context.WithTimeout(r.Context(), listTime)
		defer cancel()
		all, err := c.gate.Service.Gate().ConsoleLogins(ctx)
		return data{"Providers": all, "IsDown": err != nil}
	}})
	return v
}

// origin returns the console's URL for the browser of a request.
func (c *console) origin(r *http.Request) string {
	switch {
	case c.url != "":
		return c.url
	case usesHTTPS(r):
		return "https://" + r.Host
	}
	return "http://" + r.Host
}

// startSignOn sends the browser to a provider. A link leads here, because the policy allows no form to end at another origin.
func (c *console) startSignOn(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	if !strings.HasSuffix(c.origin(r), "//"+r.Host) && !query.Has("moved") { // the callback's host must get the cookie
		query.Set("moved", "true") // a proxy may replace the host
		http.Redirect(w, r, c.origin(r)+r.URL.Path+"?"+query.Encode(), http.StatusSeeOther)
		return
	}
	v := c.loginVisit(w, r)
	a := attempt{Provider: query.Get("provider"), User: query.Get("user")}
	if next := query.Get("next"); len(next) <= nextBytesMax {
		a.Next = next
	}
	target, err := v.beginAttempt(a)
	v.finish(err, target)
}

// beginAttempt returns the provider's URL.
func (v *visit) beginAttempt(a attempt) (string, *errcode.Error) {
	all, fault := v.gate.Service.Gate().ConsoleLogins(v.r.Context())
	if fault != nil {
		return "", fault
	}
	at := slices.IndexFunc(all, func(l answer.BrowserLogin) bool { return l.Name == a.Provider })
	if at < 0 {
		return "", errcode.New(errcode.BadArgs, "this broker cannot use that identity provider", "trunkline doctor shows the providers")
	}
	begun, target, err := oauthflow.Client{Login: all[at]}.Begin(v.origin(v.r) + callbackPath)
	if err != nil {
		return "", errcode.New(errcode.NotSupported, err.Error(), "check the provider's configuration")
	}
	a.Attempt = begun
	a.Issuer = all[at].Issuer
	text, _ := json.Marshal(a) // texts: this cannot fail
	cookie := v.attemptCookie(v.r, a.State)
	cookie.Value = base64.RawURLEncoding.EncodeToString(text)
	http.SetCookie(v.w, cookie)
	return target, nil
}

// takeAttempt returns the attempt of a callback, and deletes its cookie.
func (v *visit) takeAttempt() (a attempt, ok bool) {
	cookie := v.attemptCookie(v.r, v.r.URL.Query().Get("state"))
	sent, err := v.r.Cookie(cookie.Name)
	if err != nil {
		return a, false
	}
	cookie.MaxAge = -1
	http.SetCookie(v.w, cookie)
	text, _ := base64.RawURLEncoding.DecodeString(sent.Value) // a part of it is no JSON
	err = json.Unmarshal(text, &a)
	return a, err == nil
}

// finishSignOn serves the browser's return from a provider.
func (c *console) finishSignOn(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Referrer-Policy", "strict-origin") // the address has the authorization code
	v := c.loginVisit(w, r)
	a, ok := v.takeAttempt()
	if !ok {
		v.show(data{"Err": errcode.New(errcode.BadArgs, "this login did not begin in this browser, or has taken too long",
			"allow cookies, and log in again; behind a proxy, the console needs auth.console_url and sticky sessions")})
		return
	}
	next := pathAfterLogin(a.Next)
	v.set(data{"Next": next})
	var login gate.Login
	tokens, err := v.redeem(a)
	if err == nil {
		login, err = c.gate.Service.Gate().LogIn(r.Context(), r.RemoteAddr, access.Proof{Token: tokens.Secret, User: a.User})
	}
	switch {
	case err == nil:
		v.beginSession(login, auth.Grant{Provider: a.Provider, RefreshToken: tokens.RefreshToken})
	case gate.Choices(err) != nil: // the choice begins another attempt, so that no token must be kept
		v.show(data{"Page": "choose user", "Choices": gate.Choices(err), "Provider": a.Provider})
		return
	case err == gate.ErrWrong:
		err = errcode.New(err.Code, "the login through "+a.Provider+" has failed", "the server's audit log has the reason")
	}
	v.finish(err, next)
}

func (v *visit) redeem(a attempt) (auth.Tokens, *errcode.Error) {
	users := v.gate.Service.Gate()
	query := v.r.URL.Query()
	switch {
	case query.Has("iss") && query.Get("iss") != a.Issuer: // RFC 9207
		return auth.Tokens{}, users.RefuseLogin(v.r.RemoteAddr, errcode.New(errcode.NotAuthenticated, "another provider has responded", "log in again"))
	case query.Has("error"):
		what := "the provider has refused the login with " + oauthflow.Refusal(query)
		return auth.Tokens{}, users.RefuseLogin(v.r.RemoteAddr, errcode.New(errcode.NotAuthenticated, what, "ask its administrator"))
	}
	grant := auth.Grant{Provider: a.Provider, Code: query.Get("code"), RedirectURL: a.RedirectURL, Verifier: a.Verifier, Nonce: a.Nonce}
	return users.Redeem(v.r.Context(), v.r.RemoteAddr, grant)
}
