package entry

import (
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func at(id partition.ID, next record.Offset) []Position {
	return []Position{{Place: Place{"t", id}, TopicID: "1", Next: next}}
}

// A snapshot in several entries replaces the state only if it is complete.
func TestIncompleteSnapshotIsIgnored(t *testing.T) {
	var s State
	s.Apply(Entry{Positions: append(at(0, 5), at(1, 7)...)})
	next := func(id partition.ID) record.Offset { return s.Positions[group.Partition{Topic: "t", ID: id}].Next }
	s.Apply(Entry{Snapshot: true, Part: 1, Parts: 2, Positions: at(0, 6)})
	if next(0) != 5 || next(1) != 7 {
		t.Errorf("after the first of two parts: %v", s.Positions)
	}
	s.Apply(Entry{Positions: at(1, 8)}) // the server was killed before the second part
	s.Apply(Entry{Snapshot: true, Part: 1, Parts: 3, Positions: at(0, 9)})
	s.Apply(Entry{Part: 3, Parts: 3, Positions: at(1, 1)})
	if next(0) != 5 || next(1) != 8 {
		t.Errorf("after a snapshot without its second part: %v", s.Positions)
	}
	s.Apply(Entry{Snapshot: true, Part: 1, Parts: 2, Positions: at(0, 10)})
	s.Apply(Entry{Part: 2, Parts: 2, Positions: at(1, 11)})
	if next(0) != 10 || next(1) != 11 {
		t.Errorf("after a complete snapshot: %v", s.Positions)
	}
}

func TestShortenDelaysKeepsTheirLengths(t *testing.T) {
	e := Entry{Positions: []Position{{Delay: 9000, Tried: []Retry{{1, 1, 8000}, {2, 1, 0}}}}}
	e.ShortenDelays(-time.Hour)
	e.ShortenDelays(5 * time.Second)
	if p := e.Positions[0]; p.Delay != 4000 || p.Tried[0][2] != 3000 || p.Tried[1][2] != 0 {
		t.Errorf("got %+v", p)
	}
}

func TestApplyKeepsFinishedRecordsUntilTheyAreReplaced(t *testing.T) {
	for name, row := range map[string]struct {
		next            Position
		isSnapshot      bool
		done            group.Ranges
		retries, copies int
	}{
		"further records": {Position{TopicID: "1", Next: 1, Done: [][2]record.Offset{{5, 6}}}, false, group.Ranges{{From: 3, To: 6}}, 2, 1},
		"higher offset":   {Position{TopicID: "1", Next: 4}, false, group.Ranges{{From: 4, To: 5}}, 1, 1},
		"finished copy":   {Position{TopicID: "1", Next: 1, Uncopied: []record.Offset{2}}, false, group.Ranges{{From: 3, To: 5}}, 1, 0},
		"reset":           {next: Position{TopicID: "1", Reset: true}},
		"new topic":       {next: Position{TopicID: "2"}},
		"snapshot":        {next: Position{TopicID: "1"}, isSnapshot: true},
	} {
		var s State
		s.Apply(Entry{Positions: []Position{{
			TopicID: "1", Next: 1, Done: [][2]record.Offset{{3, 5}}, Tried: []Retry{{1, 1}, {2, 1}},
			Copies: CopiesOf(map[record.Offset]group.Copy{2: {TopicID: "letters"}}),
		}}})
		s.Apply(Entry{Snapshot: row.isSnapshot, Positions: []Position{row.next}})
		at := row.next.At()
		if !slices.Equal(s.Done[at], row.done) || len(s.Unfinished(at)) != row.retries || len(s.Copies[at]) != row.copies {
			t.Errorf("%s: got %v, retries %v and copies %v, want %v, %d and %d",
				name, s.Done[at], s.Retries[at], s.Copies[at], row.done, row.retries, row.copies)
		}
	}
}
