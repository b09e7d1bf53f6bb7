package model

import (
	"slices"
	"testing"
)

// at returns the record with an id, as it is read at an offset. All records have one key.
func at(id int, offset int64) Record {
	return Record{ID: id, Offset: offset, Key: "k", Subject: "k", Value: []byte{}}
}

// write adds a record whose offset is its id.
func write(t *Topic, id int, outcome Outcome) {
	t.Write(Write{Record: at(id, int64(id)), Outcome: outcome})
}

// read reads records whose offsets are their ids.
func read(t *Topic, ids ...int) {
	var records []Record
	for _, id := range ids {
		records = append(records, at(id, int64(id)))
	}
	t.Read(records)
}

// history begins with a topic that has the acknowledged records 0 and 1.
type history struct {
	name   string
	limits Limits
	want   Symptom // empty: no violation
	run    func(*Topic)
}

func check(t *testing.T, histories []history) {
	for _, h := range histories {
		t.Run(h.name, func(t *testing.T) {
			topic := New(h.limits)
			write(topic, 0, Acked)
			write(topic, 1, Acked)
			h.run(topic)
			found := topic.Violations()
			hasOther := slices.ContainsFunc(found, func(v Violation) bool { return v.Symptom != h.want })
			if hasOther || h.want != "" && len(found) == 0 {
				t.Errorf("got %v, want %q", found, h.want)
			}
		})
	}
}

func TestReadChecksRecords(t *testing.T) {
	check(t, []history{
		{name: "all there", run: func(t *Topic) { read(t, 0, 1) }},
		{name: "newest missing", want: Lost, run: func(t *Topic) { read(t, 0) }},
		{name: "oldest missing", want: LostOldest, run: func(t *Topic) { read(t, 1) }},
		{name: "swapped", want: Reordered, run: func(t *Topic) { read(t, 1, 0) }},
		{name: "never sent", want: Unexpected, run: func(t *Topic) { read(t, 0, 1, 2) }},
		{name: "twice", want: Duplicated, run: func(t *Topic) { t.Read([]Record{at(0, 0), at(1, 1), at(1, 2)}) }},
		{name: "offset used again", want: Reordered, run: func(t *Topic) { t.Write(Write{Record: at(2, 1), Outcome: Acked}) }},
		{name: "null for empty", want: Changed, run: func(t *Topic) { t.Read([]Record{{Key: "k"}, at(1, 1)}) }},
		{name: "old value of a key", want: Different, run: func(t *Topic) { t.ReadNewest("k", []Record{at(0, 0)}) }},
		{name: "refused", want: Unexpected, run: func(t *Topic) {
			write(t, 2, Refused)
			read(t, 0, 1, 2)
		}},
		{name: "forbidden", want: Unauthorised, run: func(t *Topic) {
			write(t, 2, Forbidden)
			read(t, 0, 1, 2)
		}},
		{name: "unknown arrives late", run: func(t *Topic) {
			write(t, 3, Unknown)
			write(t, 2, Acked)
			read(t, 0, 1, 2)
			read(t, 0, 1, 2, 3)
		}},
		{name: "unknown vanishes after a read", want: Lost, run: func(t *Topic) {
			write(t, 2, Unknown)
			read(t, 0, 1, 2)
			read(t, 0, 1)
		}},
		{name: "import missing", want: Lost, run: func(t *Topic) {
			write(t, 2, Queued)
			t.Settle()
			read(t, 0, 1)
		}},
		{name: "imports swapped", want: Reordered, run: func(t *Topic) {
			write(t, 3, Queued)
			write(t, 2, Queued)
			read(t, 0, 1, 2, 3)
		}},
		{name: "export incomplete", want: Undelivered, run: func(t *Topic) { t.ReportOverdue(t.ReadExport([]Record{at(0, 0)})) }},
		{name: "exported twice", want: Duplicated, run: func(t *Topic) { t.ReadExport([]Record{at(0, 0), at(0, 1)}) }},
	})
}

func TestReadChecksRemovals(t *testing.T) {
	trimAndRead := func(outcome Outcome, ids ...int) func(*Topic) {
		return func(t *Topic) {
			t.Remove(Removal{To: 1, Outcome: outcome})
			read(t, ids...)
		}
	}
	check(t, []history{
		{name: "trimmed", run: trimAndRead(Acked, 1)},
		{name: "trim undone", want: Returned, run: trimAndRead(Acked, 0, 1)},
		{name: "trimmed too much", want: LostOldest, run: trimAndRead(Acked)},
		{name: "unknown trim done", run: trimAndRead(Unknown, 1)},
		{name: "unknown trim not done", run: trimAndRead(Unknown, 0, 1)},
		{name: "forbidden trim done", want: LostOldest, run: trimAndRead(Forbidden, 1)},
		{name: "compacted", limits: Limits{Compacted: true}, run: func(t *Topic) { read(t, 1) }},
		{name: "newest compacted", limits: Limits{Compacted: true}, want: Lost, run: func(t *Topic) { read(t, 0) }},
		{name: "over the size", limits: Limits{Bytes: 1}, run: func(t *Topic) { read(t, 1) }},
		{name: "within the size", limits: Limits{Bytes: 1000}, want: LostOldest, run: func(t *Topic) { read(t, 1) }},
		{name: "too many messages", limits: Limits{Messages: 1}, want: Returned, run: func(t *Topic) { read(t, 0, 1) }},
		{name: "too many of a subject", limits: Limits{PerSubject: 1}, want: Returned, run: func(t *Topic) { read(t, 0, 1) }},
		{name: "forbidden rollup", want: Unauthorised, run: func(t *Topic) {
			t.Write(Write{Record: Record{ID: 2, Subject: "other"}, Rollup: true, Contained: true})
			read(t)
		}},
		{name: "record of a deleted topic", want: Returned, run: func(t *Topic) {
			t.Delete("")
			read(t, 0)
		}},
		{name: "restore incomplete", want: Lost, run: func(t *Topic) {
			backup := t.Backup()
			t.Delete("")
			t.Restore(backup, "")
			read(t, 0)
		}},
		{name: "restore undoes later steps", run: func(t *Topic) {
			backup := t.Backup()
			write(t, 2, Acked)
			t.Remove(Removal{To: 1, Outcome: Acked})
			t.Delete("")
			t.Restore(backup, "")
			read(t, 0, 1)
		}},
	})
}

func TestGroupsKeepTheirProgress(t *testing.T) {
	commitAndRead := func(outcome Outcome, positions ...int64) func(*Topic) {
		return func(t *Topic) {
			t.Position.Set(1, outcome)
			for _, position := range positions {
				t.ReadPosition(position)
			}
		}
	}
	check(t, []history{
		{name: "committed", run: commitAndRead(Acked, 1)},
		{name: "commit lost", want: WrongValue, run: commitAndRead(Acked, 0)},
		{name: "record skipped", want: WrongValue, run: commitAndRead(Acked, 2)},
		{name: "unknown commit arrives late", run: commitAndRead(Unknown, 0, 1)},
		{name: "unknown commit vanishes after a read", want: WrongValue, run: commitAndRead(Unknown, 1, 0)},
		{name: "forbidden commit", want: Unauthorised, run: commitAndRead(Forbidden, 1)},
		{name: "moved to the start of the log", run: func(t *Topic) {
			t.Remove(Removal{To: 1, Outcome: Acked})
			t.ReadPosition(1)
		}},
		{name: "job not delivered", want: Undelivered, run: func(t *Topic) { t.ReportOverdue(t.Due()) }},
		{name: "acknowledgement lost", want: Redelivered, run: func(t *Topic) {
			t.Acknowledge(0, Acked)
			t.Deliver(at(0, 0))
		}},
		{name: "unknown acknowledgement lost", run: func(t *Topic) {
			t.Acknowledge(0, Unknown)
			t.Deliver(at(0, 0))
		}},
		{name: "dead letter lost", limits: Limits{WorkQueue: true}, want: Undelivered, run: func(t *Topic) {
			t.GiveUp(0, Acked)
			t.ReportOverdue(t.MissingLetters(nil))
		}},
		{name: "redriven job not delivered", want: Undelivered, run: func(t *Topic) {
			t.GiveUp(0, Acked)
			t.Delete("")
			t.Redrive([]int{0}, Acked, "")
			t.ReportOverdue(t.Due())
		}},
	})
}
