package text

import (
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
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

// seen identifies a connection and counts its input, for monitoring.
type seen struct {
	id     uint64
	start  time.Time
	client atomic.Pointer[request.Connect] // the newest CONNECT; nil before the first
	// Counts of the input, see Traffic. The reader updates them once per read from the socket.
	messages, content, bytes atomic.Int64
}

// ConnStats describes a connection.
type ConnStats struct {
	ID                uint64
	Address           string
	User              string
	Name, Lang        string // from CONNECT
	ClientVersion     string
	Start, LastActive time.Time
	Subscriptions     int
	Pending           int // bytes that wait to be sent
	Traffic
}

// Stats describes all connections.
type Stats struct {
	Open  []ConnStats
	Total int64   // connections since the start
	Sum   Traffic // traffic of all connections since the start
	// SlowConsumers is the number of clients that were disconnected because they did not read live messages.
	SlowConsumers int64
}

// Stats describes the current connections, and counts the traffic since the start.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	all := Stats{Sum: s.closed, Total: int64(s.lastID.Load()), SlowConsumers: s.slowConsumers.Load()}
	s.mu.Unlock()
	for _, c := range s.openConns() {
		one := c.stats()
		all.Open = append(all.Open, one)
		all.Sum.add(one.Traffic)
	}
	return all
}

// Clients describes the connections of clients. It leaves out those of other brokers and of the server itself.
func (s *Server) Clients(broker int32) []answer.Connection {
	all := []answer.Connection{}
	for _, c := range s.openConns() {
		if _, own := c.nc.(ownConn); own || c.fromBroker {
			continue
		}
		one := c.stats()
		if c.isLocal() {
			one.Address = "local socket"
		}
		all = append(all, answer.Connection{
			Broker: broker, ID: one.ID, Address: one.Address, User: one.User, Name: request.Clip(one.Name), Lang: request.Clip(one.Lang), Version: request.Clip(one.ClientVersion),
			Start: one.Start.UTC(), IdleSeconds: min(time.Since(one.LastActive), time.Since(one.Start)).Truncate(time.Millisecond).Seconds(),
			Subscriptions: one.Subscriptions, PendingBytes: one.Pending, BytesIn: one.BytesIn, BytesOut: one.BytesOut,
		})
	}
	return all
}

func (c *conn) stats() ConnStats {
	sent := c.box.Sent()
	one := ConnStats{
		ID: c.seen.id, Address: c.nc.RemoteAddr().String(), User: c.client.User(), Start: c.seen.start, LastActive: time.UnixMilli(c.keepalive.lastInput.Load()), Pending: sent.Pending,
		Traffic: Traffic{
			MessagesIn: c.seen.messages.Load(), ContentIn: c.seen.content.Load(), BytesIn: c.seen.bytes.Load(),
			MessagesOut: sent.Messages, ContentOut: sent.Content, BytesOut: sent.Bytes,
		},
	}
	if by := c.seen.client.Load(); by != nil {
		one.Name, one.Lang, one.ClientVersion = by.Name, by.Lang, by.Version
	}
	_, one.Subscriptions = c.subs.find(nil)
	return one
}
