package access

import (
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
	if u := s.User(name); u != nil && u.ID != "" {
		return u.ID
	}
	return name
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
