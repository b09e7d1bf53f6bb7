// Package access has the users of a cluster: their credentials, quotas and rules. It has no clock and no I/O.
package access

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Local is the administrator at a broker's local socket. No other user can have this name.
const Local = "$local"

var local = &User{Name: Local, Admin: true}

// OnlyLocal is a set that admits only Local.
var OnlyLocal = NewSet(local)

// ErrNoLogin refuses a request of a client that has not logged in.
var ErrNoLogin = errcode.New(errcode.NotAuthenticated, "this server requires authentication", "send AUTH <user> <password> first, or credentials in CONNECT")

// Set is an immutable snapshot of all users. nil is a set without users.
type Set struct {
	byName       *tree
	byCredential *tree // by Credential.key
	withPassword *tree // by name
	everybody    *User // has the rules of Everybody, and is in no tree; may be nil
	admins       int   // those that can log in
	restricted   int   // users with deny rules of their own

	topics Topics // see WithSubjects; may be nil
}

// NewSet returns a set. The users must not be changed afterwards.
func NewSet(users ...*User) *Set {
	s := new(Set)
	for _, u := range users {
		s = s.With(u.Name, u)
	}
	return s
}

// With returns a set in which u is the user of a name; nil removes it. u must not be changed afterwards. The sets share
// the other users, so the cost hardly depends on their number.
func (s *Set) With(name string, u *User) *Set {
	var next Set
	if s != nil {
		next = *s
	}
	if name == Everybody {
		next.everybody = u
		return &next
	}
	if old := next.byName.get(name); old != nil {
		next.unindex(old)
	}
	if u != nil {
		next.index(u)
	}
	next.byName = next.byName.with(name, u)
	return &next
}

func (s *Set) index(u *User) {
	for _, c := range u.Credentials() {
		s.byCredential = s.byCredential.with(c.key(), u)
	}
	if u.Password != nil {
		s.withPassword = s.withPassword.with(u.Name, u)
	}
	if u.CanAdminister() {
		s.admins++
	}
	if u.hasDenial() {
		s.restricted++
	}
}

func (s *Set) unindex(u *User) {
	for _, c := range u.Credentials() {
		s.byCredential = s.byCredential.with(c.key(), nil)
	}
	if u.Password != nil {
		s.withPassword = s.withPassword.with(u.Name, nil)
	}
	if u.CanAdminister() {
		s.admins--
	}
	if u.hasDenial() {
		s.restricted--
	}
}

// Change says whose logins and rights may differ between two sets.
type Change struct {
	Everybody bool
	Users     []string // unless Everybody: the names of the added, replaced and removed users
	OnlyAdds  bool     // no user has lost a right
}

// Since compares a set with an earlier one. If With has led from that to s, it visits only the changed users.
func (s *Set) Since(earlier *Set) Change {
	if s.IsEmpty() || earlier.IsEmpty() || !slices.Equal(s.SharedRules(), earlier.SharedRules()) {
		return Change{Everybody: true}
	}
	names := appendDifferences(nil, earlier.byName, s.byName)
	mayLose := func(name string) bool { return !s.User(name).extends(earlier.User(name)) }
	return Change{Users: names, OnlyAdds: !slices.ContainsFunc(names, mayLose)}
}

// IsEmpty reports whether there are no users, so that everybody may do everything.
func (s *Set) IsEmpty() bool { return s == nil || s.byName == nil }

// User returns a user, or nil.
func (s *Set) User(name string) *User {
	switch {
	case name == Local:
		return local
	case s == nil:
		return nil
	}
	return s.byName.get(name)
}

// Users returns all users, ordered by name.
func (s *Set) Users() []*User {
	if s == nil {
		return nil
	}
	return s.byName.appendUsers(nil)
}

// IsAdmin reports whether a user may do everything.
func (s *Set) IsAdmin(name string) bool {
	u := s.User(name)
	return s.IsEmpty() || u != nil && u.Admin
}
