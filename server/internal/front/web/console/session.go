package console

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

const (
	sessionTime = 12 * time.Hour
	// sessionsMax limits the sessions of one user and identity. A further login ends their oldest.
	sessionsMax = 32
	loginBytes  = 128 << 10 // a token may have 32 KiB, and a form may need three bytes for one
)

// session is a browser's login. web.Gate refuses it once the user's credential has changed.
type session struct {
	state    atomic.Pointer[sessionState] // written under renewing
	end      time.Time                    // no renewal extends it
	provider string                       // at which the browser has logged in; empty: it has used the login form
	renewing iolock.Mutex                 // held during a renewal, because a provider may accept a refresh token only once

	// An identity is the same credential when it is added again, so a session must remember its removal.
	watch     *gate.Session // nil unless it has an identity
	isRevoked atomic.Bool
}

func (s *session) login() gate.Login { return s.state.Load().login }

// isOver reports whether only a new login helps. s may be nil.
func (s *session) isOver() bool { return s == nil || s.isRevoked.Load() || !time.Now().Before(s.end) }

// validLogin returns the zero Login if the session is nil or over, or if its token has expired.
func (s *session) validLogin() (_ gate.Login, ok bool) {
	if s.isOver() || s.login().HasExpired() {
		return gate.Login{}, false
	}
	return s.login(), true
}

// sessionKey is the hash of a cookie, so that the time of a lookup shows nothing about cookies.
type sessionKey [sha256.Size]byte

// sessions are kept in the memory of one broker.
type sessions struct {
	mu  sync.Mutex
	all map[sessionKey]*session
}

// cookieName has the port, because brokers on one host share cookies.
func cookieName(r *http.Request) string {
	_, port, _ := net.SplitHostPort(r.Host)
	return "trunkline-session" + port
}

// cookieOf returns the session cookie without a value.
func (c *console) cookieOf(r *http.Request) *http.Cookie {
	// A browser that has visited a provider is at c.url, whatever a proxy reports. The login form also works at other addresses.
	isAtURL := strings.HasPrefix(r.URL.Path, "/login/") || strings.TrimSuffix(c.url, ":443") == "https://"+strings.TrimSuffix(r.Host, ":443")
	isSecure := usesHTTPS(r) || isAtURL && strings.HasPrefix(c.url, "https:")
	return &http.Cookie{Name: cookieName(r), Path: "/", HttpOnly: true, Secure: isSecure, SameSite: http.SameSiteLaxMode}
}

// usesHTTPS reports whether the browser uses TLS, also if a proxy ends it.
func usesHTTPS(r *http.Request) bool {
	header := func(name string) string { return strings.ToLower(r.Header.Get(name)) }
	return r.TLS != nil || strings.HasPrefix(header("Origin"), "https:") || strings.HasPrefix(header("X-Forwarded-Proto"), "https") ||
		strings.Contains(header("Forwarded"), "proto=https")
}

func keyOf(r *http.Request) sessionKey {
	cookie, err := r.Cookie(cookieName(r))
	if err != nil {
		return sessionKey{}
	}
	return sha256.Sum256([]byte(cookie.Value))
}

// begin returns the value of the cookie for a new session. renewal is zero unless the browser has visited a provider.
func (s *sessions) begin(users *gate.Gate, login gate.Login, renewal auth.Grant) string {
	now := time.Now()
	added := &session{end: now.Add(sessionTime), provider: renewal.Provider}
	if login.Identity != "" {
		added.end = now.Add(min(sessionTime, cmp.Or(users.SessionMax(), sessionTime)))
		lasting := login
		lasting.Expires = time.Time{}
		var err *errcode.Error
		added.watch, err = users.Open(lasting, true, func(*errcode.Error) { added.isRevoked.Store(true) }) // as relayed, it uses no quota
		added.isRevoked.CompareAndSwap(false, err != nil)
	}
	added.setState(sessionState{login: login, refreshToken: renewal.RefreshToken})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[sessionKey]*session)
	}
	var own []sessionKey
	for key, old := range s.all {
		if old.isOver() {
			s.removeLocked(key)
		} else if old.login().User == login.User && old.login().Identity == login.Identity {
			own = append(own, key)
		}
	}
	if len(own) >= sessionsMax {
		sortDown(own, func(key sessionKey) time.Duration { return now.Sub(s.all[key].end) })
		s.removeLocked(own[0])
	}
	value := rand.Text()
	s.all[sha256.Sum256([]byte(value))] = added
	return value
}

func (s *sessions) removeLocked(key sessionKey) {
	if old := s.all[key]; old != nil {
		old.isRevoked.Store(true)
		old.watch.Close()
		delete(s.all, key)
	}
}

// lookUp returns the session of a request, whether it is valid or not, or nil.
func (s *sessions) lookUp(r *http.Request) *session {
	key := keyOf(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[key]
}

func (s *sessions) find(r *http.Request) (gate.Login, bool) { return s.lookUp(r).validLogin() }

func (s *sessions) has(r *http.Request) bool {
	_, ok := s.find(r)
	return ok
}

func (s *sessions) end(r *http.Request) {
	key := keyOf(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(key)
}

// ownPath matches the addresses to which a login may lead. Browsers take // and /\ for another host, and ignore tabs.
var ownPath = regexp.MustCompile(`^/([a-z?][^\\\x00-\x20]*)?$`)

func pathAfterLogin(wanted string) string {
	if ownPath.MatchString(wanted) {
		return wanted
	}
	return "/"
}

func (c *console) login(w http.ResponseWriter, r *http.Request) {
	v, users := c.loginVisit(w, r), c.gate.Service.Gate()
	err := v.parseForm(loginBytes)
	name, secret, next := strings.TrimSpace(r.PostForm.Get("user")), r.PostForm.Get("secret"), pathAfterLogin(r.PostForm.Get("next"))
	v.set(data{"Name": name, "Next": next})
	switch {
	case !users.HasUsers():
		v.finish(nil, next)
		return
	case err != nil || !v.isPost():
		v.show(data{"Err": err})
		return
	}
	proof := access.Proof{User: name, Password: secret}
	if name == "" {
		proof = access.Proof{Token: strings.TrimSpace(secret)}
	}
	login, err := users.LogIn(r.Context(), r.RemoteAddr, proof)
	if login.User == "" && (err == nil || err == gate.ErrWrong || err == access.ErrNoLogin) {
		err = errcode.New(errcode.NotAuthenticated, "the user, the password or the token is wrong", "")
	}
	if err == nil {
		v.replaceSession(login)
	}
	v.finish(err, next)
}

func (v *visit) replaceSession(login gate.Login) { v.beginSession(login, auth.Grant{}) }

func (v *visit) beginSession(login gate.Login, renewal auth.Grant) {
	v.sessions.end(v.r)
	cookie := v.cookieOf(v.r)
	cookie.Value = v.sessions.begin(v.gate.Service.Gate(), login, renewal)
	http.SetCookie(v.w, cookie)
}

func (c *console) logout(w http.ResponseWriter, r *http.Request) {
	c.sessions.end(r)
	cookie := c.cookieOf(r)
	cookie.MaxAge = -1
	http.SetCookie(w, cookie)
	http.Redirect(w, r, "/login", http.StatusSeeOther)
}
