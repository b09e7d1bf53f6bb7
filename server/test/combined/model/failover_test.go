package model

import "testing"

func TestFailOverExcusesOnlyTheAnnouncedLoss(t *testing.T) {
	// failOver syncs the records 0 and 1, and loses the primary after the records 2 and 3 and a further change.
	failOver := func(t *Topic, end int64, change func()) {
		synced := t.Backup()
		write(t, 2, Acked)
		write(t, 3, Acked)
		change()
		t.FailOver(synced, end, "forced promotion")
	}
	nothing := func() {}
	trim := func(t *Topic) func() { return func() { t.Remove(Removal{To: 4, Outcome: Acked}) } }
	exportTwice := func(end int64) func(*Topic) {
		return func(t *Topic) {
			synced := t.Backup()
			write(t, 2, Queued)
			read(t, 0, 1, 2)
			t.FailOver(synced, end, "forced promotion")
			t.ReadExport([]Record{at(2, 0), at(2, 1)})
		}
	}
	check(t, []history{
		{name: "lost import that is exported again", run: exportTwice(2)},
		{name: "copied import that is exported again", want: Duplicated, run: exportTwice(3)},
		{name: "unread import that is exported again", run: func(t *Topic) {
			synced := t.Backup()
			write(t, 2, Queued)
			t.FailOver(synced, 2, "forced promotion")
			t.ReadExport([]Record{at(2, 0), at(2, 1)})
		}},
		{name: "announced loss", run: func(t *Topic) { failOver(t, 3, nothing); read(t, 0, 1, 2) }},
		{name: "loss before the announced offset", want: Lost, run: func(t *Topic) { failOver(t, 3, nothing); read(t, 0, 1) }},
		{name: "loss of a synced record", want: Lost, run: func(t *Topic) { failOver(t, 1, nothing) }},
		{name: "trim that was not copied", run: func(t *Topic) { failOver(t, 3, trim(t)); read(t, 0, 1, 2) }},
		{name: "new record in the range of that trim", want: LostOldest, run: func(t *Topic) {
			failOver(t, 3, trim(t))
			t.Write(Write{Record: at(4, 3), Outcome: Acked})
			read(t)
		}},
		{name: "commit that was not copied", run: func(t *Topic) {
			failOver(t, 4, func() { t.Position.Set(3, Acked) })
			t.ReadPosition(0)
		}},
		{name: "position that was never committed", want: WrongValue, run: func(t *Topic) {
			failOver(t, 4, func() { t.Position.Set(3, Acked) })
			t.ReadPosition(2)
		}},
		{name: "acknowledgement that was not copied", run: func(t *Topic) {
			failOver(t, 4, func() { t.Acknowledge(0, Acked) })
			t.Deliver(at(0, 0))
		}},
		{name: "acknowledgement that was synced", want: Redelivered, run: func(t *Topic) {
			t.Acknowledge(0, Acked)
			failOver(t, 4, nothing)
			t.Deliver(at(0, 0))
		}},
	})
}

func TestFinishLateCountsUnlessTheRecordHasADeadLetter(t *testing.T) {
	check(t, []history{
		{name: "delivered again", want: Redelivered, run: func(t *Topic) { t.FinishLate(0, false, Acked); t.Deliver(at(0, 0)) }},
		{name: "redriven", run: func(t *Topic) { t.GiveUp(0, Acked); t.FinishLate(0, false, Acked); t.Deliver(at(0, 0)) }},
	})
}

func TestUnfinishedCountsUnknownOutcomesOnlyInItsUpperBound(t *testing.T) {
	topic := New(Limits{})
	for id, outcome := range []Outcome{Acked, Acked, Acked, Unknown, Refused} {
		write(topic, id, outcome)
	}
	topic.Acknowledge(0, Acked)
	topic.Acknowledge(1, Unknown)
	if least, most := topic.Unfinished(); least != 1 || most != 3 {
		t.Errorf("%d to %d records are unfinished, want 1 to 3", least, most)
	}
}
