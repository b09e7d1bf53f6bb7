package access

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Topics has the subjects of the topics whose names match a pattern.
type Topics interface {
	// RecordedSubjects returns patterns for all subjects that their records may have.
	RecordedSubjects(pattern string) []string
	// DeclaredSubjects returns the patterns that the user with a reference has made them record.
	DeclaredSubjects(reference, pattern string) []string
}

// WithSubjects returns the same users in a set that applies the permissions for subjects to the topics that have them.
func (s *Set) WithSubjects(topics Topics) *Set {
	if s == nil {
		return nil
	}
	next := *s
	next.topics = topics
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
	lookup := func() []string { return subjects }
	for _, u := range s.Users() {
		if s.subjectDenial(u, needOf(Consume, "topic"), lookup) != nil {
			names = append(names, u.Name)
		}
	}
	return names
}

func (u *User) hasDenial() bool {
	return u != nil && slices.ContainsFunc(u.Rules, func(r Rule) bool { return r.Deny })
}

// subjectsRefusal returns why a user may not read the topics that match a pattern, although the rules allow their names.
// Readers get all records of a topic, so a subject that the user may not get closes the whole topic.
func (s *Set) subjectsRefusal(u *User, n need, pattern string) (d Decision, isRefused bool) {
	if s.topics == nil {
		return d, false
	}
	d.Rule = s.subjectDenial(u, n, func() []string { return s.topics.RecordedSubjects(pattern) })
	if d.Rule != nil {
		return d, true
	}
	rulesOnly := *s
	rulesOnly.topics = nil
	for _, subject := range s.topics.DeclaredSubjects(u.Reference(), pattern) {
		if !rulesOnly.Decide(u.Name, Consume, Topic(subject)).Allowed {
			d.Reason = fmt.Sprintf("the user made that topic record %.128s, and may no longer consume it; "+
				"an administrator allows it with: trunkline acl add %s consume %s", subject, errcode.Quote(u.Name), errcode.Quote("topic:"+subject))
			return d, true
		}
	}
	return d, false
}

// subjectDenial returns a rule that denies one of the recorded subjects, or nil. Only users with deny rules cause a lookup.
func (s *Set) subjectDenial(u *User, n need, recorded func() []string) *Rule {
	var denials []*Rule
	for _, rules := range [...][]Rule{u.Rules, s.SharedRules()} {
		for i := range rules {
			if r := &rules[i]; r.Deny && r.On.Kind == "topic" && n.isDecidedBy(r) {
				denials = append(denials, r)
			}
		}
	}
	if len(denials) == 0 {
		return nil
	}
	subjects := recorded()
	for _, r := range denials {
		if slices.ContainsFunc(subjects, func(subject string) bool { return r.reaches(Topic(subject)) }) {
			return r
		}
	}
	return nil
}
