package model

// Cancel notes a request to cancel the schedule of a record. Without a confirmation, the record may be stored or not.
func (t *Topic) Cancel(id int, confirmed bool) {
	switch e := t.find(id); {
	case e == nil || e.former:
	case confirmed && e.hasOffset():
		t.report(e, Unexpected, "was cancelled after it was read")
	case confirmed:
		e.Outcome = Refused
	case e.Outcome == Queued:
		e.Outcome = Unknown
	}
}

// doubtSchedules notes that a removal may include waiting schedules.
func (t *Topic) doubtSchedules(r Removal) {
	for _, e := range t.entries {
		if e.Scheduled && e.floor < r.To && r.Outcome != Forbidden {
			t.Cancel(e.ID, false)
		}
	}
}
