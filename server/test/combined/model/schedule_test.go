package model

import "testing"

func TestScheduledRecordIsStoredUnlessCancelled(t *testing.T) {
	for _, cancelled := range []bool{false, true} {
		for _, read := range [][]Record{nil, {{ID: 1}}} {
			topic := New(Limits{})
			topic.Write(Write{Record: Record{ID: 1}, Outcome: Queued, Scheduled: true})
			if cancelled {
				topic.Cancel(1, true)
			}
			topic.Settle()
			topic.Read(read)
			isWrong := cancelled == (len(read) > 0)
			if found := topic.Violations(); isWrong != (len(found) > 0) {
				t.Errorf("cancelled: %t, read: %v: %v", cancelled, read, found)
			}
		}
	}
}
