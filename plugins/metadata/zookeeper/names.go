package zookeeper

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

// refreshWait is how long a dial waits for new addresses if the name has some already.
const refreshWait = 100 * time.Millisecond

// names resolves the names of servers for all connections of a store, and keeps their last addresses. A lookup outlasts
// the dial that has started it, so a slow or failed name server delays no attempt at another ZooKeeper server.
type names struct {
	lookup func(ctx context.Context, host string) ([]string, error)
	stop   chan struct{} // closed by close
	tasks  sync.WaitGroup

	mu    sync.Mutex
	hosts map[string]*name // guarded by mu; nil after close
}

// name is the state of one host name. The mutex of names guards it.
type name struct {
	addresses []string      // of the last successful lookup
	err       error         // of the last lookup
	pending   chan struct{} // closed when the lookup ends; nil: none is in progress
}

func newNames() *names {
	return &names{lookup: net.DefaultResolver.LookupHost, stop: make(chan struct{}), hosts: map[string]*name{}}
}

// dial connects to HOST:PORT. The lookup and each address get timeout.
func (n *names) dial(network, address string, timeout time.Duration) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	addresses := []string{host}
	if err == nil && host != "" {
		addresses, err = n.resolve(host, timeout)
	}
	if err != nil {
		return nil, err
	}
	for _, one := range addresses {
		var conn net.Conn
		if conn, err = net.DialTimeout(network, net.JoinHostPort(one, port), timeout); err == nil {
			return conn, nil
		}
	}
	return nil, err
}

// resolve starts a lookup, waits for it at most timeout, and returns the newest addresses, at least one.
func (n *names) resolve(host string, timeout time.Duration) ([]string, error) {
	n.mu.Lock()
	if n.hosts == nil {
		n.mu.Unlock()
		return nil, ErrClosed
	}
	h := n.hosts[host]
	if h == nil {
		h = &name{}
		n.hosts[host] = h
	}
	if h.pending == nil {
		h.pending = make(chan struct{})
		n.tasks.Go(func() { n.refresh(host, h) })
	}
	pending := h.pending
	if len(h.addresses) > 0 {
		timeout = min(timeout, refreshWait)
	}
	n.mu.Unlock()
	select {
	case <-pending:
	case <-time.After(timeout):
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case len(h.addresses) > 0:
		return h.addresses, nil
	case h.err != nil:
		return nil, h.err
	}
	return nil, fmt.Errorf("lookup %s: the name server has not answered yet", host)
}

func (n *names) refresh(host string, h *name) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*callTimeout) // covers a silent first name server
	defer cancel()
	n.tasks.Go(func() {
		select {
		case <-n.stop:
			cancel()
		case <-ctx.Done():
		}
	})
	addresses, err := n.lookup(ctx, host)
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.err = err; err == nil {
		h.addresses = addresses
	}
	close(h.pending)
	h.pending = nil
}

// close ends the lookups and waits for them. It is called once.
func (n *names) close() {
	n.mu.Lock()
	n.hosts = nil
	n.mu.Unlock()
	close(n.stop)
	n.tasks.Wait()
}
