package tier

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestRetainedFromUsesElapsedTimeForObjectsFromFuture(t *testing.T) {
	for name, row := range map[string]struct {
		limit   logdir.Retention
		elapsed time.Duration
		want    record.Offset
	}{
		"before the limit": {oneMinute, time.Minute - 1, 0},
		"at the limit":     {oneMinute, time.Minute, 6},
		"no limit":         {noLimit, time.Minute, 0},
	} {
		runRow(t, name, func(f *fixture) {
			f.claim()
			future := time.Now().Add(time.Hour).UnixMilli()
			m := &manifest.Manifest{End: 6, Objects: []manifest.Object{{Name: "a", Next: 6, Written: future}}}
			equal(f, "first start", f.log.retainedFrom(m, row.limit), 0)
			f.wait(row.elapsed)
			m.End = 7
			m.Objects = append(m.Objects, manifest.Object{Name: "b", Base: 6, Next: 7, Written: future})
			equal(f, "start", f.log.retainedFrom(m, row.limit), row.want)
		})
	}
}

func TestRedateExpiredCorrectsOnlyDatesFarAhead(t *testing.T) {
	for name, row := range map[string]struct {
		ahead, want time.Duration
	}{
		"past":            {-time.Minute, -time.Minute},
		"one delay ahead": {testDelay, testDelay},
		"further ahead":   {testDelay + time.Millisecond, 0},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			f.editManifest(func(m *manifest.Manifest) { *m = m.Trim(2, time.Now().Add(row.ahead).UnixMilli()) })
			f.must(f.log.Reload(f.Context()))
			f.must(f.log.redateExpired(f.Context()))
			equal(f, "expiry from now", time.Until(time.UnixMilli(f.stored().Expired[0].Since)), row.want)
		})
	}
}
