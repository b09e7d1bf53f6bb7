package catalog

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// UserCache keeps the users of a store in memory, so that a change needs no ReadUsers. Its zero value is empty. It is
// safe for concurrent use.
type UserCache struct {
	newest atomic.Pointer[Users] // in effect; written under mu

	mu      sync.Mutex
	stored  *Users        // a recent state of the store; nil: not known
	changed chan struct{} // closed when stored is replaced; may be nil
}

// Newest returns the users that are in effect. They remain if the store loses them or becomes unreadable.
func (c *UserCache) Newest() *access.Set {
	if users := c.newest.Load(); users != nil {
		return users.Set
	}
	return nil
}

// Load reads all users. They take effect even with a lower version, because the store may be from a backup.
func (c *UserCache) Load(ctx context.Context, s metadata.Store) (Users, error) {
	before := c.newest.Load()
	users, err := ReadUsers(ctx, s)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.stored = nil
		return Users{}, err
	}
	now := c.newest.Load()
	isOvertaken := now != before && now.Version > users.Version // by a change during the read
	if !isOvertaken {
		c.keepLocked(users)
	}
	return users, nil
}

func (c *UserCache) keepLocked(users Users) {
	c.stored = &users
	isLost := users.Version == 0
	if old := c.newest.Load(); old == nil || !isLost && old.UsersStamp != users.UsersStamp {
		c.newest.Store(&users)
	}
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// Apply applies the events of a watch of UsersPrefix. If it returns false, the caller must call Load.
func (c *UserCache) Apply(events []metadata.Event) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stored == nil {
		return false
	}
	users, ok := c.stored.Apply(events)
	if ok {
		c.keepLocked(users)
	}
	return ok
}

// watchLag is how long Read waits for the watch to deliver a change of another broker.
const watchLag = 250 * time.Millisecond

// Read works like Load, but reads only the stamp if the cache has that state, or gets it soon.
func (c *UserCache) Read(ctx context.Context, s metadata.Store) (Users, error) {
	users, changed := c.snapshot()
	stamp, err := ReadUsersStamp(ctx, s)
	if err != nil {
		return Users{}, err
	}
	if users != nil && users.UsersStamp == stamp && !users.IsEmpty() {
		return *users, nil
	}
	timeout := time.After(watchLag)
	for users != nil && users.Version < stamp.Version {
		select {
		case <-changed:
		case <-timeout:
			return c.Load(ctx, s)
		}
		users, changed = c.snapshot()
		if users != nil && users.Version >= stamp.Version {
			return *users, nil
		}
	}
	return c.Load(ctx, s)
}

func (c *UserCache) snapshot() (stored *Users, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.changed == nil {
		c.changed = make(chan struct{})
	}
	return c.stored, c.changed
}

// Advance keeps the result of Users.Put, unless the watch was faster.
func (c *UserCache) Advance(users Users) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := cmp.Or(c.stored, c.newest.Load()); known == nil || known.Version < users.Version {
		c.keepLocked(users)
	}
}
