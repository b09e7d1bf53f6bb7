package taskset

import "testing"

func TestCloseWaitsAndRefusesLaterTasks(t *testing.T) {
	var s Set
	runs := 0
	s.Go(func() { runs++ })
	s.Close()
	s.Go(func() { runs++ })
	s.Close()
	if runs != 1 {
		t.Errorf("%d tasks have run, want 1", runs)
	}
}
