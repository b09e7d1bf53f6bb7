package registry

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// Traffic counts the input and output of one connection, or of several together.
type Traffic struct {
	MessagesIn, MessagesOut int64 // published, and delivered, records and messages
	ContentIn, ContentOut   int64 // bytes of their headers and payloads
	BytesIn, BytesOut       int64 // all bytes
}

func (t *Traffic) add(o Traffic) {
	t.MessagesIn += o.MessagesIn
	t.BytesIn += o.BytesIn
	t.MessagesOut += o.MessagesOut
	t.BytesOut += o.BytesOut
	t.ContentIn += o.ContentIn
	t.ContentOut += o.ContentOut
}

// ConnStats describes a connection.
type ConnStats struct {
	Protocol          string // empty: the text protocol
	Local             bool   // it comes through the Unix socket
	Internal          bool   // it comes from another broker
	ID                uint64
	Address           string
	User, Identity    string
	Name, Lang        string // from CONNECT
	ClientVersion     string
	Start, LastActive time.Time
	LastDelivery      time.Time // time of the newest message to the client; zero if it is unknown
	Subscriptions     int
	ListSubscriptions func() []Subscription // nil: the protocol has none
	Pending           int                   // bytes that wait to be sent
	Traffic
}

// Subscription describes a subscription. Queue is empty if it has no queue group.
type Subscription struct{ ID, Subject, Queue string }

// Totals adds up all connections.
type Totals struct {
	Open          int
	Subscriptions int
	Pending       int   // bytes that wait to be sent
	Accepted      int64 // connections since the start
	Traffic             // since the start
	// SlowConsumers is the number of clients that were disconnected because they did not read live messages.
	SlowConsumers int64
}

// The indexes in Registry.sum.
const (
	sumSubscriptions = iota
	sumPending
	sumMessagesIn
	sumMessagesOut
	sumContentIn
	sumContentOut
	sumBytesIn
	sumBytesOut
)

// Totals counts the current connections, and the traffic since the start. It visits only the connections that have changed.
func (r *Registry) Totals() Totals {
	r.adding.Lock()
	defer r.adding.Unlock()
	sum := r.sum.Total(r.measure)
	r.mu.Lock()
	defer r.mu.Unlock()
	all := Totals{
		Open: len(r.open), Subscriptions: int(sum[sumSubscriptions]), Pending: int(sum[sumPending]), Accepted: int64(r.lastID.Load()),
		Traffic: r.closed, SlowConsumers: r.SlowConsumers.Load(),
	}
	all.add(Traffic{
		MessagesIn: sum[sumMessagesIn], MessagesOut: sum[sumMessagesOut], ContentIn: sum[sumContentIn], ContentOut: sum[sumContentOut],
		BytesIn: sum[sumBytesIn], BytesOut: sum[sumBytesOut],
	})
	return all
}

func (r *Registry) measure(id uint64, m runningsum.Marker) (_ runningsum.Counts, isLasting bool) {
	c := r.lookup(id)
	if c == nil {
		return runningsum.Counts{}, true
	}
	c.Arm(m)
	one := c.Stats()
	return runningsum.Counts{
		sumSubscriptions: int64(one.Subscriptions), sumPending: int64(one.Pending), sumMessagesIn: one.MessagesIn, sumMessagesOut: one.MessagesOut,
		sumContentIn: one.ContentIn, sumContentOut: one.ContentOut, sumBytesIn: one.BytesIn, sumBytesOut: one.BytesOut,
	}, true
}

// List describes the open connections.
func (r *Registry) List() []ConnStats {
	open := r.snapshot()
	all := make([]ConnStats, len(open))
	for i, c := range open {
		all[i] = c.Stats()
	}
	return all
}

// Find describes the open connection with an id.
func (r *Registry) Find(id uint64) (_ ConnStats, found bool) {
	c := r.lookup(id)
	if c == nil {
		return ConnStats{}, false
	}
	return c.Stats(), true
}

// Clients describes the connections of clients. It leaves out those of other brokers and of the server itself.
func (r *Registry) Clients(broker int32) []answer.Connection {
	all := []answer.Connection{}
	for _, one := range r.List() {
		if one.Internal {
			continue
		}
		if one.Local {
			one.Address = "local socket"
		}
		all = append(all, answer.Connection{
			Broker: broker, ID: one.ID, Address: one.Address, User: one.User, Identity: one.Identity, Protocol: one.Protocol,
			Name: errcode.Clip(one.Name), Lang: errcode.Clip(one.Lang), Version: errcode.Clip(one.ClientVersion),
			Start: one.Start.UTC(), IdleSeconds: min(time.Since(one.LastActive), time.Since(one.Start)).Truncate(time.Millisecond).Seconds(),
			Subscriptions: one.Subscriptions, PendingBytes: one.Pending, BytesIn: one.BytesIn, BytesOut: one.BytesOut,
		})
	}
	return all
}
