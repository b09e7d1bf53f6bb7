package jsapi

import (
	"fmt"
	"testing"
)

func TestCutSubjectsReturnsAPageInTheOrderOfNames(t *testing.T) {
	all := map[string]int64{"c": 3, "a": 1, "b": 2}
	for _, row := range []struct {
		offset, limit int
		want          string
	}{
		{0, 3, "{3 0 3} map[a:1 b:2 c:3]"},
		{-1, 4, "{3 0 4} map[a:1 b:2 c:3]"},
		{0, 2, "{3 0 2} map[a:1 b:2]"},
		{1, 3, "{3 1 3} map[b:2 c:3]"},
		{9, 3, "{3 3 3} map[]"},
	} {
		if got := fmt.Sprint(cutSubjects(all, row.offset, row.limit)); got != row.want {
			t.Errorf("offset %d and limit %d: got %s, want %s", row.offset, row.limit, got, row.want)
		}
	}
}
