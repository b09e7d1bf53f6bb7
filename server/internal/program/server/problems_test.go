//go:build linux || darwin

package server

import (
	"slices"
	"testing"
	"time"
)

func TestGivenUpRecordsCountForAnHour(t *testing.T) {
	r, begin := rises{}, time.Now()
	for _, step := range []struct {
		minute int
		a, b   int64
		want   []string
	}{
		{0, 1, 0, []string{"a"}},
		{59, 1, 5, []string{"a", "b"}},
		{61, 1, 5, []string{"b"}},
		{200, 1, 2, []string{"b"}}, // b was reset
		{300, 1, 2, nil},
	} {
		got := r.update(map[string]int64{"a": step.a, "b": step.b}, begin.Add(time.Duration(step.minute)*time.Minute))
		if !slices.Equal(got, step.want) {
			t.Errorf("minute %d: %v, want %v", step.minute, got, step.want)
		}
	}
}
