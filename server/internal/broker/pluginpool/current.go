package pluginpool

import (
	"context"
	"sync"
)

// current holds the client of a running plugin.
type current[T any] struct {
	mu    sync.Mutex
	value T
	up    bool
	fault error         // an error that needs an operator; get returns it without waiting
	ready chan struct{} // closed at the next change; created by the first wait
}

func (c *current[T]) set(v T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.value, c.up, c.fault = v, true, nil
	c.wakeLocked()
}

// setFault makes get fail with fault instead of waiting. nil makes it wait again.
func (c *current[T]) setFault(fault error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fault = fault
	c.wakeLocked()
}

func (c *current[T]) wakeLocked() {
	if c.ready != nil {
		close(c.ready)
		c.ready = nil
	}
}

// clear removes the client.
func (c *current[T]) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var none T
	c.value, c.up = none, false
}

// now returns the client, or false if the plugin does not run.
func (c *current[T]) now() (T, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value, c.up
}

// get waits for a client until ctx ends. If an operator must act first, it returns the error at once.
func (c *current[T]) get(ctx context.Context) (T, error) {
	for {
		c.mu.Lock()
		if c.up {
			defer c.mu.Unlock()
			return c.value, nil
		}
		if fault := c.fault; fault != nil {
			c.mu.Unlock()
			var none T
			return none, fault
		}
		if c.ready == nil {
			c.ready = make(chan struct{})
		}
		ready := c.ready
		c.mu.Unlock()
		select {
		case <-ready:
		case <-ctx.Done():
			var none T
			return none, context.Cause(ctx)
		}
	}
}
