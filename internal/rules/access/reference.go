package access

import (
	"cmp"
	"strings"
)

// Stored state names a user by a reference, which no later user of that name has. It is the user's id. The first user
// and those of earlier versions have no id, and their names serve as references. So their state needs no migration.

const (
	idSeparator   = "#"
	removedSuffix = " (removed)" // no name and no id has it
)

// NewID returns the id of a new user.
func NewID(name, random string) string { return name + idSeparator + random }

// Reference returns the reference of the present user with a name.
func (s *Set) Reference(name string) string {
	if u := s.User(name); u != nil {
		return u.Reference()
	}
	return name
}

// Reference returns the user's id, or else its name.
func (u *User) Reference() string { return cmp.Or(u.ID, u.Name) }

// Translate returns the reference in one cluster for a reference of another cluster whose users it copies. A user without
// an id gets the id of its own cluster, so that it differs from a local user of that name. The way back undoes this.
func Translate(reference, fromCluster, toCluster string) string {
	switch {
	case reference == "", reference == Local, reference == Everybody, strings.HasSuffix(reference, removedSuffix):
		return reference
	case !strings.Contains(reference, idSeparator):
		return NewID(reference, fromCluster)
	}
	return strings.TrimSuffix(reference, idSeparator+toCluster)
}

// Resolve returns the name of the user with a reference. For a removed user it returns a name that has no rights.
func (s *Set) Resolve(reference string) string {
	name, _, _ := strings.Cut(reference, idSeparator)
	if s.Reference(name) != reference {
		return name + removedSuffix
	}
	return name
}

// Export returns a reference for a backup. That of a removed user stays void after Adopt.
func (s *Set) Export(reference string) string {
	name := s.Resolve(reference)
	if reference == "" || s.IsEmpty() || s.User(name) != nil {
		return reference
	}
	return strings.TrimSuffix(name, removedSuffix) + removedSuffix
}

// Adopt translates a reference from another cluster. A restore keeps the users that exist, in place of the backup's.
func (s *Set) Adopt(reference string) string {
	name, _, _ := strings.Cut(reference, idSeparator)
	if s.User(name) == nil {
		return reference
	}
	return s.Reference(name)
}
