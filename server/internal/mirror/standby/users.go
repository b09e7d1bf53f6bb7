package standby

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// copyOf returns a user of the source as this cluster stores it.
func (s *standby) copyOf(u *access.User) *access.User {
	copied := *u
	copied.Mirror = s.config.Name
	copied.ID = s.translate(u.Reference())
	if copied.ID == copied.Name { // it has come from this cluster
		copied.ID = ""
	}
	return &copied
}

// vanishedUsers returns the local users that the source does not have, and may have had.
func (s *standby) vanishedUsers() (all []*vanished) {
	if !s.config.CopiesUsers() {
		return nil
	}
	for _, u := range s.own.users.Users() {
		reference := access.Translate(u.Reference(), s.own.Cluster.ID, s.source.Cluster.ID)
		found := s.source.users.User(u.Name)
		if (found == nil || found.Reference() != reference) && s.mayBeCopy(u.Mirror, u.Reference()) {
			all = append(all, &vanished{kind: backup.DeletedUser, name: u.Name, id: reference, localID: u.Reference(), isCopied: u.Mirror == s.config.Name})
		}
	}
	return all
}

// followUsers copies the rules for all users first, because they may limit each user. Administrators come next, so that the
// deletion of another one leaves one behind.
func (s *standby) followUsers(ctx context.Context, vanishedUsers []*vanished) {
	if !s.config.CopiesUsers() || s.source.users.IsEmpty() {
		return
	}
	if !s.followSharedRules(ctx) {
		return
	}
	deleted := make(map[string]string) // references by name
	for _, v := range vanishedUsers {
		if v.isDeleted {
			deleted[v.name] = v.localID
		}
	}
	isAdmin := func(u *access.User) bool { return u.Admin }
	users := s.source.users.Users()
	admins := slices.DeleteFunc(slices.Clone(users), func(u *access.User) bool { return !u.Admin })
	for _, u := range admins {
		s.followUser(ctx, u, deleted)
	}
	for name, reference := range deleted {
		if s.source.users.User(name) == nil {
			s.changeUser(ctx, mirroring.UserChange{Name: name, Replaces: reference})
		}
	}
	for _, u := range slices.DeleteFunc(slices.Clone(users), isAdmin) {
		s.followUser(ctx, u, deleted)
	}
}

// followSharedRules reports whether this cluster has the source's rules for all users.
func (s *standby) followSharedRules(ctx context.Context) bool {
	rules := s.source.users.SharedRules()
	if slices.Equal(rules, s.own.users.SharedRules()) {
		return true
	}
	change := mirroring.UserChange{Name: access.Everybody, User: &access.User{Name: access.Everybody, Rules: rules}}
	if present := s.own.users.Holder(access.Everybody); present != nil {
		change.Replaces = present.Reference()
	}
	return s.changeUser(ctx, change)
}

func (s *standby) followUser(ctx context.Context, u *access.User, deleted map[string]string) {
	change := mirroring.UserChange{Name: u.Name, User: s.copyOf(u)}
	present := s.own.users.User(u.Name)
	switch {
	case present == nil:
	case reflect.DeepEqual(present, change.User):
		return
	case present.Reference() == change.User.Reference() || present.Reference() == deleted[u.Name]:
		change.Replaces = present.Reference()
	default:
		s.state.namesakes = append(s.state.namesakes, u.Name)
		s.state.warnings = append(s.state.warnings, sameNameWarning(u.Name))
		return
	}
	if !s.changeUser(ctx, change) && present != nil {
		s.followWithoutNewLogins(ctx, present, change)
	}
}

// followWithoutNewLogins repeats a refused change without the identities, nkey and certificate that it adds, because another
// user may have them. So the copy keeps no revoked rule or password, and two users can exchange their identities.
func (s *standby) followWithoutNewLogins(ctx context.Context, present *access.User, refused mirroring.UserChange) {
	u := *refused.User
	u.Identities = nil
	for _, id := range refused.User.Identities {
		if slices.Contains(present.Identities, id) {
			u.Identities = append(u.Identities, id)
		}
	}
	if u.NKey != present.NKey {
		u.NKey = ""
	}
	if u.Certificate != present.Certificate {
		u.Certificate = ""
	}
	if !reflect.DeepEqual(&u, refused.User) && !reflect.DeepEqual(&u, present) {
		refused.User = &u
		s.changeUser(ctx, refused)
	}
}

func sameNameWarning(user string) string {
	return fmt.Sprintf("user %s is not copied, because a local user has that name; "+
		"the schedules, sources, bridges and deliveries that the other user owns would stop after a promotion", user)
}

// changeUser reports whether the change is stored.
func (s *standby) changeUser(ctx context.Context, change mirroring.UserChange) bool {
	change.Mirror = s.config.Name
	err := s.target.Step(ctx, mirroring.StepUser, change, nil)
	switch {
	case err == nil:
		return true
	case isRefusal(err) && change.User == nil:
		s.state.warnings = append(s.state.warnings, fmt.Sprintf("user %s is kept, although the source has deleted it: %v", change.Name, err))
	case isRefusal(err):
		text := fmt.Sprintf("user %s is not copied: %v", change.Name, err)
		s.state.obstacles = append(s.state.obstacles, text)
		s.state.warnings = append(s.state.warnings, text)
	default:
		s.state.fail(fmt.Errorf("user %s: %w", change.Name, err))
	}
	return false
}
