package subjectindex

import (
	"fmt"
	"testing"
)

func TestBorrowReusesReleasedReadersUntilTheyAreOld(t *testing.T) {
	x := newTestSet(t.TempDir()).Of(openPartition(t, &memoryLog{}))
	released := make(map[*Reader]bool)
	borrowAll := func() (reused int) {
		var all []*Reader
		for i := range 200 {
			all = append(all, x.Borrow([]string{fmt.Sprint("a.", i/2)}, nil))
		}
		for _, r := range all {
			if released[r] {
				reused++
			}
			released[r] = true
			r.Release()
		}
		return reused
	}
	if first, second := borrowAll(), borrowAll(); first != 0 || second != 200 {
		t.Errorf("%d and then %d readers were reused", first, second)
	}
	for range poolSweeps + 1 {
		x.pool.sweep()
	}
	if len(x.pool.idle) != 0 || x.pool.bytes != 0 {
		t.Errorf("%d keys with %d bytes remain", len(x.pool.idle), x.pool.bytes)
	}
}

// A queue deletes the jobs that its reader does not select.
func TestBorrowNeverReturnsTheReaderOfOtherPatterns(t *testing.T) {
	x := newTestSet(t.TempDir()).Of(openPartition(t, &memoryLog{}))
	released := make(map[*Reader]bool)
	for _, patterns := range [][]string{nil, {""}, {"a b"}, {"ab"}, {"a,b"}, {`a""b`}, {"a\x00b"}, {"a", "b"}} {
		r := x.Borrow(patterns, nil)
		if released[r] {
			t.Errorf("%q gets the reader of other patterns", patterns)
		}
		released[r] = true
		r.Release()
	}
}

func TestReleaseKeepsThePoolWithinItsLimit(t *testing.T) {
	x := newTestSet(t.TempDir()).Of(openPartition(t, &memoryLog{}))
	records := make([]uint32, rangeRecords)
	for i := range 100 {
		r := x.Borrow([]string{fmt.Sprint("a.", i)}, nil)
		r.found = records
		r.Release()
	}
	if len(x.pool.idle) != 15 || x.pool.bytes > poolBytesMax {
		t.Errorf("%d keys with %d bytes remain", len(x.pool.idle), x.pool.bytes)
	}
}
