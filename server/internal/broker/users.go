package broker

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Users keeps the newest users of the metadata store in memory, and changes them.
type Users struct {
	peers    *Peers
	metadata *topicStore
	topics   *Table
	data     *datadir.Dir
	log      *slog.Logger

	cache catalog.UserCache
}

// Current returns the newest users that the broker has read. If it has had users and finds none, only access.Local remains.
func (us *Users) Current() *access.Set {
	set := us.cache.Newest()
	if set.IsEmpty() && us.data.HasUsers() {
		return access.OnlyLocal
	}
	return set.WithSubjects(us.topics)
}

// read returns the users that the store has now.
func (us *Users) read(ctx context.Context) (metadata.Store, catalog.Users, error) {
	store, err := us.metadata.connect(ctx)
	if err != nil {
		return nil, catalog.Users{}, err
	}
	ctx, cancel := us.metadata.withTimeout(ctx)
	defer cancel()
	users, err := us.cache.Read(ctx, store)
	return store, users, err
}

// Refresh waits until Current has the changes that other brokers have stored.
func (us *Users) Refresh(ctx context.Context) error {
	_, _, err := us.read(ctx)
	return err
}

// load reads all users into the cache, and returns their revision.
func (us *Users) load(ctx context.Context) (metadata.Revision, error) {
	store, err := us.metadata.connect(ctx)
	if err != nil {
		return 0, err
	}
	ctx, cancel := us.metadata.withTimeout(ctx)
	defer cancel()
	users, err := us.cache.Load(ctx, store)
	return users.Revision, err
}

// mark records in the data directory that there are users. It returns false if that must be retried. Users take effect
// without it, and a broker that starts reads them before it admits a client.
func (us *Users) mark() bool {
	data := us.data
	if data.HasUsers() || us.Current().IsEmpty() {
		return true
	}
	err := data.MarkUsers()
	if err != nil {
		us.log.Warn("the data directory does not record yet that there are users; will retry", "err", err)
	}
	return err == nil
}

// markPause is the pause after mark has failed.
const markPause = 5 * time.Second

// keepMarked calls mark when that is due, until ctx ends.
func (us *Users) keepMarked(ctx context.Context, due <-chan struct{}) {
	var retry <-chan time.Time
	for {
		select {
		case <-due:
		case <-retry:
		case <-ctx.Done():
			return
		}
		done := us.mark()
		if !done {
			retry = time.After(markPause)
		}
	}
}

// Follow calls changed after the users may have changed, until ctx ends.
func (us *Users) Follow(ctx context.Context, changed func()) {
	due := make(chan struct{}, 1)
	var marker sync.WaitGroup
	defer marker.Wait()
	marker.Go(func() { us.keepMarked(ctx, due) })
	report := func() {
		changed()
		select {
		case due <- struct{}{}:
		default:
		}
	}
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.UsersPrefix},
		Store:    us.metadata.connect,
		Load: func(ctx context.Context, _ metadata.Store) (metadata.Revision, error) {
			defer report()
			return us.load(ctx)
		},
		Apply: func(ctx context.Context, events []metadata.Event) error {
			defer report()
			if us.cache.Apply(events) {
				return nil
			}
			_, err := us.load(ctx)
			return err
		},
		Failed: func(err error) { us.log.Debug("the users are read again", "err", err) },
		Pause:  usersPause,
	})
}

// usersPause is the pause after the metadata store has failed. A change of users must take effect within a second.
const usersPause = 250 * time.Millisecond

// usersCopyTime limits how long a change of users waits for the disk of a broker in a cluster.
const usersCopyTime = 2 * time.Second

// Change stores what change returns as the user of a name; nil deletes it. change is called again if another broker
// was faster.
func (us *Users) Change(ctx context.Context, name string, change func(*access.Set) (*access.User, *errcode.Error)) *errcode.Error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	for {
		store, users, err := us.read(ctx)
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
		if name == access.Everybody && u != nil && len(u.Rules) == 0 {
			u = nil
		}
		if u == nil && users.Holder(name) == nil {
			return nil
		}
		if !us.peers.inCluster() { // first, so that no crash leaves users without the mark
			if err := us.data.MarkUsers(); err != nil {
				return markError(err)
			}
		}
		users, err = users.Put(ctx, store, name, u)
		if err == nil {
			us.cache.Advance(users)
			break
		}
		if !errors.Is(err, catalog.ErrUsersChanged) {
			return usersUnavailable(err)
		}
	}
	if us.peers.inCluster() {
		short, cancel := context.WithTimeout(ctx, usersCopyTime)
		defer cancel()
		_ = us.peers.cluster.Copies().Save(short) // it is retried
	}
	return nil
}

func usersUnavailable(err error) *errcode.Error {
	if refusal, ok := errors.AsType[*errcode.Error](err); ok {
		return refusal
	}
	return errcode.Wrap(errcode.MetadataUnavailable, err, "the change may not be stored: "+err.Error(), "check with USER LIST or ACL LIST, then try again")
}
