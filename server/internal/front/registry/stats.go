package registry

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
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

// Totals counts the current connections, and the traffic since the start.
func (r *Registry) Totals() Totals {
	open, closed := r.snapshot()
	all := Totals{Open: len(open), Accepted: int64(r.lastID.Load()), Traffic: closed, SlowConsumers: r.SlowConsumers.Load()}
	for _, c := range open {
		one := c.Stats()
		all.Subscriptions += one.Subscriptions
		all.Pending += one.Pending
		all.add(one.Traffic)
	}
	return all
}

// List describes the open connections.
func (r *Registry) List() []ConnStats {
	open, _ := r.snapshot()
	all := make([]ConnStats, len(open))
	for i, c := range open {
		all[i] = c.Stats()
	}
	return all
}

// Find describes the open connection with an id.
func (r *Registry) Find(id uint64) (_ ConnStats, found bool) {
	r.mu.Lock()
	c := r.open[id]
	r.mu.Unlock()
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
