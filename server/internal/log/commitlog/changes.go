package commitlog

import "sync"

// Changes is the set of watched partitions that have changed. Each is identified by a key that the reader chooses. It is
// safe for concurrent use.
type Changes[Key comparable] struct {
	wake chan struct{}

	mu      sync.Mutex
	changed map[Key]struct{}
}

// NewChanges returns an empty set.
func NewChanges[Key comparable]() *Changes[Key] { return &Changes[Key]{wake: make(chan struct{}, 1)} }

// keyed is the watcher that stands for one key.
type keyed[Key comparable] struct {
	of  *Changes[Key]
	key Key
}

func (k keyed[Key]) notify() {
	k.of.mu.Lock()
	if k.of.changed == nil {
		k.of.changed = make(map[Key]struct{})
	}
	k.of.changed[k.key] = struct{}{}
	k.of.mu.Unlock()
	channelWatcher(k.of.wake).notify()
}

// Watch adds the key to the set whenever Partition.Watch would signal, until Unwatch.
func (c *Changes[Key]) Watch(p *Partition, key Key) { p.watchers.add(keyed[Key]{c, key}) }

// Unwatch ends Watch. Take may still return the key once.
func (c *Changes[Key]) Unwatch(p *Partition, key Key) { p.watchers.remove(keyed[Key]{c, key}) }

// Wake has an element after a key was added. Take may have removed the key already.
func (c *Changes[Key]) Wake() <-chan struct{} { return c.wake }

// Take empties the set, and returns its keys.
func (c *Changes[Key]) Take() map[Key]struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed := c.changed
	c.changed = nil
	return changed
}
