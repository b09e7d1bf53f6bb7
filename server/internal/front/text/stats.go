package text

import (
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// seen identifies a connection and counts its input, for monitoring.
type seen struct {
	id     uint64
	start  time.Time
	client atomic.Pointer[command.Connect] // the newest CONNECT; nil before the first
	// Counts of the input, see Traffic. The reader updates them once per read from the socket.
	messages, content, bytes atomic.Int64
	changed                  runningsum.Trigger // fired after a change of the counts or of the subscriptions
}

// Arm implements registry.Conn.
func (c *conn) Arm(m runningsum.Marker) {
	c.seen.changed.Arm(m)
	c.box.Arm(m)
}

// Stats implements registry.Conn.
func (c *conn) Stats() registry.ConnStats {
	sent := c.box.Sent()
	one := registry.ConnStats{
		Local: c.isLocal(), Internal: c.fromBroker,
		ID: c.seen.id, Address: c.nc.RemoteAddr().String(), User: c.client.User(), Identity: c.client.Identity(), Start: c.seen.start,
		LastActive: wallTime(c.keepalive.lastInput.Load()), LastDelivery: sent.LastMessage, Pending: sent.Pending,
		Traffic: registry.Traffic{
			MessagesIn: c.seen.messages.Load(), ContentIn: c.seen.content.Load(), BytesIn: c.seen.bytes.Load(),
			MessagesOut: sent.Messages, ContentOut: sent.Content, BytesOut: sent.Bytes,
		},
	}
	if c.webSocket() != nil {
		one.Protocol = "websocket"
	}
	if by := c.seen.client.Load(); by != nil {
		one.Name, one.Lang, one.ClientVersion = by.Name, by.Lang, by.Version
	}
	one.Subscriptions = c.subscriptionCount()
	one.ListSubscriptions = c.describeSubscriptions
	return one
}

// describeSubscriptions lists the subscriptions and the consumers for monitoring.
func (c *conn) describeSubscriptions() (all []registry.Subscription) {
	for _, k := range c.groups.consumers.list() {
		all = append(all, registry.Subscription{ID: k.request.Group, Subject: k.request.Patterns[0], Queue: k.request.Group})
	}
	for _, s := range c.subs.list() {
		all = append(all, registry.Subscription{ID: string(s.SID), Subject: string(s.From.Topic), Queue: s.Queue})
	}
	return all
}
