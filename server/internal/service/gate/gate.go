// Package gate keeps the logins at one broker. It checks credentials, ends logins that are no longer valid,
// keeps the quotas of users, and writes the audit log. It serves every protocol.
//
// # Logins
//
// front/text/login.go reads a connection's first command, and gate.Gate checks its credentials against a snapshot of
// the users (internal/rules/access). Each broker watches the users in the metadata store (broker/users.go). A new snapshot
// ends the sessions whose credential has gone. A session also has the quota of its user: the reader and the writer wait
// for it, and meanwhile count as a sign of life, also at relays (front/text/quota.go). Bridges and --data use a Unix
// socket in the private directory of the plugins' sockets (launch/process.go).
//
// # Identities
//
// A secret that no stored user has goes to the auth plugin, if there is one. The plugin returns an identity, which selects
// a stored user (access.Set.Select), so that the rest of the server still sees only users. Such a session expires unless the
// client renews it.
package gate

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Gate is safe for concurrent use.
type Gate struct {
	Audit
	state      atomic.Pointer[state] // written under mu
	checks     *checks
	plugin     *plugin
	sessionMax atomic.Int64 // a time.Duration

	mu     sync.Mutex
	open   access.Index[*Session]
	meters map[string]*meter // by user; they outlast sessions, so that a new connection gets no new allowance
}

// state is what a login depends on.
type state struct {
	users     *access.Set
	anonymous string // the user of clients without credentials; may be empty
}

// New returns a gate without users. authenticator is the auth plugin, or nil.
func New(log *slog.Logger, authenticator auth.Authenticator) *Gate {
	g := &Gate{Audit: newAudit(log), checks: newChecks(), open: make(access.Index[*Session]), meters: make(map[string]*meter)}
	g.plugin = newPlugin(authenticator)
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
		if !now.admits(s.Login()) {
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
		s.end(s.Login().revoked())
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
	Identity   string            // PROVIDER:sub=SUBJECT; empty unless the auth plugin has checked the client
	Expires    time.Time         // zero: never
	credential access.Credential // empty: another broker or the local socket vouches for the user
}

// Actor returns the client with this login at an address.
func (l Login) Actor(address string) Actor { return Actor{l.User, address, l.Identity} }

// HasExpired reports whether the login's time is over.
func (l Login) HasExpired() bool { return !l.Expires.IsZero() && !time.Now().Before(l.Expires) }

// IsByPassword reports whether the client has proved the user's password.
func (l Login) IsByPassword() bool { return l.credential.Method == "password" }

// Trusted returns the login of a user whose credentials this broker does not check.
func Trusted(user, identity string) Login { return Login{User: user, Identity: identity} }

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

// ErrWrong has no reason, because that would show which users exist.
var ErrWrong = errcode.New(errcode.NotAuthenticated, "authentication failed", "check the user and the password, token, nkey or certificate")

var (
	errTooMany = errcode.New(errcode.LimitExceeded, "too many authentication attempts are waiting, or have failed from this address", "try again later")
	errTooLong = errcode.New(errcode.NotAuthenticated, "the token has more than 32 KiB", "let the provider put fewer claims or groups into it")
	errJWT     = errcode.New(errcode.NotAuthenticated, "the user JWTs of a NATS operator are not supported",
		"log in with the user's nkey alone, or send the token of an identity provider as auth_token")
)

// LogIn checks the credentials of a client at an address. Without users everybody is anonymous.
func (g *Gate) LogIn(ctx context.Context, address string, p access.Proof) (Login, *errcode.Error) {
	return g.logIn(ctx, address, p, "")
}

// logIn works like LogIn. current is the user of the session that the client renews, or "".
func (g *Gate) logIn(ctx context.Context, address string, p access.Proof, current string) (Login, *errcode.Error) {
	if !g.HasUsers() || !p.HasSecret() && p.Certificate == nil && !g.NeedsLogin() {
		return Login{}, nil
	}
	if max(len(p.Token), len(p.Password)) > auth.SecretBytesMax {
		return Login{}, g.RefuseLogin(address, errTooLong)
	}
	external := g.externalSecret(p)
	var u *access.User
	var credential access.Credential
	var why error
	verify := func() bool {
		u, credential, why = g.state.Load().users.Verify(p)
		return why == nil || external != ""
	}
	if !p.HasSecret() { // nothing to guess or to compute
		verify()
	} else if err := g.checks.run(ctx, address, verify); err != nil {
		g.loginFailed(Actor{Address: address}, "reason", "too many logins")
		return Login{}, errTooMany
	}
	switch {
	case why == nil:
		return Login{User: u.Name, credential: credential}, nil
	case external != "":
		return g.admit(ctx, address, g.judge(ctx, p, external, current))
	case !p.HasSecret() && !g.NeedsLogin(): // a certificate of no user
		return Login{}, nil
	case !p.HasSecret() && p.HasJWT:
		return Login{}, g.RefuseLogin(address, errJWT)
	}
	name := "" // an unknown name may be a password in the wrong place
	if u != nil {
		name = u.Name
	}
	g.loginFailed(Actor{User: name, Address: address}, "reason", why.Error())
	if !p.HasSecret() && p.Certificate == nil {
		return Login{}, access.ErrNoLogin
	}
	return Login{}, ErrWrong
}

// RefuseLogin records a login that fails before any check of its credentials, and returns the error.
func (g *Gate) RefuseLogin(address string, err *errcode.Error) *errcode.Error {
	g.loginFailed(Actor{Address: address}, "reason", err.What)
	return err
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
