package doctor

import (
	"testing"
)

func TestExamineLocalRetentionReportsLimitsAboveTheRetention(t *testing.T) {
	for _, row := range []struct {
		settings map[string]any
		want     int
	}{
		{map[string]any{"local.time": "30d", "retention.time": "7d"}, 1},
		{map[string]any{"local.bytes": 2e9, "retention.bytes": int64(1 << 20)}, 1},
		{map[string]any{"local.time": "30d", "retention.time": "-1"}, 0},
		{map[string]any{"local.time": "-1", "retention.time": "7d"}, 0},
		{map[string]any{"retention.time": "7d"}, 0},
	} {
		if got := ExamineLocalRetention("t", row.settings); len(got) != row.want {
			t.Errorf("%v: got %v", row.settings, got)
		}
	}
}
