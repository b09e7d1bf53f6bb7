package service

import (
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// Client is one connection or HTTP request. One goroutine at a time may publish, batch acknowledgements, subscribe or
// set the dialect, and one may run a fetch. The other methods are safe for concurrent use.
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
	fetches     *fetchSession // nil before the first fetch
	held        []byte        // the beginning of the next RESTORE or PRODUCE
	feed        *changeFeed   // nil before the first BACKUP CHANGES
	subscribed  atomic.Int64  // bytes of its subscriptions; see checkRoom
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

// NewClient returns a client, which needs no closing unless it fetches. An empty user is anonymous, and hooks may be nil.
func (s *Service) NewClient(user string, hooks Hooks) *Client {
	c := &Client{Caller: Caller{svc: s, broker: s.opt.Broker}, hooks: hooks}
	c.as.Store(&gate.Login{User: user})
	return c
}

// SetLogin makes later requests those of a user. The client must have no subscriptions yet.
func (c *Client) SetLogin(as gate.Login) {
	c.as.Store(&as)
	c.routes = routeCache{}
}

// SetDialect applies a dialect to later requests.
func (c *Client) SetDialect(d Dialect) {
	c.dialect = d
	c.routes.reset()
}
