package broker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Users returns the newest users that the broker has read. If it has had users and finds none, only access.Local remains.
func (b *Broker) Users() *access.Set {
	var set *access.Set
	if users := b.users.Load(); users != nil {
		set = users.Set
	}
	if set.IsEmpty() && b.opt.Plugins.Data.HasUsers() {
		return access.OnlyLocal
	}
	return set
}

// readUsers reads the users, and keeps them unless a concurrent read was newer.
func (b *Broker) readUsers(ctx context.Context) (metadata.Store, catalog.Users, error) {
	store, err := b.Metadata(ctx)
	if err != nil {
		return nil, catalog.Users{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	users, err := catalog.ReadUsers(ctx, store)
	if err != nil {
		return nil, users, err
	}
	for old := b.users.Load(); old == nil || old.Version < users.Version; old = b.users.Load() {
		b.users.CompareAndSwap(old, &users)
	}
	return store, users, nil
}

// markUsers records in the data directory that there are users. It returns false if that must be retried. Users take effect
// without it, and a broker that starts reads them before it admits a client.
func (b *Broker) markUsers() bool {
	data := b.opt.Plugins.Data
	if data.HasUsers() || b.Users().IsEmpty() {
		return true
	}
	err := data.MarkUsers()
	if err != nil {
		b.log.Warn("the data directory does not record yet that there are users; will retry", "err", err)
	}
	return err == nil
}

// markPause is the pause after markUsers has failed.
const markPause = 5 * time.Second

// keepUsersMarked calls markUsers when that is due, until ctx ends.
func (b *Broker) keepUsersMarked(ctx context.Context, due <-chan struct{}) {
	var retry <-chan time.Time
	for {
		select {
		case <-due:
		case <-retry:
		case <-ctx.Done():
			return
		}
		done := b.markUsers()
		if !done {
			retry = time.After(markPause)
		}
	}
}

// FollowUsers calls changed after the users may have changed, until ctx ends.
func (b *Broker) FollowUsers(ctx context.Context, changed func()) {
	due := make(chan struct{}, 1)
	var marker sync.WaitGroup
	defer marker.Wait()
	marker.Go(func() { b.keepUsersMarked(ctx, due) })
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.UsersPrefix},
		Store:    b.Metadata,
		Load: func(ctx context.Context, _ metadata.Store) (metadata.Revision, error) {
			_, users, err := b.readUsers(ctx)
			if err != nil {
				return 0, err
			}
			changed()
			select {
			case due <- struct{}{}:
			default:
			}
			return users.Revision, nil
		},
		Failed: func(err error) { b.log.Debug("the users are read again", "err", err) },
		Pause:  usersPause,
	})
}

// usersPause is the pause after the metadata store has failed. A change of users must take effect within a second.
const usersPause = 250 * time.Millisecond

// usersCopyTime limits how long a change of users waits for the disk of a broker in a cluster.
const usersCopyTime = 2 * time.Second

// ChangeUser stores what change returns as the user of a name; nil deletes it. change is called again if another broker
// was faster.
func (b *Broker) ChangeUser(ctx context.Context, name string, change func(*access.Set) (*access.User, *errcode.Error)) *errcode.Error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	for stored := false; !stored; {
		store, users, err := b.readUsers(ctx)
		if err == nil && users.IsEmpty() {
			err = b.checkSecurityLevel(ctx, store)
		}
		if err != nil {
			return usersUnavailable(err)
		}
		u, refusal := change(users.Set)
		if refusal == nil {
			refusal = users.CheckChange(name, u)
		}
		if refusal != nil {
			return refusal
		}
		if b.opt.Cluster == nil { // first, because earlier versions would open the directory and admit everybody
			if err := b.opt.Plugins.Data.MarkUsers(); err != nil {
				return errcode.New(errcode.StorageUnavailable, err.Error(), "nothing was changed; check the disk")
			}
		}
		if stored, err = users.Put(ctx, store, name, u); err != nil {
			return usersUnavailable(err)
		}
	}
	_, _, _ = b.readUsers(ctx) // FollowUsers retries
	if b.opt.Cluster != nil {
		short, cancel := context.WithTimeout(ctx, usersCopyTime)
		defer cancel()
		_ = b.opt.Cluster.Copies().Save(short) // it is retried
	}
	return nil
}

func usersUnavailable(err error) *errcode.Error {
	if refusal, ok := errors.AsType[*errcode.Error](err); ok {
		return refusal
	}
	return errcode.New(errcode.MetadataUnavailable, "the change may not be stored: "+err.Error(), "look with USER LIST or ACL LIST, then try again")
}

// checkSecurityLevel refuses the first user while a broker may admit everybody.
func (b *Broker) checkSecurityLevel(ctx context.Context, store metadata.Store) error {
	if b.opt.Cluster == nil {
		return nil
	}
	c, err := catalog.ReadCluster(ctx, store)
	if err == nil && c.Level < SecurityLevel {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("users need cluster level %d, and the cluster has level %d", SecurityLevel, c.Level),
			"upgrade and start all brokers; trunkline cluster info shows them")
	}
	return err
}
