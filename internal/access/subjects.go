package access

import "slices"

// WithSubjects returns the same users in a set that applies the denial of a subject to the topics that record it.
// recorded returns the subjects of the topics whose names match a pattern.
func (s *Set) WithSubjects(recorded func(pattern string) []string) *Set {
	if s == nil {
		return nil
	}
	next := *s
	next.recorded = recorded
	return &next
}

// HasUsersOf reports whether two sets share all their users and rules.
func (s *Set) HasUsersOf(other *Set) bool {
	if s == nil || other == nil {
		return s == other
	}
	return s.byName == other.byName && s.everybody == other.everybody
}

// DeniedAny returns the users that a rule keeps from consuming some of the subjects.
func (s *Set) DeniedAny(subjects []string) (names []string) {
	if s.IsEmpty() || s.restricted == 0 && !s.everybody.hasDenial() {
		return nil
	}
	lookup := func(string) []string { return subjects }
	for _, u := range s.Users() {
		if s.subjectDenial(u, needOf(Consume, "topic"), "", lookup) != nil {
			names = append(names, u.Name)
		}
	}
	return names
}

func (u *User) hasDenial() bool {
	return u != nil && slices.ContainsFunc(u.Rules, func(r Rule) bool { return r.Deny })
}

// subjectDenial returns a rule that denies a subject of the topics that match a pattern, or nil. Readers get all records of
// a topic, so that rule has to deny the whole topic. Only users with deny rules cause a lookup.
func (s *Set) subjectDenial(u *User, n need, pattern string, recorded func(pattern string) []string) *Rule {
	var denials []*Rule
	for _, rules := range [...][]Rule{u.Rules, s.SharedRules()} {
		for i := range rules {
			if r := &rules[i]; r.Deny && r.On.Kind == "topic" && n.isDecidedBy(r) {
				denials = append(denials, r)
			}
		}
	}
	if len(denials) == 0 || recorded == nil {
		return nil
	}
	subjects := recorded(pattern)
	for _, r := range denials {
		if slices.ContainsFunc(subjects, func(subject string) bool { return r.reaches(Topic(subject)) }) {
			return r
		}
	}
	return nil
}
