package gate

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Session is the login of an open connection.
type Session struct {
	gate    *Gate
	login   atomic.Pointer[Login] // written under gate.mu; its user never changes
	expiry  *time.Timer           // nil: the login does not expire
	relayed bool
	end     func(*errcode.Error)
	meter   atomic.Pointer[meter] // written under gate.mu; nil: it is relayed
}

var errExpired = errcode.Wrap(errcode.NotAuthenticated, errcode.ErrExpired, "the login has expired", "log in again with a fresh token")

// Login returns the newest login of the session.
func (s *Session) Login() Login { return *s.login.Load() }

// Open begins a session. end is called, perhaps several times, when its login is no longer valid, and must not block. A
// relayed session is one of a client at another broker, which keeps its quota.
func (g *Gate) Open(l Login, relayed bool, end func(*errcode.Error)) (*Session, *errcode.Error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.state.Load()
	if !now.admits(l) {
		return nil, l.revoked()
	}
	if l.HasExpired() {
		return nil, errExpired
	}
	name := now.nameOf(l)
	if u, m := now.users.User(name), g.meters[name]; !relayed && u != nil && m != nil && u.Quota.Connections > 0 && m.sessions >= u.Quota.Connections {
		return nil, errcode.New(errcode.LimitExceeded, fmt.Sprintf("user %s has %d connections to this broker, which is its quota", name, m.sessions),
			"close one, or raise the quota with trunkline user alter")
	}
	s := &Session{gate: g, relayed: relayed, end: end}
	s.login.Store(&l)
	if !l.Expires.IsZero() {
		s.expiry = time.AfterFunc(time.Until(l.Expires), func() { end(errExpired) })
	}
	g.open.Add(l.User, s)
	g.bindLocked(s)
	return s, nil
}

// errOtherUser exists because subscriptions, memberships and relays would keep the first user and identity.
var errOtherUser = errcode.New(errcode.NotAuthenticated, "these are not the credentials of this connection, which cannot change its user or identity",
	"connect again, and log in with the first command")

// Renew checks further credentials of the session's client. A session that expires gets their expiry. After an error, the
// session is unchanged.
func (s *Session) Renew(ctx context.Context, address string, p access.Proof) *errcode.Error {
	g := s.gate
	old := s.Login()
	l, err := g.logIn(ctx, address, p, old.User)
	switch {
	case err != nil && s.expiry != nil:
		return err
	case err != nil || l.User != old.User || l.Identity != old.Identity:
		return errOtherUser
	case s.expiry == nil:
		return nil
	}
	return s.Extend(l)
}

// Extend replaces the session's login by a newer login of the same user and identity. A session without an expiry gets none.
func (s *Session) Extend(l Login) *errcode.Error {
	if old := s.Login(); l.User != old.User || l.Identity != old.Identity {
		return errOtherUser
	}
	g := s.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.state.Load().admits(l) {
		return l.revoked()
	}
	s.login.Store(&l)
	if s.expiry != nil {
		s.expiry.Reset(time.Until(l.Expires))
	}
	return nil
}

// Close ends a session, which may be nil. Call it once, after its last byte.
func (s *Session) Close() {
	if s == nil {
		return
	}
	if s.expiry != nil {
		s.expiry.Stop()
	}
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	s.gate.open.Remove(s.Login().User, s)
	if m := s.meter.Load(); m != nil {
		m.sessions--
		s.gate.updateMeterLocked(s.gate.state.Load().nameOf(s.Login()))
	}
}

// bindLocked counts a session for its user. An anonymous session changes its user with the setting.
func (g *Gate) bindLocked(s *Session) {
	if s.relayed {
		return
	}
	now := g.state.Load()
	name := now.nameOf(s.Login())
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
