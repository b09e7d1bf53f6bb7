package model

import "slices"

// job is a record as the topic's workers see it. They acknowledge each record, or give it up.
type job struct {
	state     jobState
	hasLetter bool // it may have a dead letter, from which it can be delivered after its removal
}

type jobState int

const (
	open      jobState = iota // it must be delivered while it is in the log
	maybeDone                 // its acknowledgement has an unknown outcome
	done                      // it must not be delivered
	givenUp                   // it must not be delivered before a redrive
	redriven                  // it must be delivered
	unchecked                 // any redrive may deliver it
)

// Deliver checks a record that a worker got.
func (t *Topic) Deliver(r Record) {
	e := t.identify(r)
	if e == nil {
		return
	}
	switch e.job.state {
	case done:
		t.report(e, Redelivered, "was processed")
	case givenUp:
		t.report(e, Redelivered, "was given up")
	}
	if !e.job.hasLetter {
		t.locate(e, r.Offset)
		t.applyRules()
	}
}

// Acknowledge notes that a worker has processed a record.
func (t *Topic) Acknowledge(id int, outcome Outcome) {
	e := t.finish(id)
	switch {
	case e == nil || e.job.state == unchecked:
	case outcome == Acked:
		e.job.state = done
	default:
		e.job.state = maybeDone
	}
}

// GiveUp notes that a worker has made a record a dead letter.
func (t *Topic) GiveUp(id int, outcome Outcome) {
	e := t.finish(id)
	if e == nil {
		return
	}
	if outcome == Acked && e.job.state == open {
		e.job = job{state: givenUp, hasLetter: true}
	} else {
		e.job = job{state: unchecked, hasLetter: true}
	}
}

// FinishLate notes that a worker has processed or given up a record which other workers may have got meanwhile. If one of
// them has made it a dead letter, the request may have no effect.
func (t *Topic) FinishLate(id int, givesUp bool, outcome Outcome) {
	switch e := t.find(id); {
	case e == nil || outcome == Forbidden:
	case e.job.hasLetter:
		e.job.state = unchecked
	case givesUp:
		t.GiveUp(id, outcome)
	case e.job.state != done:
		t.Acknowledge(id, outcome)
	}
}

// Unfinished returns the bounds for the number of records in the log that no worker has finished.
func (t *Topic) Unfinished() (least, most int) {
	t.applyRules()
	for _, e := range t.entries {
		if e.job.state == open && e.isRequired() {
			least++
		}
		isFinished := e.job.state == done || e.job.state == givenUp
		if !isFinished && (e.job.hasLetter || e.mayBeStored() && e.presence != removed) {
			most++
		}
	}
	return least, most
}

func (t *Topic) finish(id int) *entry {
	e := t.find(id)
	if e != nil && t.limits.WorkQueue {
		e.presence = max(e.presence, optional)
	}
	return e
}

// Redrive notes a redrive. letters has the ids of the dead letters that were stored before it.
func (t *Topic) Redrive(letters []int, outcome Outcome, cause string) {
	for _, e := range t.entries {
		if e.job.state != givenUp || outcome == Forbidden || outcome == Refused {
			continue
		}
		e.addCauses(cause)
		e.job.state = unchecked
		if outcome == Acked && slices.Contains(letters, e.ID) {
			e.job.state = redriven
		}
	}
}

// DeleteWorkers notes that the workers have lost their positions. Redriven records wait for the next redrive. If the group
// is deleted too, a new one of its name may or may not get its dead letters.
func (t *Topic) DeleteWorkers(withGroup bool) {
	for _, e := range t.entries {
		if e.job.state == redriven && !withGroup {
			e.job.state = givenUp
		}
		if e.job.hasLetter && (withGroup || e.job.state != givenUp) {
			e.job.state = unchecked
		}
	}
}

// MissingLetters returns the ids of the records that were given up, and must still become dead letters.
func (t *Topic) MissingLetters(letters []int) []int {
	var ids []int
	for _, e := range t.entries {
		onlyFinished := t.limits.WorkQueue && !e.deletable && !e.former && !e.reported
		if e.job.state == givenUp && (e.isRequired() || onlyFinished) && !slices.Contains(letters, e.ID) {
			ids = append(ids, e.ID)
		}
	}
	return ids
}

// Due returns the ids of the records that workers must still get.
func (t *Topic) Due() []int {
	var ids []int
	for _, e := range t.entries {
		if e.job.state == open && e.isRequired() || e.job.state == redriven && !e.reported {
			ids = append(ids, e.ID)
		}
	}
	return ids
}
