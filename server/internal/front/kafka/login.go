package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// login is the state of a connection's login. Its other fields belong to the request that is carried out.
type login struct {
	session     atomic.Pointer[gate.Session] // nil: the client has not logged in
	isCertified atomic.Bool                  // its certificate is verified; it may still log in with SASL

	mechanism string        // of the handshake; empty: there was none
	raw       bool          // the next frame is a message of SASL, as after version 0 of the handshake
	renewing  bool          // a client that has logged in has repeated the handshake (KIP-368)
	lapse     *time.Timer   // closes the connection; nil: the session does not expire
	scram     *access.Scram // after its first message
}

func (l *login) isIn() bool { return l.session.Load() != nil }

// close ends the session after the connection's last request.
func (l *login) close() {
	l.session.Load().Close()
	if l.lapse != nil {
		l.lapse.Stop()
	}
}

// hasExpired and remaining need a session.
func (l *login) hasExpired() bool { return l.session.Load().Login().HasExpired() }

// remaining returns the time until the session expires, which is at least 1 ms, or 0 if it never does.
func (l *login) remaining() time.Duration {
	end := l.session.Load().Login().Expires
	if end.IsZero() {
		return 0
	}
	return max(time.Until(end), time.Millisecond)
}

func precedesLogin(key kmsg.Key) bool {
	return key == kmsg.ApiVersions || key == kmsg.SASLHandshake || key == kmsg.SASLAuthenticate
}

// IsStranger implements registry.Conn.
func (c *conn) IsStranger() bool {
	return !c.login.isIn() && !c.login.isCertified.Load() && c.ctx.Err() == nil && c.srv.gate.NeedsLogin()
}

// Evict implements registry.Conn.
func (c *conn) Evict() { c.abort() }

// secure makes the TLS handshake if the client begins one. Its first byte would be that of a request beyond all limits.
func (c *conn) secure() error {
	t := c.srv.opt.TLS
	if t == nil {
		return nil
	}
	end := time.Now().Add(t.Timeout)
	if err := c.readUntil(end); err != nil {
		return err
	}
	if begins, err := c.nc.BeginsTLS(); !begins && t.IsRequired() {
		return cmp.Or(err, errors.New("this server requires TLS; set the client's security.protocol to SSL or SASL_SSL"))
	} else if !begins {
		return nil // the next read finds an error too
	}
	_ = c.nc.SetWriteDeadline(end) // the handshake fails on a closed connection
	if err := c.nc.Accept(t.ForClients()); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	c.login.isCertified.Store(len(c.nc.ConnectionState().VerifiedChains) > 0)
	return nil
}

var errExpired = errors.New("the login has expired, and the client has not reauthenticated (KIP-368)")

// lapseTime is how long after its expiry a connection may still reauthenticate, and count for its user's quota. It is Kafka's
// default for connections.max.idle.ms.
const lapseTime = 10 * time.Minute

// admit logs a client in that sends a request without SASL: by its certificate, or as anonymous.
func (c *conn) admit() error {
	switch {
	case c.login.isIn() && c.login.hasExpired():
		return errExpired
	case c.login.isIn():
		return nil
	case c.login.mechanism != "":
		return errors.New("the client has sent a request before completing authentication")
	}
	var p access.Proof
	if chains := c.nc.ConnectionState().VerifiedChains; len(chains) > 0 {
		p.Certificate = chains[0][0]
	}
	if err := c.enter(c.ctx, p); err != nil {
		return fmt.Errorf("%s; Kafka clients log in with SASL or a certificate", err.What)
	}
	return nil
}

func (c *conn) enter(ctx context.Context, p access.Proof) *errcode.Error {
	if c.login.renewing {
		c.login.renewing = false
		err := c.login.session.Load().Renew(ctx, c.client.Address(), p)
		c.login.lapse.Reset(time.Until(c.login.session.Load().Login().Expires.Add(lapseTime)))
		return err
	}
	as, err := c.srv.gate.LogIn(ctx, c.client.Address(), p)
	if err != nil {
		return err
	}
	s, err := c.srv.gate.Open(as, false, func(why *errcode.Error) {
		if !errors.Is(why, errcode.ErrExpired) { // an idle client reauthenticates only before its next request, which admit checks
			c.abort()
		}
	})
	if err != nil {
		c.srv.gate.Refused(as.Actor(c.client.Address()), err)
		return err
	}
	c.client.SetLogin(as)
	c.login.session.Store(s)
	if !as.Expires.IsZero() {
		c.login.lapse = time.AfterFunc(time.Until(as.Expires.Add(lapseTime)), c.abort)
	}
	return nil
}

const (
	mechanismPlain  = "PLAIN"
	mechanismBearer = "OAUTHBEARER"
)

var mechanisms = []string{mechanismPlain, access.ScramSHA256, access.ScramSHA512, mechanismBearer}

var errBearer = errcode.New(errcode.NotAuthenticated, "the message of OAUTHBEARER is malformed, or has no token", "check the client's source of tokens")

func (c *conn) saslHandshake(_ context.Context, r *kmsg.SASLHandshakeRequest) kmsg.Response {
	res := &kmsg.SASLHandshakeResponse{SupportedMechanisms: mechanisms}
	switch {
	case c.login.isIn() && c.login.remaining() > 0 && r.Mechanism == c.login.mechanism && r.Version > 0:
		c.login.renewing = true
	case c.login.isIn() || c.login.mechanism != "":
		res.ErrorCode = kerr.IllegalSaslState.Code
	case !slices.Contains(mechanisms, r.Mechanism):
		res.ErrorCode = kerr.UnsupportedSaslMechanism.Code
	default:
		c.login.mechanism, c.login.raw = r.Mechanism, r.Version == 0
	}
	return res
}

func (c *conn) saslAuthenticate(ctx context.Context, r *kmsg.SASLAuthenticateRequest) kmsg.Response {
	if c.login.isIn() && !c.login.renewing || c.login.mechanism == "" {
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.IllegalSaslState.Code, ErrorMessage: new("a connection logs in once, after SaslHandshake")}
	}
	answer, err := c.authenticate(ctx, string(r.SASLAuthBytes))
	switch {
	case err == nil && c.login.isIn():
		return &kmsg.SASLAuthenticateResponse{SASLAuthBytes: []byte(answer), SessionLifetimeMillis: c.login.remaining().Milliseconds()}
	case err == nil:
		return &kmsg.SASLAuthenticateResponse{SASLAuthBytes: []byte(answer)}
	case err.Code.Retriable(): // clients give up after an error, but not after a closed connection
		c.warn(err)
		return nil
	}
	return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.SaslAuthenticationFailed.Code, ErrorMessage: message(err)}
}

// enterBearer fails at once, without RFC 7628's error challenge, because several clients take that for a success or hide the reason.
func (c *conn) enterBearer(ctx context.Context, text string) *errcode.Error {
	p, ok := access.ParseOAuthBearer(text)
	if !ok {
		return c.srv.gate.RefuseLogin(c.client.Address(), errBearer)
	}
	return c.enter(ctx, p)
}

func (c *conn) authenticateRaw(ctx context.Context, text []byte) {
	if answer, err := c.authenticate(ctx, string(text)); err == nil {
		c.out.buf, c.login.raw = kbin.AppendBytes(c.out.buf, []byte(answer)), !c.login.isIn()
	}
}

// authenticate returns the answer to a message of SASL. A failure ends the connection after its answer.
func (c *conn) authenticate(ctx context.Context, text string) (answer string, err *errcode.Error) {
	switch l := &c.login; {
	case l.mechanism == mechanismPlain:
		err = c.enter(ctx, access.ParsePlain(text))
	case l.mechanism == mechanismBearer:
		err = c.enterBearer(ctx, text)
	case !c.srv.gate.HasUsers():
		err = errcode.New(errcode.NotAuthenticated, "this server has no users, so it cannot answer SCRAM",
			"connect without SASL, or add a user with trunkline user add")
	case l.scram == nil:
		l.scram, answer, err = c.srv.gate.BeginScram(l.mechanism, text)
	default:
		err = c.enter(ctx, l.scram.Proof(text))
		answer = l.scram.Confirmation()
	}
	if err != nil {
		c.stopRead()
	}
	return answer, err
}
