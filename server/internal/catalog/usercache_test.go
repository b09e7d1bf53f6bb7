package catalog

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
)

// userStore counts the lists of a store, and watches its users.
type userStore struct {
	metadata.Store
	t       *testing.T
	watcher metadata.Watcher
	lists   int
	listed  func() // called before List returns; may be nil
}

func openUserStore(t *testing.T) *userStore {
	inner, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "m.db"), Logger: slog.New(slog.DiscardHandler)})
	s := &userStore{Store: inner, t: t}
	s.must(err)
	t.Cleanup(func() { _ = inner.Close() })
	s.watcher, err = s.Watch(t.Context(), UsersPrefix, 0)
	s.must(err)
	t.Cleanup(func() { _ = s.watcher.Close() })
	return s
}

func (s *userStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *userStore) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	s.lists++
	if s.listed != nil {
		defer s.listed()
	}
	return s.Store.List(ctx, prefix)
}

func (s *userStore) events() []metadata.Event {
	events, err := s.watcher.Next(s.t.Context())
	s.must(err)
	return events
}

// put changes a user as a broker does, and returns the events of that.
func (s *userStore) put(c *UserCache, name string, u *access.User) []metadata.Event {
	users, err := c.Read(s.t.Context(), s)
	s.must(err)
	users, err = users.Put(s.t.Context(), s, name, u)
	s.must(err)
	c.Advance(users)
	return s.events()
}

func TestUserCacheListsOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openUserStore(t)
		var one, other UserCache
		s.put(&one, "a", &access.User{Name: "a"})
		added := s.put(&other, "b", &access.User{Name: "b"})
		time.AfterFunc(watchLag/2, func() { one.Apply(added) })
		removed := s.put(&one, "b", nil)
		for _, c := range []*UserCache{&one, &other} {
			if !c.Apply(slices.Concat(added, removed)) || !c.Apply(added) || len(c.Newest().Users()) != 1 {
				t.Errorf("users %v", c.Newest().Users())
			}
		}
		if s.lists != 2 {
			t.Errorf("%d lists for two caches", s.lists)
		}
	})
}

func TestUserCacheRefusesIncompleteEventsAndCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openUserStore(t)
		var lagging, other UserCache
		s.put(&lagging, "a", &access.User{Name: "a"})
		second := s.put(&other, "b", &access.User{Name: "b"})
		third := s.put(&other, "c", &access.User{Name: "c"})
		for name, events := range map[string][]metadata.Event{
			"first half": second[:1], "second half": second[1:], "gap": third, "mixed": {second[0], third[1]},
		} {
			if lagging.Apply(events) || len(lagging.Newest().Users()) != 1 {
				t.Errorf("%s is applied", name)
			}
		}
		s.put(&lagging, "d", &access.User{Name: "d"})
		if n := len(lagging.Newest().Users()); n != 4 {
			t.Errorf("%d users", n)
		}
	})
}

func TestUserCacheKeepsItsUsersWhileOneIsUnreadable(t *testing.T) {
	s := openUserStore(t)
	var c UserCache
	s.put(&c, "a", &access.User{Name: "a"})
	damage := []metadata.Put{{Key: usersKey, Value: []byte(usersFormat)}, {Key: UsersPrefix + "a", Value: []byte("{")}}
	_, err := s.Commit(t.Context(), metadata.Txn{Puts: damage})
	s.must(err)
	if c.Apply(s.events()) {
		t.Error("the damage is applied")
	}
	for _, read := range []func(context.Context, metadata.Store) (Users, error){c.Load, c.Read} {
		if _, err := read(t.Context(), s); err == nil || c.Newest().User("a") == nil {
			t.Errorf("error %v, users %v", err, c.Newest().Users())
		}
	}
}

func TestUserCacheAppliesChangesAfterStoreRollback(t *testing.T) {
	for name, kept := range map[string][]string{"empty": nil, "older": {"a"}} {
		t.Run(name, func(t *testing.T) {
			var c UserCache
			s := openUserStore(t)
			for _, user := range []string{"a", "b", "c"} {
				s.put(&c, user, &access.User{Name: user})
			}
			restored := openUserStore(t)
			for _, user := range kept {
				restored.put(new(UserCache), user, &access.User{Name: user})
			}
			if _, err := c.Load(t.Context(), restored); err != nil || c.Newest().User("a") == nil {
				t.Fatalf("error %v, users %v", err, c.Newest().Users())
			}
			restored.put(&c, "d", &access.User{Name: "d"})
			for _, user := range kept {
				restored.put(&c, user, nil)
			}
			if users := c.Newest(); len(users.Users()) != 1 || users.User("d") == nil {
				t.Errorf("users %v", users.Users())
			}
		})
	}
}

func TestUserCacheKeepsAChangeThatOvertakesALoad(t *testing.T) {
	s := openUserStore(t)
	var c UserCache
	s.put(&c, "a", &access.User{Name: "a"})
	s.put(&c, "b", &access.User{Name: "b"})
	s.listed = func() { s.put(&c, "b", nil) }
	if _, err := c.Load(t.Context(), s); err != nil || c.Newest().User("b") != nil {
		t.Errorf("error %v, users %v", err, c.Newest().Users())
	}
}
