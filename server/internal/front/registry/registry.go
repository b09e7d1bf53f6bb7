// Package registry keeps the open connections of all protocols. It applies their common limits, and describes them.
package registry

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// Conn is a connection of any protocol. Its methods are safe for concurrent use, and do not block.
type Conn interface {
	Stats() ConnStats
	// Arm marks a member of a sum at the next change of the traffic, the subscriptions or the pending bytes.
	Arm(runningsum.Marker)
	// Counted returns how many bytes of the budget the connection uses.
	Counted() int
	// Shed closes the connection at once, because it uses these bytes of the budget, which is exceeded.
	Shed(bytes int)
	// IsStranger reports whether the connection needs a login, has none, and was not evicted.
	IsStranger() bool
	// Evict closes the connection of a stranger.
	Evict()
}

// Registry is safe for concurrent use. The zero value has room for no connection; see SetMax.
type Registry struct {
	// SlowConsumers counts the clients that were disconnected because they did not read live messages.
	SlowConsumers atomic.Int64

	lastID atomic.Uint64
	max    atomic.Int64

	adding sync.Mutex             // held, before mu, while sum and closed are added up or a connection moves between them
	sum    runningsum.Sum[uint64] // adds up the statistics of the open connections

	mu     sync.Mutex
	open   map[uint64]Conn // the key is the connection's id
	closed Traffic         // of the connections that have ended
}

// SetMax changes the limit for open connections.
func (r *Registry) SetMax(connections int) { r.max.Store(int64(connections)) }

// NextID returns the id of a new connection.
func (r *Registry) NextID() uint64 { return r.lastID.Add(1) }

// Add registers a connection, unless there are too many and it is not exempt from the limit. It first evicts the oldest
// stranger, so that strangers cannot fill the server.
func (r *Registry) Add(c Conn, id uint64, exempt bool) *errcode.Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if int64(len(r.open)) >= r.max.Load() && !exempt {
		var oldest uint64
		for otherID, other := range r.open {
			if other.IsStranger() && (oldest == 0 || otherID < oldest) {
				oldest = otherID
			}
		}
		if oldest == 0 {
			return errcode.New(errcode.LimitExceeded, fmt.Sprintf("the server has %d connections", len(r.open)), "close one, or raise limits.connections")
		}
		r.open[oldest].Evict()
	}
	if r.open == nil {
		r.open = make(map[uint64]Conn)
	}
	r.open[id] = c
	r.sum.Mark(id)
	return nil
}

// Remove ends the registration of a connection.
func (r *Registry) Remove(c Conn) {
	r.adding.Lock()
	defer r.adding.Unlock()
	last := c.Stats()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, last.ID)
	r.sum.Remove(last.ID)
	r.closed.add(last.Traffic)
}

// snapshot returns the open connections.
func (r *Registry) snapshot() []Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.open))
}

// lookup returns an open connection, or nil.
func (r *Registry) lookup(id uint64) Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.open[id]
}

// Shed closes connections while the pending data of all connections exceeds the budget. It begins with the connection
// that has the most. Clients get no error message, because they are not reading. Shed returns when ctx ends.
//
// An equal share for each connection was rejected: a few fast subscribers of live subjects would reach it long before
// memory is short.
func (r *Registry) Shed(ctx context.Context, b *budget.Budget) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.Over():
		}
		for b.Exceeded() {
			var most Conn
			bytes := 0
			for _, c := range r.snapshot() {
				if n := c.Counted(); n > bytes {
					most, bytes = c, n
				}
			}
			if most == nil { // the counted data was sent in the meantime
				break
			}
			most.Shed(bytes)
		}
	}
}
