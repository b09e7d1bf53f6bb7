package compact

import (
	"testing"
	"time"
)

func TestPlanRunsWhenARecordReachesTheLongestLag(t *testing.T) {
	written := time.Unix(1e9, 0)
	v := LogState{Rules: Rules{LagMax: 5 * time.Second, Tombstones: time.Hour, SegmentBytes: 1 << 30}, Limit: 110, Cleaned: 100, Segments: []Segment{
		{Base: 0, Next: 100, Bytes: 1 << 29}, {Base: 100, Next: 110, Bytes: 100, First: written, Last: written.Add(4 * time.Second)},
	}}
	var p Planner
	for _, seconds := range []time.Duration{4, 5} {
		v.Now = written.Add(seconds * time.Second)
		if plan, want := p.Plan(&v, false), seconds == 5; plan.Run != want || plan.Roll != want {
			t.Errorf("after %d s: %+v", seconds, plan)
		}
	}
}
