package service

import (
	"cmp"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// Caller is the user and the address from which requests come. It checks permissions, looks up what the user may see,
// and writes the audit log. It has no routes, buffers or other state of a connection, and is safe for concurrent use.
type Caller struct {
	svc     *Service
	broker  *broker.Broker
	as      atomic.Pointer[gate.Login]
	address atomic.Pointer[string] // for the audit log; may be nil
	local   string                 // see SetLocalAddress
}

// NewCaller returns a caller without a connection. An empty user is anonymous.
func (s *Service) NewCaller(user string) *Caller {
	c := &Caller{svc: s, broker: s.opt.Broker}
	c.as.Store(&gate.Login{User: user})
	return c
}

// User returns the name of the client's user, which is empty if it is anonymous and no setting names a user for that.
func (c *Caller) User() string { return cmp.Or(c.login(), c.svc.gate.Anonymous()) }

// login returns the user as which the client has logged in, or "".
func (c *Caller) login() string { return c.as.Load().User }

// Identity returns the client's subject at an identity provider, or "".
func (c *Caller) Identity() string { return c.as.Load().Identity }

// Expiry returns when the client's login ends, or the zero time.
func (c *Caller) Expiry() time.Time { return c.as.Load().Expires }

// RenewLogin replaces the login by a later one of the same user.
func (c *Caller) RenewLogin(as gate.Login) { c.as.Store(&as) }

func (c *Caller) actor() gate.Actor {
	return gate.Actor{User: c.User(), Address: c.Address(), Identity: c.Identity()}
}

// Address returns where the client is, or "".
func (c *Caller) Address() string { return *cmp.Or(c.address.Load(), new("")) }

// SetAddress says where the client is.
func (c *Caller) SetAddress(address string) { c.address.Store(&address) }

// SetLocalAddress says where the client reaches this broker's port for clients. Call it before the first request.
func (c *Caller) SetLocalAddress(address string) { c.local = address }

// BrokerAddress returns the address of this broker to report to the client.
func (c *Caller) BrokerAddress() (host string, port int) {
	host, digits, _ := net.SplitHostPort(cmp.Or(c.svc.opt.Advertise, c.local)) // of a listener, or checked with the configuration
	port, _ = strconv.Atoi(digits)
	return host, port
}

// coordinatorOf returns this broker's coordinator for a group, for one request or membership.
func (c *Caller) coordinatorOf(group string) *coordinator.Coordinator {
	return c.svc.opt.Groups.Known(group).Current()
}

// audit calls Audit with the code of err, which may be nil.
func (c *Caller) audit(text string, err *errcode.Error) {
	c.Audit(text, cmp.Or(err, &errcode.Error{}).Code)
}

// Audit records an administrative request, once there are users. The text must have no secret. failure is empty after a
// success.
func (c *Caller) Audit(request string, failure errcode.Code) {
	if c.svc.gate.HasUsers() && failure != errcode.NotAllowed { // that is recorded as a refusal
		c.svc.gate.Changed(c.actor(), request, failure)
	}
}
