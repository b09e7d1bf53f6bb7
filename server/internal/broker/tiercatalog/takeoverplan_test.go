package tiercatalog

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestPlanTakeoverPausesRetentionThatCouldDeleteAtOnce(t *testing.T) {
	for name, row := range map[string]struct {
		describer  string
		isReleased bool
		limit      time.Duration
		bytes      int64
		pauses     bool
	}{
		"no limit":                   {"them", false, 0, -1, false},
		"time limit may be outdated": {"them", false, time.Hour, -1, true},
		"size limit may be outdated": {"them", false, 0, 0, true},
		"released":                   {"them", true, time.Hour, -1, false},
		"own settings":               {"us", false, time.Hour, -1, false},
		"expired records":            {"us", true, time.Hour - time.Millisecond, -1, true},
	} {
		runRow(t, name, func(f *fixture) {
			a := &attachment{name: "t", set: setting.Topic{RetentionTime: row.limit, RetentionBytes: row.bytes}}
			a.source = Topic{Describer: row.describer, IsReleased: row.isReleased, Parts: []Part{{}, {oldest: time.Now().Add(-time.Hour).UnixMilli()}}}
			plan, err := f.attachments.planTakeover(f.Context(), nil, a, false)
			f.must(err)
			equal(f, "pauses", plan.pausesRetention, row.pauses)
		})
	}
}
