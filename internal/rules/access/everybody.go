package access

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Everybody is the holder of the rules that apply to all users except administrators. It is stored like a user, but is
// none: it has only rules, and Set.User does not find it.
const Everybody = "*"

// CheckHolder refuses a name that cannot have rules.
func CheckHolder(name string) *errcode.Error {
	if name == Everybody {
		return nil
	}
	return CheckName(name)
}

// SharedRules returns the rules of Everybody.
func (s *Set) SharedRules() []Rule {
	if u := s.Holder(Everybody); u != nil {
		return u.Rules
	}
	return nil
}

// Holder is User that also finds Everybody.
func (s *Set) Holder(name string) *User {
	if s != nil && name == Everybody {
		return s.everybody
	}
	return s.User(name)
}

// Holders is Users with Everybody in front, if that is stored.
func (s *Set) Holders() []*User {
	if u := s.Holder(Everybody); u != nil {
		return append([]*User{u}, s.Users()...)
	}
	return s.Users()
}

// CopyHolder is Copy that also accepts Everybody.
func (s *Set) CopyHolder(name string) (*User, *errcode.Error) {
	if name == Everybody {
		return &User{Name: Everybody, Rules: slices.Clone(s.SharedRules())}, nil
	}
	return s.Copy(name)
}

// CheckLifted calls User.CheckLifted for a changed holder, and for those whose rules apply together with its own.
func (s *Set) CheckLifted(changed *User, deleted Rule) *errcode.Error {
	others := []*User{{Name: Everybody, Rules: s.SharedRules()}}
	if changed.Name == Everybody {
		others = s.Users()
	}
	for _, u := range append(others, changed) {
		if err := u.CheckLifted(deleted); err != nil {
			return err
		}
	}
	return nil
}

// decide combines the rules of a user with those of Everybody. A denial in either wins.
func (s *Set) decide(u *User, n need, on Resource) Decision {
	own := u.decide(n, on)
	if s.everybody == nil {
		return own
	}
	shared := s.everybody.decide(n, on)
	if own.Rule == nil || shared.Rule != nil && shared.Rule.Deny {
		return shared
	}
	return own
}
