package model

// Limits are the rules by which a topic removes records without a request. The zero value keeps all.
type Limits struct {
	Compacted  bool // a record may go when a later one has its key
	Bytes      int  // a record may go when the later ones have this size
	Messages   int  // a record goes when there are so many later ones
	PerSubject int  // the same among the records of one subject
	WorkQueue  bool // a record may go when a worker has finished it
}

// overheadBytesMax bounds the size of a record in the log, apart from its value.
const overheadBytesMax = 400

// Removal is a request that removes the records with the offsets [From, To).
type Removal struct {
	From, To int64
	Subject  string // empty: all
	Outcome  Outcome
	Cause    string
}

// Remove notes a trim, a purge or the deletion of a message.
func (t *Topic) Remove(r Removal) {
	t.doubtSchedules(r)
	t.removals = append(t.removals, r)
	t.applyRules()
}

// AllowLoss lets all records so far vanish, as those in the memory of a broker that ends. The positions of imports
// vanish with them, so a bridge may store its records again.
func (t *Topic) AllowLoss() {
	for _, e := range t.entries {
		e.presence = max(e.presence, optional)
		e.reported = e.reported || e.imported
	}
}

func (t *Topic) applyRules() {
	t.followTransactions()
	for _, e := range t.entries {
		for _, r := range t.removals {
			e.applyRemoval(r)
		}
	}
	for _, e := range t.entries {
		if e.mayBeStored() && e.presence != removed {
			t.applyLimits(e)
		}
	}
}

func (e *entry) applyRemoval(r Removal) {
	inRange := r.From <= e.Offset && e.Offset < r.To
	mayBeInRange := !e.hasOffset() && e.floor < r.To
	hasSubject := r.Subject == "" || r.Subject == e.Subject
	if e.presence == removed || r.Outcome == Refused || !hasSubject || !inRange && !mayBeInRange {
		return
	}
	if r.Outcome == Forbidden {
		e.addCauses(r.Cause + " without the permission")
		return
	}
	e.addCauses(r.Cause)
	e.deletable = true
	e.presence = optional
	if inRange && r.Outcome == Acked {
		e.presence = removed
	}
}

// successors sums up some of the records after one record.
type successors struct {
	messages, ofSubject, bytes int
	hasKey, hasRollup          bool
}

func (s *successors) add(e, later *entry) {
	s.messages++
	s.bytes += len(later.Value) + overheadBytesMax
	if later.Subject == e.Subject {
		s.ofSubject++
	}
	if later.mayReplace(e) {
		s.hasKey = s.hasKey || later.Key == e.Key
		s.hasRollup = s.hasRollup || later.Rollup
	}
}

// mayReplace reports whether the writer of e has the permission to remove an earlier record.
func (e *entry) mayReplace(earlier *entry) bool {
	ownsKey := earlier.Key == e.Subject && !e.Rollup
	return !e.Contained || e.Subject == earlier.Subject || ownsKey
}

func (e *entry) mayFollow(other *entry) bool {
	switch {
	case e == other || !e.mayBeStored():
		return false
	case !e.hasOffset():
		return other.index < e.overtakes
	case !other.hasOffset():
		return e.Offset > other.floor
	}
	return e.Offset > other.Offset
}

func (l Limits) requireRemoval(s successors) bool {
	return s.hasRollup || reaches(s.messages, l.Messages) || reaches(s.ofSubject, l.PerSubject)
}

func (l Limits) allowRemoval(s successors) bool {
	return l.requireRemoval(s) || l.Compacted && s.hasKey || reaches(s.bytes, l.Bytes)
}

func reaches(n, limit int) bool { return limit > 0 && n >= limit }

func (t *Topic) applyLimits(e *entry) {
	var possible, certain successors
	for _, later := range t.entries {
		if !later.mayFollow(e) {
			if later.Transaction != nil && later.Outcome == Refused && !later.former && e.index < later.overtakes {
				possible.bytes += len(later.Value) + overheadBytesMax // aborted records take space too
			}
			continue
		}
		possible.add(e, later)
		if e.hasOffset() && later.hasOffset() && !later.deletable && !later.reported {
			certain.add(e, later)
		}
		replaces := later.Rollup || t.limits.Compacted && later.Key == e.Key
		if replaces && !later.mayReplace(e) {
			e.attacked = true
			e.addCauses(later.Causes...)
		}
	}
	switch {
	case t.limits.requireRemoval(certain):
		e.presence = removed
		e.addCauses("limit")
	case t.limits.allowRemoval(possible):
		e.presence = optional
	}
}
