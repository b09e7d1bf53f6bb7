package broker

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func (f *fixture) putUser(name string, u *access.User) *errcode.Error {
	return f.users.Change(f.Context(), name, func(*access.Set) (*access.User, *errcode.Error) { return u, nil })
}

func addAdmin(f *fixture) {
	f.wantCode(f.putUser("root", &access.User{Name: "root", Admin: true, Certificate: "root"}), "")
}

func TestChangeKeepsAdministratorAndTakesEffectAtOnce(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		name    string
		user    *access.User
		exists  bool
		want    errcode.Code
	}{
		"second user":         {addAdmin, "u", &access.User{Name: "u"}, true, ""},
		"ordinary first user": {unchanged, "u", &access.User{Name: "u"}, false, errcode.BadArgs},
		"deletion":            {func(f *fixture) { addAdmin(f); _ = f.putUser("u", &access.User{Name: "u"}) }, "u", nil, false, ""},
		"last administrator":  {addAdmin, "root", nil, true, errcode.BadArgs},
		"no metadata store":   {func(f *fixture) { addAdmin(f); loseMetadata(f) }, "u", &access.User{Name: "u"}, false, errcode.MetadataUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.wantCode(f.putUser(row.name, row.user), row.want)
			equal(f, "exists", f.users.Current().User(row.name) != nil, row.exists)
		})
	}
}

func TestCurrentAdmitsOnlyLocalUserAfterUsersAreLost(t *testing.T) {
	withFixture(t, func(f *fixture) {
		equal(f, "is locked before the first user", f.users.Current() == access.OnlyLocal, false)
		addAdmin(f)
		withoutUsers := &Users{data: f.data}
		equal(f, "is locked", withoutUsers.Current() == access.OnlyLocal, true)
	})
}

func TestFollowAppliesAndRecordsUsersOfOtherBrokers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ctx, cancel := context.WithCancel(f.Context())
		var following sync.WaitGroup
		defer following.Wait()
		defer cancel()
		var reported atomic.Pointer[access.Set]
		following.Go(func() { f.users.Follow(ctx, func() { reported.Store(f.users.Current()) }) })
		synctest.Wait()
		stored, err := new(catalog.UserCache).Load(ctx, f.store)
		f.must(err)
		_, err = stored.Put(ctx, f.store, "root", &access.User{Name: "root", Admin: true, Certificate: "root"})
		f.must(err)
		synctest.Wait()
		equal(f, "is reported", reported.Load().User("root") != nil, true)
		equal(f, "is recorded on the disk", f.data.HasUsers(), true)
	})
}
