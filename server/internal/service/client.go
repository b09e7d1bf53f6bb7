package service

import (
	"cmp"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// Caller is the user and the address from which requests come. It checks permissions, looks up what the user may see,
// and writes the audit log. It has no routes, buffers or other state of a connection, and is safe for concurrent use.
type Caller struct {
	svc        *Service
	broker     *broker.Broker
	user       atomic.Pointer[string] // empty: anonymous
	address    atomic.Pointer[string] // for the audit log; may be nil
	byPassword atomic.Bool            // it has logged in with the user's password
	local      string                 // see SetLocalAddress
}

// NewCaller returns a caller without a connection. An empty user is anonymous.
func (s *Service) NewCaller(user string) *Caller {
	c := &Caller{svc: s, broker: s.opt.Broker}
	c.user.Store(&user)
	return c
}

// Client is one connection or HTTP request. One goroutine at a time may publish, batch acknowledgements, fetch, subscribe
// or set the dialect. The other methods are safe for concurrent use.
type Client struct {
	Caller
	hooks Hooks // may be nil

	dialect     Dialect
	routes      routeCache
	placed      placement
	acks        pendingAcks
	enlisted    enlisted
	topicIDs    map[string]string // by name: the ids that fetches have named for existing topics
	truncations namedTruncations
	held        []byte // the beginning of the next RESTORE or PRODUCE
}

// Hooks are the calls to a front end while its client publishes.
type Hooks interface {
	// WillPublish is called before the first record for a topic, and again after topics have changed.
	WillPublish(topic string)
	// AppendKeys appends the keys of later records for a topic that were already read, until there are KeyBatchMax. They
	// are only a guess, which saves calls to a partitioner plugin.
	AppendKeys(topic string, keys *partition.Keys)
}

// Dialect says what a client expects of names.
type Dialect struct {
	// Library is true for a NATS library. Its publishes do not turn the subjects of services into topics, and its
	// subscriptions wait for a topic that is offline.
	Library bool
	// SubjectsOnly is true if the name of a topic that records subjects means a live subject.
	SubjectsOnly bool
}

// NewClient returns a client, which needs no closing. An empty user is anonymous, and hooks may be nil.
func (s *Service) NewClient(user string, hooks Hooks) *Client {
	c := &Client{Caller: Caller{svc: s, broker: s.opt.Broker}, hooks: hooks}
	c.user.Store(&user)
	return c
}

// User returns the name of the client's user, which is empty if it is anonymous and no setting names a user for that.
func (c *Caller) User() string { return cmp.Or(c.login(), c.svc.gate.Anonymous()) }

// login returns the user as which the client has logged in, or "".
func (c *Caller) login() string { return *c.user.Load() }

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

// SetLogin makes later requests those of a user. The client must have no subscriptions yet.
func (c *Client) SetLogin(as gate.Login) {
	c.user.Store(&as.User)
	c.byPassword.Store(as.IsByPassword())
	c.routes = routeCache{}
}

// SetDialect applies a dialect to later requests.
func (c *Client) SetDialect(d Dialect) {
	c.dialect = d
	c.routes.reset()
}

// coordinatorOf returns this broker's coordinator for a group, for one request or membership.
func (c *Caller) coordinatorOf(group string) *coordinator.Coordinator {
	return c.svc.opt.Groups.Known(group).Current()
}
