package combined

import (
	"net"
	"slices"
)

// poolKey names a connection that a later step can use. Such a connection outlasts failovers, changes of rules and the
// deletion of its topic, which the server's cached routes and permissions must follow.
type poolKey struct {
	user     *user
	broker   *broker
	protocol string
}

// pooled is a connection after its greeting and authentication.
type pooled struct {
	socket *fusedConn
	conn   any // *textConn or *kafkaConn
}

// reuse returns a connection of an earlier step if the step's action allows that, and otherwise calls open.
func reuse[C any](c *call, b *broker, protocol string, open func() (C, error)) (C, error) {
	if !c.action.reusesConnections() || c.patience > 0 {
		return open()
	}
	key := poolKey{c.user, b, protocol}
	p, exists := c.pool[key]
	if exists {
		delete(c.pool, key)
		p.socket.fuse = c.fuse
		c.conns = append(c.conns, p.socket)
	} else {
		conn, err := open()
		if err != nil {
			return conn, err
		}
		p = pooled{c.conns[len(c.conns)-1].(*fusedConn), conn}
	}
	if c.borrowed == nil {
		c.borrowed = map[poolKey]pooled{}
	}
	c.borrowed[key] = p
	return p.conn.(C), nil
}

// reusesConnections reports whether the action leaves no membership or transaction on its connections.
func (a *action) reusesConnections() bool { return a.list != nil || a.writer != nil && !a.transacts() }

// keepConnections passes the connections of a successful attempt to the pool.
func (c *call) keepConnections() {
	for key, p := range c.borrowed {
		if !c.isDown(key.broker) {
			c.pool[key] = p
			c.conns = slices.DeleteFunc(c.conns, func(conn net.Conn) bool { return conn == p.socket })
		}
	}
}
