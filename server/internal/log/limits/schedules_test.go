package limits

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

var scheduling = Rules{Allowed: jetstream.Allowed{Rollups: true, TTLs: true, Schedules: true}}

var (
	onceAt5s  = message("s", 1, 0, "Nats-Schedule", "@at 1970-01-01T00:00:05Z")
	every5s   = message("s", 1, 0, "Nats-Schedule", "@every 5s")
	nextAt10s = message("t", 1, 0, "Nats-Scheduler", "s", "Nats-Schedule-Next", "1970-01-01T00:00:10Z")
	ending    = message("t", 1, 0, "Nats-Scheduler", "s", "Nats-Schedule-Next", "purge")
)

func replayed(n Note, log ...record.Record) *Inventory {
	n.End = 0
	inv := New("S", n, new(removal.Set), true)
	for _, r := range log {
		inv.Add(inv.End(), &r, 0)
	}
	return inv
}

func TestPromotedCopyDropsWhatItsSourceNotedAboutMissingRecords(t *testing.T) {
	copying := scheduling
	copying.Restoring = true
	promoted := func(noted backup.Schedules, log ...record.Record) *Inventory {
		inv := replayed(Note{Rules: copying, Schedules: noted}, log...)
		inv.SetRules(scheduling, inv.End())
		return inv
	}

	inv := promoted(backup.Schedules{Authors: []backup.Author{{Below: 5, Stored: "a", Acting: "a#source"}}}, onceAt5s)
	if copied, next := inv.ActingAuthor(0, []byte("a")), inv.ActingAuthor(1, []byte("a")); string(copied) != "a#source" || string(next) != "a" {
		t.Errorf("the copied schedule has the author %s, and a new schedule %s", copied, next)
	}

	inv = promoted(backup.Schedules{From: 5})
	inv.Add(0, &onceAt5s, 0)
	if _, isDue := inv.TakeTurn(5000); !isDue {
		t.Error("a new schedule counts as data")
	}

	inv = promoted(backup.Schedules{Repeats: []backup.Repeat{{Offset: 0, Last: 5, Due: 5000}}}, every5s)
	inv.Add(1, &nextAt10s, 5000)
	if next := inv.NextTurn(); next != 10000 {
		t.Errorf("after its message, a repeating schedule is due at %d", next)
	}
}

func TestTurnClosesWithAnyEndOfItsSchedule(t *testing.T) {
	for name, r := range map[string]record.Record{
		"cancelled": ending, "replaced": every5s, "overwritten": message("s", 1, 0), "rolled up": message("t", 1, 0, "Nats-Rollup", "all"),
	} {
		inv := replayed(Note{Rules: scheduling}, onceAt5s)
		if _, early := inv.TakeTurn(4999); early {
			t.Fatal("the turn is early")
		}
		turn, _ := inv.TakeTurn(5000)
		var trial Trial
		trial.Begin(inv)
		trial.Save()
		trial.Add(1, &r)
		inGroup := trial.IsOpen(turn)
		trial.Undo()
		undone := trial.IsOpen(turn)
		inv.Add(1, &r, 0)
		trial.Begin(inv)
		if inGroup || !undone || trial.IsOpen(turn) || inv.Usage().Messages != 1 {
			t.Errorf("%s: open in the write group: %t, after Undo: %t, at last: %t; %+v", name, inGroup, undone, trial.IsOpen(turn), inv.Usage())
		}
	}
}

func TestRetryEndsIfTheLogHasTheMessageAfterAll(t *testing.T) {
	inv := replayed(Note{Rules: scheduling}, every5s)
	turn, _ := inv.TakeTurn(5000)
	inv.RetryTurn(turn, "unknown outcome", 5000)
	retry, ok := inv.TakeTurn(6000)
	if !ok || inv.ScheduleCounts().Stuck != 1 {
		t.Fatal("the turn is not retried or not reported")
	}
	inv.Add(1, &nextAt10s, 6000)
	var trial Trial
	trial.Begin(inv)
	inv.RetryTurn(retry, "closed", 6000)
	if trial.IsOpen(retry) || inv.NextTurn() != 10_000 || inv.ScheduleCounts().Stuck != 0 {
		t.Errorf("next at %d, %+v", inv.NextTurn(), inv.ScheduleCounts())
	}
}

func TestNoteKeepsTheNextTimeWithoutTheLastMessage(t *testing.T) {
	note := replayed(Note{Rules: scheduling}, every5s, nextAt10s).Note()
	if next := replayed(note, every5s).NextTurn(); next != 10_000 {
		t.Errorf("after a removal: %d", next)
	}
	note.Schedules = note.Schedules.Below(1)
	if next := replayed(note, every5s).NextTurn(); next != 5000 {
		t.Errorf("after a truncation: %d", next)
	}
}

func TestOnlyUnrequestedRemovalsCountAsDropped(t *testing.T) {
	with := func(r Rules) func(*Inventory) {
		r.Allowed = scheduling.Allowed
		return func(inv *Inventory) { inv.SetRules(r, inv.End()) }
	}
	for name, row := range map[string]struct {
		remove  func(*Inventory)
		dropped int64
	}{
		"size":     {with(Rules{MaxBytes: 1}), 1},
		"age":      {with(Rules{MaxAge: time.Second}), 1},
		"seal":     {func(inv *Inventory) { inv.SetRules(Rules{Sealed: true}, inv.End()) }, 1},
		"deletion": {func(inv *Inventory) { inv.Remove(0, nil) }, 0},
		"purge":    {func(inv *Inventory) { inv.Trim(1) }, 0},
	} {
		inv := replayed(Note{Rules: scheduling}, onceAt5s)
		row.remove(inv)
		inv.Expire(2000)
		if got := inv.ScheduleCounts(); got.Waiting != 0 || got.Dropped.Count != row.dropped {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestCheckLimitsRepeatingSchedules(t *testing.T) {
	inv := replayed(Note{Rules: scheduling})
	for i := range repeatingMax - 1 {
		inv.Add(inv.End(), new(message(fmt.Sprint(i), 1, 0, "Nats-Schedule", "@every 5s")), 0)
	}
	var trial Trial
	trial.Begin(inv)
	trial.Add(inv.End(), &every5s)
	if trial.Check(&every5s) != nil || trial.Check(new(message("new", 1, 0, "Nats-Schedule", "@daily"))) == nil {
		t.Error("a replacement is refused, or a further schedule is accepted")
	}
}
