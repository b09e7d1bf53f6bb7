package tier

import (
	"io"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestTrimStoresStartOrReportsThatNothingChanged(t *testing.T) {
	for name, row := range map[string]struct {
		prepare              step
		want                 error
		inBucket, inMetadata record.Offset
	}{
		"owner":                       {unchanged, nil, 3, 0},
		"token just lost":             {justLoseOwner, ErrNotTrimmed, 0, 0},
		"claim refused":               {electLaterLeader, ErrNotTrimmed, 0, 0},
		"full store":                  {fillStore, nil, 0, 3},
		"full store of another owner": {func(f *fixture) { fillStore(f); giveAway(f) }, manifest.ErrForeign, 0, 0},
		"full store without metadata": {func(f *fixture) { fillStore(f); f.startsErr = io.EOF }, io.EOF, 0, 0},
	} {
		runRow(t, name, func(f *fixture) {
			f.evictBelow(6)
			f.reopen(f.log.Identity())
			f.must(f.log.Reload(f.Context()))
			row.prepare(f)
			f.wantError(f.log.Trim(f.Context(), 3), row.want)
			equal(f, "start in the bucket", f.stored().Start, row.inBucket)
			equal(f, "start in the metadata", f.storedStart, row.inMetadata)
			equal(f, "start for readers", f.log.Start(), row.inBucket+row.inMetadata)
		})
	}
}

func TestExpireDeletesOnlyOldAndDecidedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		prepare         step
		age, bucketSkew time.Duration
		start           record.Offset
		want            error
	}{
		"old":                            {unchanged, 61 * time.Second, 0, 6, nil},
		"young":                          {unchanged, 59 * time.Second, 0, 0, nil},
		"old only by the bucket's clock": {unchanged, 0, time.Hour, 0, nil},
		"old only by the broker's clock": {unchanged, 61 * time.Second, -time.Hour, 0, nil},
		"open transaction":               {func(f *fixture) { f.decided = 3 }, time.Hour, 0, 3, nil},
		"paused":                         {pauseRetention, time.Hour, 0, 0, nil},
		"token just lost":                {justLoseOwner, time.Hour, 0, 0, errNotOwner},
		"deposed":                        {depose, time.Hour, 0, 0, errDeposed},
		"interrupted trim":               {func(f *fixture) { f.must(f.log.Trim(f.Context(), 3)) }, 0, 0, 3, nil},
	} {
		runRow(t, name, func(f *fixture) {
			f.store.SetSkew(row.bucketSkew)
			f.upload()
			f.must(f.log.expire(f.Context(), oneMinute))
			row.prepare(f)
			f.wait(row.age)
			f.wantError(f.log.expire(f.Context(), oneMinute), row.want)
			equal(f, "start in the bucket", f.stored().Start, row.start)
			equal(f, "local start", f.files.LogStart(), row.start)
		})
	}
}

func TestEvictDeletesOnlyVerifiedUploads(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		limit   logdir.Retention
		start   record.Offset
		want    error
	}{
		"above the limit":    {unchanged, oneMinute, 4, nil},
		"no limit":           {unchanged, noLimit, 0, nil},
		"tight disk":         {func(f *fixture) { f.freeBytes = 249 }, noLimit, 4, nil},
		"tight follower":     {func(f *fixture) { f.log.NoteTightFollower(1, 1000) }, noLimit, 4, nil},
		"lost token":         {loseOwner, oneMinute, 0, errNotOwner},
		"other owner":        {giveAway, oneMinute, 0, manifest.ErrForeign},
		"older manifest":     {resetManifest, oneMinute, 0, nil},
		"missing object":     {loseSecondObject, oneMinute, 0, objects.ErrMissing},
		"damaged trailer":    {func(f *fixture) { f.corrupt(0, f.stored().Objects[0].Bytes) }, oneMinute, 0, manifest.ErrDamaged},
		"unreadable objects": {func(f *fixture) { f.refuse(membucket.Get, testFolder.Key("0"), objects.ErrDenied) }, oneMinute, 0, objects.ErrDenied},
	} {
		runRow(t, name, func(f *fixture) {
			f.decided = 4
			f.upload()
			f.decided = 7
			f.wait(time.Hour)
			row.prepare(f)
			f.wantError(f.log.evict(f.Context(), row.limit), row.want)
			equal(f, "local start", f.files.LogStart(), row.start)
			if isDamage(row.want) { // the first call has uploaded the records again
				f.must(f.log.evict(f.Context(), row.limit))
				equal(f, "local start after the repair", f.files.LogStart(), 4)
			}
		})
	}
}

func TestReplacementsOfCoverWholeObjectOrAnyPartOfHole(t *testing.T) {
	for name, row := range map[string]struct {
		object manifest.Object
		want   string
	}{
		"local object":          {manifest.Object{Name: "o", Base: 3, Next: 6}, "[{3 6}]"},
		"partly evicted object": {manifest.Object{Name: "o", Base: 2, Next: 6}, "[]"},
		"partly evicted hole":   {manifest.Object{Base: 0, Next: 5}, "[{3 4} {4 5}]"},
		"hole of one segment":   {manifest.Object{Base: 4, Next: 6}, "[{4 6}]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.evictBelow(3)
			var got []span
			for _, s := range f.log.replacementsOf(&row.object, row.object.Base) {
				got = append(got, span{s.Base, s.Next})
			}
			equal(f, "replacements", got, row.want)
		})
	}
}
