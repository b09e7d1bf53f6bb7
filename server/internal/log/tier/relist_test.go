package tier

import (
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func TestClaimListsEvictedObjectsThatOlderManifestLacks(t *testing.T) {
	for name, row := range map[string]struct {
		prepare           step
		claimErr, readErr error
		offsets           string
	}{
		"all objects exist":  {unchanged, nil, nil, "[0 1 2 3 4 5 6]"},
		"one object is lost": {loseSecondObject, nil, objects.ErrMissing, "[0 1]"},
		"one object is archived": {func(f *fixture) { f.refuse(membucket.Get, f.objectKey(1), objects.ErrArchived) },
			objects.ErrArchived, errcode.Of(errcode.StorageUnavailable), "[]"},
	} {
		runRow(t, name, func(f *fixture) {
			f.evictBelow(6)
			row.prepare(f)
			resetManifest(f)
			f.reopen(f.log.Identity())
			f.must(f.log.Reload(f.Context()))
			equal(f, "start before the claim", f.log.Start(), 0)
			equal(f, "search before the claim", f.log.FirstSince(f.Context(), 103), 0)
			f.wantError(f.log.claim(f.Context()), row.claimErr)
			got, err := f.read(f.Context(), 0)
			f.wantError(err, row.readErr)
			equal(f, "offsets", got, row.offsets)
			equal(f, "reports a hole", f.log.Status().Damage != nil, errors.Is(row.readErr, objects.ErrMissing))
		})
	}
}

func TestManifestFromBeforeFirstClaimKeepsKnownStart(t *testing.T) {
	for name, row := range map[string]struct {
		notice step
	}{
		"found by a reload": {func(f *fixture) { f.must(f.log.Reload(f.Context())) }},
		"found by a commit": {func(f *fixture) { f.must(f.log.list(f.Context(), nil)) }},
	} {
		runRow(t, name, func(f *fixture) {
			f.evictBelow(6)
			f.must(f.log.Trim(f.Context(), 3))
			resetManifest(f)
			row.notice(f)
			equal(f, "start", f.log.Start(), 3)
		})
	}
}

func TestTakeOverStoresOwnerAndFirstReusedOffset(t *testing.T) {
	for name, row := range map[string]struct {
		local      Successor
		reusedFrom record.Offset
	}{
		"shorter log":   {Successor{End: 2}, 6},
		"longer log":    {Successor{End: 7}, 7},
		"restored copy": {Successor{End: 6, IsCopy: true}, 6},
	} {
		runRow(t, name, func(f *fixture) {
			f.upload()
			f.must(f.bucket.TakeOver(f.Context(), testFolder, "them", row.local))
			m := f.stored()
			equal(f, "owner", m.Owner, "them")
			equal(f, "first reused offset", m.SharedEnd(99, 0), row.reusedFrom)
			equal(f, "has dropped the last batch", m.Last == manifest.BatchID{}, row.local.IsCopy)
		})
	}
}
