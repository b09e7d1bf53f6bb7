package model

import "slices"

// FailOver notes that the topic continues in a copy whose promotion has announced the loss of the records from an offset on.
// The copy was equal to synced at an earlier time, and may lack the deletions, commits and acknowledgements since then.
// FailOver returns the offsets of the lost records that readers had to get.
func (t *Topic) FailOver(synced *Topic, end int64, cause string) (lost []int64) {
	t.applyRules()
	for i, e := range t.entries {
		before := entry{presence: optional}
		if i < len(synced.entries) {
			before = *synced.entries[i]
		}
		isLost := e.hasOffset() && e.Offset >= end && !e.former
		if isLost && e.isRequired() {
			lost = append(lost, e.Offset)
		}
		if isLost && e.isRequired() && before.isRequired() {
			t.report(e, Lost, "is missing in a copy that was synced")
		}
		e.addCauses(cause)
		e.fallBack(&before, i >= len(synced.entries), isLost)
		e.floor = min(e.floor, end)
	}
	for i := len(synced.removals); i < len(t.removals); i++ {
		r := &t.removals[i]
		r.To = min(r.To, end) // later offsets are used again
		if r.Outcome == Acked {
			r.Outcome = Unknown
		}
	}
	positions := slices.Concat(synced.Position.possible, t.Position.history[len(synced.Position.history):], t.Position.possible)
	t.Position = Register[int64]{}
	for _, position := range positions {
		t.Position.possible = append(t.Position.possible, min(position, end))
	}
	return lost
}

// fallBack undoes what the copy may not have got.
func (e *entry) fallBack(before *entry, isNew, isLost bool) {
	work := e.job
	if e.shared != before.shared {
		e.shared = maybeDone
	}
	switch {
	case isLost && e.imported:
		e.importAgain()
		e.restored = true
		e.refetched = true
	case e.imported && isNew && !e.hasOffset(): // the former primary may have stored it after the last read
		e.refetched = true
	case e.Scheduled && isNew && (isLost || !e.hasOffset()): // the copy may have its schedule, and may lack its cancellation
		e.Outcome = Unknown
		e.Offset = NoOffset
		e.reported = e.reported || isLost // sources, exports and workers may get it twice
	case isLost:
		e.Transaction = nil
		e.Offset = NoOffset
		e.former = true
		e.presence = removed
		e.reported = true
	case e.presence == removed && before.presence != removed && !e.former:
		e.presence = optional
	}
	if work != before.job {
		e.job = job{state: unchecked, hasLetter: work.hasLetter}
	}
}
