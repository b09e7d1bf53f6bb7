package program

import "testing"

func TestGCPercentRisesOnlyForABusySmallHeap(t *testing.T) {
	for _, c := range []struct {
		allocatedMiB, liveMiB uint64
		want                  int
	}{{0, 4, 100}, {10, 0, 400}, {10, 20, 200}, {500, 200, 100}} {
		if got := gcPercent(c.allocatedMiB<<20, c.liveMiB<<20); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestHeapLimitStaysBelowTheCeilingWhileItCan(t *testing.T) {
	for _, c := range []struct{ inUseMiB, wantMiB int64 }{{10, 128}, {120, 160}, {160, 180}} {
		if got := heapLimit(32<<20, c.inUseMiB<<20, 160<<20); got != c.wantMiB<<20 {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
