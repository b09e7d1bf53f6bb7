package switchover

// Link is what a cluster stores about the source of a mirror with the option trunkline. The metadata store has it, so add
// fields, but change none.
type Link struct {
	State
	Peer       string `json:"peer"`                 // the source's cluster id; empty: the next source is accepted
	Generation int64  `json:"generation,omitempty"` // counts the recoveries of the source's metadata
	// IsPartial is set if the mirror selects topics or groups. Such a mirror is always a Standby.
	IsPartial bool `json:"partial,omitempty"`
	Users     bool `json:"users,omitempty"` // the users follow the source
	// WasPrimary is set from a demotion to the next promotion.
	WasPrimary bool `json:"was_primary,omitempty"`
	// Stopped is the evidence that the source has gone back in time.
	Stopped string `json:"stopped,omitempty"`
	// SeenMilli is a time of the source at which it had all copied groups and users.
	SeenMilli int64 `json:"seen,omitempty"`
	// Brokers are the source's advertised addresses, for the time when the configured ones are down.
	Brokers []string `json:"brokers,omitempty"`
}

// Take applies a step to the link.
func (l *Link) Take(step Step) error {
	next, err := l.Apply(step)
	if err != nil {
		return err
	}
	l.State = next
	switch {
	case !next.Role.Follows(): // what the mirror has found out about an earlier source does not count at the next demotion
		l.WasPrimary = false
		l.Stopped = ""
		l.SeenMilli = 0
	case step.Action == Demote:
		l.WasPrimary = true
	}
	return nil
}

// Links are the links of a cluster, by the name of their mirror.
type Links map[string]Link

// With returns the name and the link of a mirror that copies, or would copy, a whole cluster. The name is empty if there is none.
// A renamed entry of a primary leaves its link behind, which takes part in no further switchover.
func (all Links) With(cluster string) (string, Link) {
	if name, l := all.find(func(l Link) bool { return l.Peer == cluster && l.Role != Primary }); name != "" {
		return name, l
	}
	var term int64
	for _, l := range all {
		if l.Peer == cluster {
			term = max(term, l.Term)
		}
	}
	return all.find(func(l Link) bool { return l.Peer == cluster && l.Term == term })
}

// Fence returns the name and the link of a mirror whose role makes the cluster refuse changes.
func (all Links) Fence() (string, Link) {
	return all.find(func(l Link) bool { return l.Role.HasFence() })
}

// Inactive returns the name and the link of a mirror because of which the cluster is not a primary.
func (all Links) Inactive() (string, Link) {
	return all.find(func(l Link) bool { return l.Role != Primary })
}

// find returns the first match by name, so that all brokers agree.
func (all Links) find(matches func(Link) bool) (name string, found Link) {
	for other, l := range all {
		if !l.IsPartial && matches(l) && (name == "" || other < name) {
			name = other
			found = l
		}
	}
	return name, found
}

// Encounter is what a cluster knows when its mirror first reaches the source.
type Encounter struct {
	Source State // of the source towards this cluster; without a role, it has stored none
	// IsSourceUndecided is set if the source has a mirror without a role, which may lead to this cluster.
	IsSourceUndecided          bool
	HasTopics, SourceHasTopics bool
}

// FirstState returns the state with which a cluster begins. It returns false while the roles cannot be distinguished.
// HasTopics must have been read after the other fields. Then two clusters that decide at the same time never both
// become standbys.
func (e Encounter) FirstState() (State, bool) {
	switch {
	case e.Source == State{Primary, 0}:
		return State{Role: Standby}, true
	case e.Source.Role == Primary && !e.HasTopics:
		return State{Standby, e.Source.Term}, true
	case e.Source.Role != "": // a promoted source has copied this cluster before
		return State{Role: Primary}, true
	case e.IsSourceUndecided:
		return State{Role: Standby}, e.SourceHasTopics && !e.HasTopics
	}
	return State{Role: Standby}, e.SourceHasTopics || !e.HasTopics
}
