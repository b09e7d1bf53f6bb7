package console

import (
	"crypto/rand"
	"crypto/sha256"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

const (
	sessionTime = 12 * time.Hour
	// sessionsMax limits the sessions of one user and identity. A further login ends their oldest.
	sessionsMax = 32
	loginBytes  = 128 << 10 // a token may have 32 KiB, and a form may need three bytes for one
)

// session is a browser's login. It has no secret, and web.Gate refuses it once the user's credential has changed.
type session struct {
	login gate.Login
	end   time.Time

	// An identity is the same credential when it is added again, so a session must remember its removal.
	watch     *gate.Session // nil unless it has an identity
	isRevoked *atomic.Bool
}

// sessionKey is the hash of a cookie, so that the time of a lookup shows nothing about cookies.
type sessionKey [sha256.Size]byte

// sessions are kept in the memory of one broker.
type sessions struct {
	mu  sync.Mutex
	all map[sessionKey]session
}

// cookieName has the port, because brokers on one host share cookies.
func cookieName(r *http.Request) string {
	_, port, _ := net.SplitHostPort(r.Host)
	return "trunkline-session" + port
}

// cookieOf returns the session cookie without a value.
func (c *console) cookieOf(r *http.Request) *http.Cookie {
	isSecure := usesHTTPS(r) || c.url == "https://"+r.Host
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

// begin returns the value of the cookie for a new session.
func (s *sessions) begin(users *gate.Gate, login gate.Login) string {
	added := session{login: login, isRevoked: new(atomic.Bool)}
	if login.Identity != "" {
		var err *errcode.Error
		added.watch, err = users.Open(login, true, func(*errcode.Error) { added.isRevoked.Store(true) }) // as relayed, it uses no quota
		added.isRevoked.CompareAndSwap(false, err != nil)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[sessionKey]session)
	}
	now := time.Now()
	var own []sessionKey
	for key, old := range s.all {
		if now.After(old.end) {
			s.removeLocked(key)
		} else if old.login.User == login.User && old.login.Identity == login.Identity {
			own = append(own, key)
		}
	}
	if len(own) >= sessionsMax {
		sortDown(own, func(key sessionKey) time.Duration { return now.Sub(s.all[key].end) })
		s.removeLocked(own[0])
	}
	value := rand.Text()
	added.end = now.Add(sessionTime)
	if !login.Expires.IsZero() && login.Expires.Before(added.end) {
		added.end = login.Expires
	}
	s.all[sha256.Sum256([]byte(value))] = added
	return value
}

func (s *sessions) removeLocked(key sessionKey) {
	s.all[key].watch.Close()
	delete(s.all, key)
}

func (s *sessions) find(r *http.Request) (gate.Login, bool) {
	key := keyOf(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.all[key]
	return found.login, time.Now().Before(found.end) && !found.isRevoked.Load()
}

func (s *sessions) has(r *http.Request) bool {
	_, ok := s.find(r)
	return ok
}

// resume returns the request with the login of its session, if it has one.
func (s *sessions) resume(r *http.Request) *http.Request {
	if login, ok := s.find(r); ok {
		return web.WithLogin(r, login)
	}
	return r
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

func (v *visit) replaceSession(login gate.Login) {
	v.sessions.end(v.r)
	cookie := v.cookieOf(v.r)
	cookie.Value = v.sessions.begin(v.gate.Service.Gate(), login)
	http.SetCookie(v.w, cookie)
}

func (c *console) logout(w http.ResponseWriter, r *http.Request) {
	c.sessions.end(r)
	cookie := c.cookieOf(r)
	cookie.MaxAge = -1
	http.SetCookie(w, cookie)
	http.Redirect(w, r, "/login", http.StatusSeeOther)
}
