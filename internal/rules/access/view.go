package access

// View decides what the lists and totals of one user include. Equal views include the same, so a view can be the key of a
// cache. The zero value includes everything.
type View struct {
	set  *Set
	user string
}

// View returns the view of a user. All administrators have the zero View.
func (s *Set) View(user string) View {
	if s.IsAdmin(user) {
		return View{}
	}
	return View{s, user}
}

// User returns the name of the view's user, or "" for the zero View.
func (v View) User() string { return v.user }

// ShowsAll reports whether v is the view of an administrator.
func (v View) ShowsAll() bool { return v.set == nil }

// ShowsStream reports whether the user may describe a topic with its settings.
func (v View) ShowsStream(topic string) bool {
	return v.allows(Describe, Topic(topic)) && v.allows(KafkaDescribeConfigs, Topic(topic))
}

// ShowsGroup reports whether the user may describe a group.
func (v View) ShowsGroup(name string) bool { return v.allows(Describe, Group(name)) }

func (v View) allows(action Action, on Resource) bool {
	return v.ShowsAll() || v.set.Decide(v.user, action, on).Allowed
}
