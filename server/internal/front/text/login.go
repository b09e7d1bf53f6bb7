package text

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// login is the state of a connection's login.
type login struct {
	nonce   string                        // immutable; empty: there were no users when the client connected
	session atomic.Pointer[gate.Session]  // nil: the client has not logged in
	ended   atomic.Pointer[errcode.Error] // why the session is no longer valid, or nil
	checked bool                          // the next command has the credentials of the login

	hasSentConnect bool // the client has sent CONNECT, which may have been refused
}

// loginBytesMax limits the input before a login.
const loginBytesMax = line.TokenLineBytesMax + 4<<10

// exceedsLogin reports whether the incomplete command of a parser is too long for a stranger, or has a payload.
func exceedsLogin(p *line.Parser) bool {
	return p.Buffered() > loginBytesMax || p.Buffered() > 0 && !p.OpenLine()
}

func newNonce(g *gate.Gate) string {
	if !g.HasUsers() {
		return ""
	}
	return rand.Text()
}

// isLocal reports whether the client is at the socket that only the server's own account reaches.
func (c *conn) isLocal() bool {
	return c.nc.RemoteAddr().Network() == "unix"
}

// needsLogin reports whether the client has to send credentials.
func (c *conn) needsLogin() bool { return !c.isLocal() && c.srv.gate.NeedsLogin() }

// admit logs the client in. It returns nil without a session as awaitLogin does.
func (c *conn) admit() error {
	switch {
	case c.isLocal():
		return c.enter(gate.Trusted(access.Local, ""))
	case !c.fromBroker && !c.srv.gate.HasUsers():
		return c.enter(gate.Login{})
	}
	return c.awaitLogin()
}

// awaitLogin reads until a command decides the client's user, and leaves that command unread. It returns nil without a
// session if the connection has ended, or is that of another broker.
func (c *conn) awaitLogin() error {
	c.readUntil(time.Now().Add(c.srv.tuned.Load().LoginTimeout))
	defer c.readUntil(time.Time{})
	var cmd line.Command
	hasListed := false
	for received := c.parser.Buffered(); ; {
		ahead := *c.parser
		ok, fatal := ahead.Next(&cmd)
		switch {
		case errors.Is(fatal, line.ErrHTTP), errors.Is(fatal, line.ErrTokenLine):
			return fatal
		case ok && (c.isPeer(&cmd) || cmd.Verb == line.Quit):
			return nil
		case ok && cmd.Verb == line.Help && c.box.Sent().Pending < loginBytesMax:
			*c.parser = ahead
			c.handleHelp(&cmd)
			continue
		case ok && cmd.Verb == line.Providers && !hasListed: // only once, because it calls the plugin
			*c.parser = ahead
			hasListed = true
			c.handleProviders(&cmd)
			continue
		case ok:
			return c.logIn(&cmd)
		case fatal != nil, received > loginBytesMax, exceedsLogin(&ahead):
			return c.logIn(new(line.Command))
		}
		*c.parser = ahead // without empty lines
		n, err := c.nc.Read(c.parser.Buffer())
		c.parser.Advance(n)
		received += n
		switch {
		case !errors.Is(err, os.ErrDeadlineExceeded) || c.down.Load() || c.ctx.Err() != nil:
			if err != nil && n == 0 {
				return nil
			}
		case c.proof(new(line.Command)).Certificate != nil || !c.needsLogin():
			return c.logIn(new(line.Command))
		default:
			return errcode.New(errcode.NotAuthenticated, "the client did not authenticate within auth.timeout", access.ErrNoLogin.Hint)
		}
	}
}

// logIn begins the session of a client whose first command is cmd.
func (c *conn) logIn(cmd *line.Command) error {
	if cmd.Verb == line.Connect {
		ask, err := command.ParseConnect(cmd.Args)
		if err != nil && c.needsLogin() {
			return errcode.New(errcode.NotAuthenticated, err.What, err.Hint)
		}
		c.opt.Library = ask.IsLibrary() // for the form of a refusal
		if c.fromBroker {
			c.client.SetAddress(ask.Address)
			return c.enter(gate.Trusted(ask.RelayUser, ask.RelayIdentity))
		}
	}
	as, err := c.srv.gate.LogIn(c.ctx, c.client.Address(), c.proof(cmd))
	if err != nil {
		return err
	}
	c.login.checked = cmd.Verb == line.Connect || cmd.Verb == line.Auth
	return c.enter(as)
}

// proof returns the credentials of a command and of the connection.
func (c *conn) proof(cmd *line.Command) (p access.Proof) {
	switch cmd.Verb {
	case line.Connect:
		p = command.ParseProof(cmd.Args)
	case line.Auth:
		p = command.ParseAuth(cmd)
	}
	if nc, ok := c.nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
		if chains := nc.ConnectionState().VerifiedChains; len(chains) > 0 {
			p.Certificate = chains[0][0]
		}
	}
	p.Nonce = c.login.nonce
	return p
}

func (c *conn) enter(as gate.Login) error {
	s, err := c.srv.gate.Open(as, c.fromBroker, c.endLogin)
	if err != nil {
		c.srv.gate.Refused(as.Actor(c.client.Address()), err)
		return err
	}
	c.client.SetLogin(as)
	c.login.session.Store(s)
	return nil
}

// expiryGrace is the time for the commands that were read before an expiry, which is routine for NATS libraries.
const expiryGrace = time.Second

// endLogin ends the connection, because its login is no longer valid.
func (c *conn) endLogin(why *errcode.Error) {
	c.login.ended.Store(why)
	if !errors.Is(why, errcode.ErrExpired) {
		c.stopReading()
		return
	}
	_ = c.nc.SetReadDeadline(time.Now())
	grace := time.AfterFunc(expiryGrace, c.stopReading)
	context.AfterFunc(c.ctx, func() { grace.Stop() })
}

// isLoggedOut reports whether the end of the login has stopped the work. A command may then have no answer, and the client
// would take that of a later one for it.
func (c *conn) isLoggedOut() bool { return c.login.ended.Load() != nil && isClosed(c.stop) }

// renewLogin checks the credentials of a further CONNECT or AUTH. The connection stays open after an error.
func (c *conn) renewLogin(cmd *line.Command) *errcode.Error {
	checked := c.login.checked
	c.login.checked = false
	if checked || !c.srv.gate.HasUsers() || c.isLocal() {
		return nil
	}
	p := c.proof(cmd)
	if !p.HasSecret() {
		return nil
	}
	s := c.login.session.Load()
	err := s.Renew(c.ctx, c.client.Address(), p)
	c.client.RenewLogin(s.Login())
	if err != nil && err.Code == errcode.NotAuthenticated { // that code announces the end of a connection
		return errcode.New(errcode.BadArgs, err.What, err.Hint)
	}
	return err
}

// handleProviders answers PROVIDERS, also before the login.
func (c *conn) handleProviders(cmd *line.Command) {
	all, err := c.srv.gate.BrowserLogins(c.ctx)
	c.reply(cmd, all, err)
}

// handleAuth answers AUTH, which awaitLogin has usually checked.
func (c *conn) handleAuth(cmd *line.Command) {
	err := c.renewLogin(cmd)
	if !c.srv.gate.HasUsers() {
		err = errcode.New(errcode.NotSupported, "this server has no users, and needs no authentication", "continue without AUTH")
	}
	c.reply(cmd, c.client.User(), err)
}

// IsStranger implements registry.Conn.
func (c *conn) IsStranger() bool {
	return c.login.session.Load() == nil && c.login.ended.Load() == nil && c.srv.gate.NeedsLogin()
}

// Evict implements registry.Conn.
func (c *conn) Evict() {
	c.login.ended.Store(access.ErrNoLogin)
	c.srv.serving.Go(c.abort)
}
