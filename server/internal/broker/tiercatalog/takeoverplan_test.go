package tiercatalog

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/setting"
)

func TestPlanTakeoverPausesRetentionThatCouldDeleteAtOnce(t *testing.T) {
	for name, row := range map[string]struct {
		describer  string
		isReleased bool
		limit      time.Duration
		bytes      int64
		level      int
		pauses     bool
	}{
		"no limit":                   {"them", false, 0, -1, level8, false},
		"time limit may be outdated": {"them", false, time.Hour, -1, level8, true},
		"size limit may be outdated": {"them", false, 0, 0, level8, true},
		"released":                   {"them", true, time.Hour, -1, level8, false},
		"own settings":               {"us", false, time.Hour, -1, level8, false},
		"expired records":            {"us", true, time.Hour - time.Millisecond, -1, level8, true},
		"level 7":                    {"them", false, time.Minute, -1, level7, false},
	} {
		runRow(t, name, func(f *fixture) {
			f.level = row.level
			a := &attachment{name: "t", set: setting.Topic{RetentionTime: row.limit, RetentionBytes: row.bytes}}
			a.source = Topic{Describer: row.describer, IsReleased: row.isReleased, Parts: []Part{{}, {oldest: time.Now().Add(-time.Hour).UnixMilli()}}}
			plan, err := f.attachments.planTakeover(f.Context(), nil, a, false)
			f.must(err)
			equal(f, "pauses", plan.pausesRetention, row.pauses)
			equal(f, "needs level 8", plan.level == level8, row.pauses)
		})
	}
}
