package model

import (
	"fmt"
	"slices"
)

// identify returns the entry of a record that was read, and checks its content. It returns nil for a foreign record.
func (t *Topic) identify(r Record) *entry {
	e := t.find(r.ID)
	if e == nil {
		detail := fmt.Sprintf("record %d at offset %d was not sent to this topic", r.ID, r.Offset)
		t.violations = append(t.violations, Violation{Symptom: Unexpected, Detail: detail})
		return nil
	}
	t.followTransactions()
	if e.Transaction != nil && e.Outcome == Unknown {
		e.Transaction.Decide(Acked)
	}
	switch difference := e.difference(r); {
	case e.Transaction != nil && e.Outcome == Refused:
		t.report(e, Uncommitted, "was read")
	case e.Outcome == Forbidden:
		t.report(e, Unauthorised, "was stored")
	case e.Outcome == Refused:
		t.report(e, Unexpected, "was refused")
	case difference != "":
		t.report(e, Changed, difference)
	}
	return e
}

// locate checks that a record may be in the log, at the offset at which it was read.
func (t *Topic) locate(e *entry, offset int64) {
	e.awaited = nil
	switch {
	case e.hasOffset() && e.Offset != offset:
		t.report(e, Duplicated, fmt.Sprintf("is at offset %d%s", offset, e.removalNote()))
	case e.presence == removed:
		t.report(e, Returned, "was read")
	case !e.hasOffset():
		t.place(e, offset)
	}
}

// Read checks the records that a reader got from the start of the log to its end.
func (t *Topic) Read(records []Record) {
	seen := map[*entry]bool{}
	for i, r := range records {
		e := t.identify(r)
		if e == nil {
			continue
		}
		t.locate(e, r.Offset)
		if seen[e] {
			t.report(e, Duplicated, "was read twice")
		}
		if i > 0 && r.Offset <= records[i-1].Offset {
			t.report(e, Reordered, fmt.Sprintf("was read after offset %d", records[i-1].Offset))
		}
		seen[e] = true
	}
	t.applyRules()
	for _, e := range t.entries {
		if e.isRequired() && !seen[e] {
			t.reportLoss(e, len(records) == 0 || max(e.Offset, e.floor) < records[0].Offset)
		}
	}
}

func (t *Topic) reportLoss(e *entry, isOldest bool) {
	switch {
	case e.attacked:
		t.report(e, Unauthorised, "was removed")
	case isOldest:
		t.report(e, LostOldest, "is missing")
	default:
		t.report(e, Lost, "is missing")
	}
}

// ReadNewest checks the answer to a request for the value of a key, which has one record or none.
func (t *Topic) ReadNewest(key string, answer []Record) {
	newest := int64(NoOffset)
	for _, r := range answer {
		newest = r.Offset
		if e := t.identify(r); e != nil {
			t.locate(e, r.Offset)
		}
	}
	t.ReadNewestOffset(key, newest)
}

// ReadNewestOffset works like ReadNewest for a reader that returns only an offset, or NoOffset.
func (t *Topic) ReadNewestOffset(key string, newest int64) {
	t.applyRules()
	for _, e := range t.entries {
		if e.isRequired() && !e.attacked && e.Key == key && e.Offset > newest {
			t.report(e, Different, fmt.Sprintf("has the key %s, but a get returns offset %d", key, newest))
		}
	}
}

// ReadPosition checks the position of the group. The server may move it up to the start of the log.
func (t *Topic) ReadPosition(position int64) {
	skipsRecord := slices.ContainsFunc(t.entries, func(e *entry) bool {
		return e.isRequired() && e.hasOffset() && e.Offset < position
	})
	if !skipsRecord && position >= slices.Min(t.Position.possible) {
		return
	}
	t.violations = append(t.violations, t.Position.read("the position", position)...)
}

// ReadCopiedPosition checks the position of the group in a standby, which says nothing about requests in flight.
func (t *Topic) ReadCopiedPosition(position int64) {
	known := t.Position.clone()
	t.ReadPosition(position)
	t.Position = known
}

// ReadRetention checks the setting.
func (t *Topic) ReadRetention(value string) {
	if t.retentionFree {
		return
	}
	for _, v := range t.Retention.read("the retention", value) {
		if t.retentionAttacked {
			v.Symptom = Unauthorised
		}
		t.violations = append(t.violations, v)
	}
}

// ExposeRetention notes a request after which the server may raise the setting at any time, if the user may do that.
// The request refers to the name of the topic, so it outlasts Delete.
func (t *Topic) ExposeRetention(permitted bool) {
	t.retentionFree = t.retentionFree || permitted
	t.retentionAttacked = t.retentionAttacked || !permitted
}

// ReadExport checks what a bridge has copied to another server since the topic was created. It returns the ids of the
// records that must still arrive there.
func (t *Topic) ReadExport(records []Record, causes ...string) (missing []int) {
	seen := map[*entry]bool{}
	newest := map[string]int64{} // offsets by key
	for _, r := range records {
		e := t.identify(r)
		if e == nil || e.refetched {
			continue
		}
		if seen[e] {
			t.report(e, Duplicated, "was exported twice")
		}
		if e.hasOffset() && e.Offset < newest[e.Key] {
			t.report(e, Reordered, fmt.Sprintf("was exported after offset %d", newest[e.Key]))
		}
		seen[e] = true
		e.addCauses(causes...)
		newest[e.Key] = max(newest[e.Key], e.Offset)
	}
	for _, e := range t.entries {
		if e.isRequired() && !seen[e] && !e.imported && !e.restored {
			missing = append(missing, e.ID)
		}
	}
	return missing
}

// ReportOverdue reports records that have not reached a worker or another server in time.
func (t *Topic) ReportOverdue(ids []int) {
	for _, id := range ids {
		e := t.find(id)
		t.report(e, Undelivered, "has not arrived"+e.removalNote())
	}
}
