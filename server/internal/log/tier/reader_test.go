package tier

import (
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestReaderJoinsTiersAndSkipsNoDamage(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		from    record.Offset
		offsets string
		want    error
	}{
		"whole log":                      {unchanged, 0, "[0 1 2 3 4 5 6]", nil},
		"inside an object":               {unchanged, 3, "[3 4 5 6]", nil},
		"last cold record":               {unchanged, 4, "[4 5 6]", nil},
		"local start without the bucket": {func(f *fixture) { f.refuse(membucket.Get, "", objects.ErrDenied) }, 5, "[5 6]", nil},
		"at the start":                   {func(f *fixture) { f.must(f.log.Trim(f.Context(), 3)) }, 3, "[3 4 5 6]", nil},
		"below the start":                {func(f *fixture) { f.must(f.log.Trim(f.Context(), 3)) }, 2, "[]", storage.ErrOffsetOutOfRange},
		"missing object":                 {loseSecondObject, 0, "[0 1]", objects.ErrMissing},
		"damaged block":                  {func(f *fixture) { f.corrupt(1, 65) }, 0, "[0 1]", manifest.ErrDamaged},
		"short object":                   {func(f *fixture) { f.store.Write(f.objectKey(1), []byte("x")) }, 0, "[0 1]", manifest.ErrDamaged},
		"manifest not loaded":            {func(f *fixture) { f.reopen(f.log.Identity()) }, 0, "[]", errNotLoaded},
		"deleted history":                {func(f *fixture) { deleteHistory(f); _ = f.log.Reload(f.Context()) }, 0, "[]", manifest.ErrDeleted},
	} {
		runRow(t, name, func(f *fixture) {
			f.evictBelow(5)
			row.prepare(f)
			got, err := f.read(f.Context(), row.from)
			f.wantError(err, row.want)
			equal(f, "offsets", got, row.offsets)
			equal(f, "reports damage", f.log.Status().Damage != nil, isDamage(row.want))
		})
	}
}

func TestReaderHidesAbortedRecordsUnlessAsked(t *testing.T) {
	for name, row := range map[string]struct {
		byMethod, byContext, isUnmarked bool
		want                            string
	}{
		"ordinary reader": {want: "[0 3 4 5 6]"},
		"KeepAborted":     {byMethod: true, want: "[0 1 2 3 4 5 6]"},
		"WithAborted":     {byContext: true, want: "[0 1 2 3 4 5 6]"},
		"lost marker":     {byMethod: true, isUnmarked: true, want: "[0 3 4 5 6]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.abort(1, 3)
			if row.isUnmarked {
				f.aborts.Unmarked = f.aborts.Records
			}
			f.evictBelow(6)
			ctx := f.Context()
			r, err := f.log.NewReader(ctx, 0)
			f.must(err)
			if row.byMethod {
				r.KeepAborted()
			}
			if row.byContext {
				ctx = WithAborted(ctx)
			}
			got, err := f.readRest(ctx, r)
			f.must(err)
			equal(f, "offsets", got, row.want)
		})
	}
}

func TestReaderContinuesInBucketAfterEviction(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r, err := f.log.NewReader(f.Context(), 1)
		f.must(err)
		f.evictBelow(6)
		got, err := f.readRest(f.Context(), r)
		f.must(err)
		equal(f, "offsets", got, "[1 2 3 4 5 6]")
	})
}
