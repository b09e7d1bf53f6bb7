package model

// DeliverShared checks a record that a member of the share group got. That group is independent of the topic's workers.
func (t *Topic) DeliverShared(r Record) {
	e := t.identify(r)
	if e == nil {
		return
	}
	if e.shared == done {
		t.report(e, Redelivered, "was accepted in the share group")
	}
	t.locate(e, r.Offset)
	t.applyRules()
}

// AcceptShared notes that a member of the share group has accepted a record.
func (t *Topic) AcceptShared(id int, outcome Outcome) {
	e := t.find(id)
	if e == nil {
		return
	}
	e.shared = maybeDone
	if outcome == Acked {
		e.shared = done
	}
}

// DueShared returns the ids of the records that the share group must still get.
func (t *Topic) DueShared() []int {
	var ids []int
	for _, e := range t.entries {
		if e.shared == open && e.isRequired() {
			ids = append(ids, e.ID)
		}
	}
	return ids
}
