// Package gate keeps the logins at one broker. It checks credentials, ends logins that are no longer valid,
// keeps the quotas of users, and writes the audit log. It serves every protocol.
//
// # Logins
//
// front/text/login.go reads a connection's first command, and gate.Gate checks its credentials against a snapshot of
// the users (internal/access). Each broker watches the users in the metadata store (broker/users.go). A new snapshot
// ends the sessions whose credential has gone. A session also has the quota of its user: the reader and the writer wait
// for it, and meanwhile count as a sign of life, also at relays (front/text/quota.go). Bridges and --data use a Unix
// socket in the private directory of the plugins' sockets (launch/process.go).
package gate

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Gate is safe for concurrent use.
type Gate struct {
	Audit
	state  atomic.Pointer[state] // written under mu
	checks *checks

	mu     sync.Mutex
	open   access.Index[*Session]
	meters map[string]*meter // by user; they outlast sessions, so that a new connection gets no new allowance
}

// state is what a login depends on.
type state struct {
	users     *access.Set
	anonymous string // the user of clients without credentials; may be empty
}

// New returns a gate without users.
func New(log *slog.Logger) *Gate {
	g := &Gate{Audit: newAudit(log), checks: newChecks(), open: make(access.Index[*Session]), meters: make(map[string]*meter)}
	g.state.Store(&state{})
	return g
}

// Update applies changed users, and ends the sessions that are no longer valid. It visits only those of the
// changed users, and returns the change.
func (g *Gate) Update(users *access.Set, anonymous string) access.Change {
	now := &state{users, anonymous}
	var ended []*Session
	g.mu.Lock()
	before := g.state.Swap(now)
	change := now.since(before)
	for _, s := range g.open.Affected(change, anonymous) {
		g.bindLocked(s)
		if !now.admits(s.login) {
			ended = append(ended, s)
		}
	}
	names := slices.Values(change.Users)
	if change.Everybody {
		names = maps.Keys(g.meters)
	}
	for name := range names {
		g.updateMeterLocked(name)
	}
	g.mu.Unlock()
	for _, s := range ended {
		s.end(s.login.revoked())
	}
	return change
}

func (st *state) since(earlier *state) access.Change {
	if st.anonymous != earlier.anonymous {
		return access.Change{Everybody: true}
	}
	return st.users.Since(earlier.users)
}

// updateMeterLocked applies the quota of a user to its meter. That of a removed user ends with its last session.
func (g *Gate) updateMeterLocked(name string) {
	m := g.meters[name]
	if m == nil {
		return
	}
	u := g.state.Load().users.User(name)
	m.setQuota(u)
	if u == nil && m.sessions == 0 {
		delete(g.meters, name)
	}
}

// HasUsers reports whether there are users.
func (g *Gate) HasUsers() bool { return !g.state.Load().users.IsEmpty() }

// NeedsLogin reports whether a client without credentials is refused.
func (g *Gate) NeedsLogin() bool { return !g.state.Load().admits(Login{}) }

// Anonymous returns the user of clients without credentials, or "".
func (g *Gate) Anonymous() string { return g.state.Load().anonymous }

// Login names the user of a client. The zero Login is anonymous.
type Login struct {
	User       string
	credential access.Credential // empty: another broker or the local socket vouches for the user
}

// IsByPassword reports whether the client has proved the user's password.
func (l Login) IsByPassword() bool { return l.credential.Method == "password" }

// Trusted returns the login of a user whose credentials this broker does not check.
func Trusted(user string) Login { return Login{User: user} }

func (st *state) admits(l Login) bool {
	switch {
	case st.users.IsEmpty():
		return true
	case l.credential != access.Credential{}:
		return st.users.Has(l.User, l.credential)
	}
	return st.users.User(st.nameOf(l)) != nil
}

func (st *state) nameOf(l Login) string {
	if l.User == "" {
		return st.anonymous
	}
	return l.User
}

func (l Login) revoked() *errcode.Error {
	if l.User == "" {
		return errcode.Wrap(errcode.NotAuthenticated, errcode.ErrRevoked, "the server requires authentication from now on", "connect again, and log in")
	}
	return errcode.Wrap(errcode.NotAuthenticated, errcode.ErrRevoked,
		fmt.Sprintf("user %s was removed, or its credential was changed", l.User), "connect again with valid credentials")
}

// errWrong has no reason, because that would show which users exist.
var errWrong = errcode.New(errcode.NotAuthenticated, "authentication failed", "check the user and the password, token, nkey or certificate")

// LogIn checks the credentials of a client at an address. Without users everybody is anonymous.
func (g *Gate) LogIn(ctx context.Context, address string, p access.Proof) (Login, *errcode.Error) {
	if !g.HasUsers() || !p.HasSecret() && p.Certificate == nil && !g.NeedsLogin() {
		return Login{}, nil
	}
	var u *access.User
	var credential access.Credential
	var why error
	verify := func() bool {
		u, credential, why = g.state.Load().users.Verify(p)
		return why == nil
	}
	if !p.HasSecret() { // nothing to guess or to compute
		verify()
	} else if err := g.checks.run(ctx, address, verify); err != nil {
		g.record(g.logins, "", address, "reason", "too many logins")
		return Login{}, errcode.New(errcode.LimitExceeded, "too many authentication attempts are waiting, or have failed from this address", "try again later")
	}
	switch {
	case why == nil:
		return Login{u.Name, credential}, nil
	case !p.HasSecret() && !g.NeedsLogin(): // a certificate of no user
		return Login{}, nil
	}
	name := "" // an unknown name may be a password in the wrong place
	if u != nil {
		name = u.Name
	}
	g.record(g.logins, name, address, "reason", why.Error())
	if !p.HasSecret() && p.Certificate == nil {
		return Login{}, access.ErrNoLogin
	}
	return Login{}, errWrong
}

// BeginScram answers the first message of SCRAM. LogIn checks the proof in the second one.
func (g *Gate) BeginScram(mechanism, first string) (*access.Scram, string, *errcode.Error) {
	x, answer := g.state.Load().users.BeginScram(mechanism, first)
	if x == nil {
		return nil, "", errcode.New(errcode.NotAuthenticated, "the first message of SCRAM is malformed",
			"send it without channel binding, and for the user itself")
	}
	return x, answer, nil
}

// Session is the login of an open connection.
type Session struct {
	gate    *Gate
	login   Login
	relayed bool
	end     func(*errcode.Error)
	meter   atomic.Pointer[meter] // written under gate.mu; nil: it is relayed
}

// Open begins a session. end is called, perhaps several times, when its login is no longer valid, and must not block. A
// relayed session is one of a client at another broker, which keeps its quota.
func (g *Gate) Open(l Login, relayed bool, end func(*errcode.Error)) (*Session, *errcode.Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.state.Load()
	if !now.admits(l) {
		return nil, l.revoked()
	}
	name := now.nameOf(l)
	if u, m := now.users.User(name), g.meters[name]; !relayed && u != nil && m != nil && u.Quota.Connections > 0 && m.sessions >= u.Quota.Connections {
		return nil, errcode.New(errcode.LimitExceeded, fmt.Sprintf("user %s has %d connections to this broker, which is its quota", name, m.sessions),
			"close one, or raise the quota with trunkline user alter")
	}
	s := &Session{gate: g, login: l, relayed: relayed, end: end}
	g.open.Add(l.User, s)
	g.bindLocked(s)
	return s, nil
}

// Close ends a session, which may be nil. Call it once, after its last byte.
func (s *Session) Close() {
	if s == nil {
		return
	}
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	s.gate.open.Remove(s.login.User, s)
	if m := s.meter.Load(); m != nil {
		m.sessions--
		s.gate.updateMeterLocked(s.gate.state.Load().nameOf(s.login))
	}
}

// bindLocked counts a session for its user. An anonymous session changes its user with the setting.
func (g *Gate) bindLocked(s *Session) {
	if s.relayed {
		return
	}
	now := g.state.Load()
	name := now.nameOf(s.login)
	m := g.meters[name]
	if m == nil {
		m = new(meter)
		m.setQuota(now.users.User(name))
		g.meters[name] = m
	}
	m.sessions++
	if old := s.meter.Swap(m); old != nil {
		old.sessions--
	}
}
