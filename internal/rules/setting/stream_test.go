package setting

import (
	"strings"
	"testing"
	"time"
)

func TestExactStreamStaysExact(t *testing.T) {
	for _, before := range []Exactness{"", ExactStarting, Exact} {
		for _, next := range []Exactness{"", ExactStarting, Exact} {
			if err := (&Topic{Stream: Stream{Exact: next}}).CheckStreamChange(&Topic{Stream: Stream{Exact: before}},
				false); (err != nil) != (before != "" && next == "") {
				t.Errorf("from %q to %q: %v", before, next, err)
			}
		}
	}
}

func TestChangesAgainstTheLimitsOfAStreamAreRefused(t *testing.T) {
	open := Topic{Stream: Stream{Exact: Exact}}
	counted, sealed := open, open
	counted.Stream.Config.MaxMsgs, sealed.Stream.Config.Sealed = 10, true
	restoring, aged := sealed, sealed
	restoring.Restoring, aged.RetentionTime = true, time.Hour
	for i, test := range []struct {
		before, next   Topic
		grows, refused bool
	}{
		{open, open, true, false}, {counted, counted, false, false}, {counted, counted, true, true},
		{open, aged, false, false}, {restoring, aged, false, false}, {sealed, aged, false, true},
	} {
		if err := test.next.CheckStreamChange(&test.before, test.grows); (err != nil) != test.refused {
			t.Errorf("case %d: %v", i, err)
		}
	}
}

func TestStoreDoesNotExpireSchedules(t *testing.T) {
	topic := Defaults()
	topic.Stream.Config.Schedules = true
	if topic.StoreAge() != 0 || topic.MaxAge() == 0 {
		t.Errorf("the store has the age %s, and the leader %s", topic.StoreAge(), topic.MaxAge())
	}
}

func TestCheckPartitionsNamesSchedulesInsteadOfTheRollupsThatTheyImply(t *testing.T) {
	var s Stream
	s.Config.Schedules = true
	s.Config.Rollups = true
	if err := s.CheckPartitions(2); err == nil || !strings.Contains(err.What, "schedules") {
		t.Errorf("got %v, want an error about schedules", err)
	}
}
