// Package access has the users of a cluster: their credentials, quotas and rules. It has no clock and no I/O.
package access

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Local is the administrator at a broker's local socket. No other user can have this name.
const Local = "$local"

var local = &User{Name: Local, Admin: true}

// OnlyLocal is a set that admits only Local.
var OnlyLocal = NewSet(local)

// ErrNoLogin refuses a request of a client that has not logged in.
var ErrNoLogin = errcode.New(errcode.NotAuthenticated, "this server needs a login", "send AUTH <user> <password> first, or credentials in CONNECT")

// Set is an immutable snapshot of all users. nil is a set without users.
type Set struct {
	byName map[string]*User
	byKey  map[Credential]*User // by token, nkey and certificate
}

// NewSet returns a set. The users must not be changed afterwards.
func NewSet(users ...*User) *Set {
	s := &Set{byName: make(map[string]*User), byKey: make(map[Credential]*User)}
	for _, u := range users {
		s.byName[u.Name] = u
		for _, c := range u.Credentials() {
			s.byKey[c] = u
		}
	}
	return s
}

// IsEmpty reports whether there are no users, so that everybody may do everything.
func (s *Set) IsEmpty() bool { return s == nil || len(s.byName) == 0 }

// User returns a user, or nil.
func (s *Set) User(name string) *User {
	switch {
	case name == Local:
		return local
	case s == nil:
		return nil
	}
	return s.byName[name]
}

// Users returns all users, ordered by name.
func (s *Set) Users() []*User {
	if s == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(s.byName), func(a, b *User) int { return cmp.Compare(a.Name, b.Name) })
}

// IsAdmin reports whether a user may do everything.
func (s *Set) IsAdmin(name string) bool {
	u := s.User(name)
	return s.IsEmpty() || u != nil && u.Admin
}
