package broker

import (
	"testing"
)

func TestExamineMemoryWarnsNearTheLimit(t *testing.T) {
	for m, want := range map[Memory]int{{Used: 90}: 0, {Used: 75, Limit: 100}: 0, {Used: 80, Limit: 100}: 1} {
		var f findings
		hc := HealthCheck{topics: newTable(nil)}
		hc.examineMemory(&f, m)
		if len(f.health.Problems) != want {
			t.Errorf("%+v: got %v", m, f.health.Problems)
		}
	}
}
