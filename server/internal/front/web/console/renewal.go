package console

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// renewalPauseMin is the least time between two renewals of a session.
const renewalPauseMin = time.Second

// sessionState is the part of a session that a renewal replaces. It is immutable.
type sessionState struct {
	login        gate.Login
	refreshToken string // empty: the provider has issued none, or has refused it
	renewAt      time.Time
	failure      *errcode.Error // of the last renewal
}

// setState schedules the next renewal for the middle of the login's remaining time.
func (s *session) setState(next sessionState) {
	if next.login.Expires.After(s.end) {
		next.login.Expires = s.end
	}
	next.renewAt = time.Now().Add(max(time.Until(next.login.Expires)/2, renewalPauseMin))
	s.state.Store(&next)
}

// isRenewable reports whether a refresh token could extend the login. s may be nil.
func (s *session) isRenewable() bool {
	return !s.isOver() && s.watch != nil && s.state.Load().refreshToken != "" && s.login().Expires.Before(s.end)
}

func (s *session) isRenewalDue() bool {
	return s.isRenewable() && !time.Now().Before(s.state.Load().renewAt)
}

// renewIfDue logs in with a fresh token, which passes the same checks as the first token. After a failure, the login keeps
// its expiry.
func (s *session) renewIfDue(users *gate.Gate, r *http.Request) {
	if !s.isRenewalDue() {
		return
	}
	s.renewing.Lock()
	defer s.renewing.Unlock()
	if !s.isRenewalDue() { // another request was faster
		return
	}
	next := *s.state.Load()
	next.failure = s.renew(users, r, &next)
	if next.failure != nil && next.failure.Code == errcode.NotAuthenticated {
		next.refreshToken = ""
	}
	s.setState(next)
}

func (s *session) renew(users *gate.Gate, r *http.Request, next *sessionState) *errcode.Error {
	ctx := context.WithoutCancel(r.Context()) // a cancelled call would lose the new refresh token; the gate sets deadlines
	tokens, err := users.Redeem(ctx, r.RemoteAddr, auth.Grant{Provider: s.provider, RefreshToken: next.refreshToken})
	if err != nil {
		return err
	}
	next.refreshToken = tokens.RefreshToken
	login, err := users.LogIn(ctx, r.RemoteAddr, access.Proof{Token: tokens.Secret, User: next.login.User})
	if err != nil {
		return err
	}
	if err := s.watch.Extend(login); err != nil {
		return users.RefuseLogin(r.RemoteAddr, err)
	}
	next.login = login
	return nil
}

// resume gives each request the login of its session, after a renewal if that is due.
func (c *console) resume(guarded http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := c.sessions.lookUp(r)
		s.renewIfDue(c.gate.Service.Gate(), r)
		login, _ := s.validLogin()
		guarded.ServeHTTP(w, web.WithLogin(r, login))
	})
}

// keepRenewing renews the session during a long response, such as a live tail or a download.
func (c *console) keepRenewing(w http.ResponseWriter, r *http.Request) (stop func()) {
	s := c.sessions.lookUp(r)
	if _, ok := s.validLogin(); !ok || !s.isRenewable() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(r.Context())
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for !s.isOver() {
			state := s.state.Load()
			web.ExtendLogin(w, state.login)
			if !s.isRenewable() || backoff.Sleep(ctx, time.Until(state.renewAt)) != nil {
				return
			}
			s.renewIfDue(c.gate.Service.Gate(), r)
		}
	})
	return func() {
		cancel()
		renewing.Wait()
	}
}

// askForLogin answers a request that has no valid login.
func (c *console) askForLogin(w http.ResponseWriter, r *http.Request) {
	v := c.loginVisit(w, r)
	if s := c.sessions.lookUp(r); !s.isOver() && s.provider != "" && s.login().HasExpired() {
		failure := s.state.Load().failure
		isPageLoad := r.Method == http.MethodGet && !web.AcceptsEvents(r) && r.Header.Get("Trunkline-Refresh") == ""
		switch {
		case failure == nil && isPageLoad: // without a refresh token, the browser's session at the provider renews the login
			query := url.Values{"provider": {s.provider}, "user": {s.login().User}, "next": {r.URL.RequestURI()}}
			http.Redirect(w, r, "/login/start?"+query.Encode(), http.StatusSeeOther)
			return
		case failure != nil && failure.Code != errcode.NotAuthenticated:
			v.set(data{"Err": failure})
		}
	}
	if v.isPost() {
		fields := v.unsentFields()
		if c.responses.resend(w, r, fields) {
			return
		}
		if fields.Get("password")+fields.Get("again")+fields.Get("current") != "" { // a page must not contain a password
			fields = nil
		}
		v.set(data{"Page": "unsent form", "Fields": fields})
	}
	v.render(http.StatusUnauthorized, data{"Next": r.URL.RequestURI()})
}

// unsentFields returns the form of a refused request, which only the next page stores. It returns nil for a form that
// needs more memory than a stranger may use.
func (v *visit) unsentFields() url.Values {
	_ = http.NewResponseController(v.w).SetReadDeadline(time.Now().Add(5 * time.Second)) // a renewal may have used up the first deadline
	text, err := io.ReadAll(io.LimitReader(v.r.Body, loginBytes))
	rest, _ := io.CopyN(io.Discard, v.r.Body, v.formBytesMax()) // unread input would reset the connection
	fields, _ := url.ParseQuery(string(text))                   // browsers send no malformed fields
	if err != nil || rest > 0 {
		return nil
	}
	return fields
}
