package group

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Each chunk has at most two records, so chunks often enter and leave the tree.
func TestSummariesAndCountersEqualARecount(t *testing.T) {
	rnd := rand.New(rand.NewPCG(5, 6))
	var r openRecords
	all := make(map[record.Offset]openRecord)
	for step := range 5000 {
		for range 1 + rnd.IntN(4) {
			off := record.Offset(rnd.IntN(120) * chunkRecords / 2)
			isShrinking := step/500%2 == 1
			if isShrinking || rnd.IntN(3) == 0 {
				r.remove(off)
				delete(all, off)
				continue
			}
			o := openRecord{state: RecordState(rnd.IntN(len(r.byState))), attempts: rnd.IntN(3), first: rnd.Uint64N(50), due: rnd.Int64N(100)}
			r.set(off, o)
			all[off] = o
		}
		limit := rnd.Int64N(100)
		isDue := func(s summary) bool { return s.due <= limit }
		want := emptySummary
		var byState [Reserved + 1]int
		var due []record.Offset
		for _, off := range slices.Sorted(maps.Keys(all)) {
			o := all[off]
			want.add(summaryOf(off, &o))
			byState[o.state]++
			if o.state != Available && o.due != 0 && o.due <= limit {
				due = append(due, off)
			}
		}
		if got := r.find(isDue); !slices.Equal(got, due) {
			t.Fatalf("step %d: found %v, want %v", step, got, due)
		}
		if got := r.summarize(); got != want || r.byState != byState {
			t.Fatalf("step %d: got %+v and %v, want %+v and %v", step, got, r.byState, want, byState)
		}
	}
}

func TestFindVisitsOnlyThePathToAMatch(t *testing.T) {
	const depth = 10
	var r openRecords
	for off := range record.Offset(chunkRecords << depth) {
		r.set(off, openRecord{state: Delayed})
	}
	r.set(12_345, openRecord{state: InFlight})
	visits := 0
	found := r.find(func(s summary) bool {
		visits++
		return s.hasInFlight
	})
	if !slices.Equal(found, []record.Offset{12_345}) || visits > 3*(depth+1)+chunkRecords {
		t.Errorf("found %v with %d visits", found, visits)
	}
}

func TestTickEndsEachDelayAtItsDeadline(t *testing.T) {
	const n = 5 * chunkRecords
	r, _ := inFlight(n)
	begin := time.Now()
	order := rand.New(rand.NewPCG(7, 8)).Perm(n)
	for i, off := range order {
		r.Nak(begin, record.Offset(off), 1, time.Duration(i+1)*time.Second)
	}
	for i, off := range order {
		if got := r.Deadline().Sub(begin); got != time.Duration(i+1)*time.Second {
			t.Fatalf("deadline %d is after %v", i, got)
		}
		r.Tick(r.Deadline())
		if state := r.State(record.Offset(off)); state != Available || r.Ready() != i+1 {
			t.Fatalf("deadline %d: record %d is in state %d, and %d records are ready", i, off, state, r.Ready())
		}
	}
	if !r.Deadline().IsZero() {
		t.Errorf("the deadline %v remains", r.Deadline())
	}
}
