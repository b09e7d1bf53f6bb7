package budget

import "testing"

func TestBudgetCountsSharesInSteps(t *testing.T) {
	b := New()
	b.SetMax(3 * Step)
	shares := [2]Share{{Of: b}, {Of: b}}
	for i, tt := range []struct {
		share, bytes int
		counted      int
		exceeded     bool
	}{
		{0, Step - 1, 0, false},
		{0, 2*Step + 5, 2 * Step, false},
		{1, Step, Step, false},
		{1, 2 * Step, 2 * Step, true},
		{0, 2 * Step, 2 * Step, true},
		{0, 0, 0, false},
	} {
		s := &shares[tt.share]
		s.Set(tt.bytes)
		if s.Counted() != tt.counted || b.Exceeded() != tt.exceeded {
			t.Errorf("step %d: %d bytes are counted, exceeded: %t", i, s.Counted(), b.Exceeded())
		}
	}
	if len(b.Over()) != 1 {
		t.Error("nobody was woken")
	}
	new(Share).Set(5 * Step) // of no budget
}
