package member

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
)

// seeking is a member with one partition. Its methods are the steps of an application.
type seeking struct {
	*Member
	t *testing.T
	a *Assignment
}

// newSeeking returns a member that has committed the records before 10, and has handed over the records before 20.
func newSeeking(t *testing.T, manual bool) seeking {
	m := &Member{tracker: tracker{manual: manual, current: make(map[key]*Assignment)}, turn: make(chan struct{}, 1)}
	m.current.Store(new(session))
	s := seeking{m, t, m.tracker.assign(1, positions(10))[0]}
	return s.read(20)
}

func (s seeking) read(next Offset) seeking {
	if !s.tracker.handOver(s.a, s.a.seeks, next) {
		s.t.Fatalf("the records before %d are refused", next)
	}
	return s
}

func (s seeking) seek(to Offset) seeking {
	if _, err := s.Seek(positions(to)); err != nil {
		s.t.Fatal(err)
	}
	return s
}

func (s seeking) finish() seeking {
	s.Finish()
	return s
}

func (s seeking) commit(next Offset) seeking {
	if _, stale := s.tracker.process(positions(next)); stale != nil {
		s.t.Fatalf("the commit of %d is refused", next)
	}
	return s
}

func (s seeking) commitAll() seeking {
	s.tracker.processAll()
	return s
}

func (s seeking) transact(isCommitted bool) seeking {
	x, err := s.Begin()
	if err == nil {
		_, _, err = x.Prepare(s.t.Context())
	}
	if err != nil || len(x.marks) != 1 || x.marks[0].next < s.a.committed {
		s.t.Fatalf("the transaction stages %v: %v", x, err)
	}
	x.End(isCommitted)
	return s
}

func TestSeekSetsNextRecordAndPositionToCommit(t *testing.T) {
	for _, row := range []struct {
		name            string
		manual          bool
		steps           func(seeking)
		next, processed Offset
	}{
		{"forward waits for current records", false, func(s seeking) { s.seek(50) }, 50, 10},
		{"forward, then finished", false, func(s seeking) { s.seek(50).finish() }, 50, 50},
		{"forward while idle", false, func(s seeking) { s.finish().seek(50) }, 50, 50},
		{"back into current records", false, func(s seeking) { s.seek(15).finish() }, 15, 15},
		{"back before current records", false, func(s seeking) { s.seek(0).read(5).finish() }, 5, 10},
		{"replay passes the old position", false, func(s seeking) { s.finish().seek(0).read(25).finish() }, 25, 25},
		{"manual forward", true, func(s seeking) { s.finish().seek(50).finish() }, 50, 10},
		{"manual forward, then commit", true, func(s seeking) { s.seek(50).commitAll() }, 50, 50},
		{"manual back, then commit", true, func(s seeking) { s.seek(0).read(5).commitAll() }, 5, 10},
		{"commit of a record from before the seek", true, func(s seeking) { s.seek(0).commit(20) }, 0, 20},
		{"transaction in a replay", true, func(s seeking) { s.seek(0).read(5).transact(true) }, 5, 10},
		{"abort in a replay", true, func(s seeking) { s.seek(0).read(3).transact(true).read(5).transact(false) }, 3, 10},
		{"transaction after a forward seek", true, func(s seeking) { s.transact(true).seek(50).transact(true) }, 50, 50},
		{"abort keeps an earlier seek", true, func(s seeking) { s.transact(true).seek(50).read(55).transact(false) }, 50, 20},
		{"abort returns to records before a seek", true, func(s seeking) { s.seek(50).transact(false) }, 10, 10},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := newSeeking(t, row.manual)
			row.steps(s)
			if next, _ := s.Next(s.a); next != row.next || s.Processed(s.a) != row.processed {
				t.Errorf("next %d, processed %d; want %d, %d", next, s.Processed(s.a), row.next, row.processed)
			}
		})
	}
}

func TestRefusedSeekMovesNothing(t *testing.T) {
	for _, row := range []struct {
		name    string
		prepare func(seeking)
		to      []Position
		want    error
	}{
		{"one partition is not owned", func(seeking) {}, positions(0, 0), fault.ErrNotOwner},
		{"revoked", func(s seeking) { s.tracker.revoke(2, positions(0)) }, positions(0), fault.ErrNotOwner},
		{"session ended", func(s seeking) { s.tracker.endAll() }, positions(0), fault.ErrNotOwner},
		{"open transaction", func(s seeking) { s.tracker.inTransaction = true }, positions(0), fault.ErrInvalid},
	} {
		s := newSeeking(t, true)
		row.prepare(s)
		_, err := s.Seek(row.to)
		if next, seeks := s.Next(s.a); !errors.Is(err, row.want) || next != 20 || seeks != 0 {
			t.Errorf("%s: got %v, next %d, %d seeks", row.name, err, next, seeks)
		}
	}
}

func TestRecordsFetchedBeforeSeekAreNotHandedOver(t *testing.T) {
	s := newSeeking(t, false).seek(0)
	if s.tracker.handOver(s.a, 0, 21) {
		t.Error("the record is handed over")
	}
}
