package tier

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestSweepsDeleteExpiredObjectsOnlyAfterDelay(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		age     time.Duration
		objects int
		want    error
	}{
		"at the delay":     {unchanged, testDelay, 2, nil},
		"before the delay": {unchanged, testDelay - time.Millisecond, 3, nil},
		"paused":           {pauseRetention, testDelay, 3, nil},
		"token just lost":  {justLoseOwner, testDelay, 3, errNotOwner},
		"other owner":      {giveAway, testDelay, 3, manifest.ErrForeign},
		"deletion refused": {func(f *fixture) { f.refuse(membucket.Delete, "", objects.ErrDenied) }, testDelay, 3, objects.ErrDenied},
	} {
		for kind, sweep := range map[string]func(*Log, context.Context) error{"usual": (*Log).sweepIfDue, "full store": (*Log).sweepFullStore} {
			runRow(t, kind+"/"+name, func(f *fixture) {
				f.upload()
				f.wait(testDelay)
				f.must(f.log.Trim(f.Context(), 3))
				row.prepare(f)
				f.wait(row.age)
				f.wantError(sweep(f.log, f.Context()), row.want)
				equal(f, "objects", f.objectCount(), row.objects)
				if row.want == nil {
					equal(f, "expired objects", len(f.log.Manifest().Expired), row.objects-2)
				}
			})
		}
	}
}

func TestSweepIfDueWaitsUntilBothClocksShowDelay(t *testing.T) {
	for name, row := range map[string]struct {
		bucketSkew time.Duration
	}{
		"bucket ahead":  {time.Minute},
		"bucket behind": {-time.Minute},
	} {
		runRow(t, name, func(f *fixture) {
			f.store.SetSkew(row.bucketSkew)
			f.upload()
			f.wait(testDelay)
			f.must(f.log.Trim(f.Context(), 2))
			f.wait(testDelay)
			f.must(f.log.sweepIfDue(f.Context()))
			equal(f, "objects", f.objectCount(), 3)
		})
	}
}

func TestSweepKeepsUnlistedObjectThatMayBeNeeded(t *testing.T) {
	for name, row := range map[string]struct {
		prepare  step
		ageMilli int64
		stays    bool
		want     error
	}{
		"old duplicate":                  {unchanged, 0, false, nil},
		"young duplicate":                {unchanged, -1, true, nil},
		"last copy of its first records": {func(f *fixture) { f.store.Remove(f.objectKey(0)) }, 0, true, nil},
		"last copy of its later records": {loseSecondObject, 0, true, nil},
		"unrelated object lost":          {func(f *fixture) { f.store.Remove(f.objectKey(2)) }, 0, false, nil},
		"listed object unreadable":       {func(f *fixture) { f.refuse(membucket.Get, f.objectKey(1), objects.ErrDenied) }, 0, true, objects.ErrDenied},
		"later leader":                   {electLaterLeader, 0, true, manifest.ErrStale},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			unlisted, err := f.log.put(f.Context(), manifest.Segment{Base: 0, Next: 4})
			f.must(err)
			row.prepare(f)
			f.wantError(f.log.sweep(f.Context(), time.Now().UnixMilli()+row.ageMilli, false), row.want)
			_, stays := f.store.Read(testFolder.Key(unlisted.Name))
			equal(f, "stays", stays, row.stays)
		})
	}
}

func TestSweepKeepsObjectThatLateWriteHasListed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.claim()
		late, err := f.log.put(f.Context(), manifest.Segment{Next: 2})
		f.must(err)
		f.editManifest(func(m *manifest.Manifest) { *m, _ = m.Add(&late) })
		f.must(f.log.sweep(f.Context(), time.Now().UnixMilli(), false))
		equal(f, "objects", f.objectCount(), 1)
	})
}
