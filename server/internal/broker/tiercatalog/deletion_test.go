package tiercatalog

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestDeleteDueMarksOnlyHistoriesOfThisCluster(t *testing.T) {
	for name, row := range map[string]struct {
		prepare             step
		isMarked, isPending bool
	}{
		"owner":                               {unchanged, true, true},
		"lost manifest":                       {func(f *fixture) { f.store.Remove(historyID + "/0/manifest") }, true, true},
		"failed growth of an earlier owner":   {func(f *fixture) { f.editManifest(2, func(m *manifest.Manifest) { *m = manifest.New("them") }) }, true, true},
		"not the controller":                  {loseControl, false, true},
		"unconfirmed recovery":                {func(f *fixture) { f.isPaused = true }, false, true},
		"overdue token":                       {func(f *fixture) { f.wait(2 * testDelay) }, false, true},
		"lost token":                          {loseToken, false, false},
		"taken over":                          {giveAway, false, false},
		"partly taken over":                   {giveAwaySecond, false, false},
		"unused partition 0 of another owner": {func(f *fixture) { f.editManifest(0, func(m *manifest.Manifest) { *m = manifest.New("them") }) }, false, false},
	} {
		runRow(t, name, func(f *fixture) {
			decideDeletion(f)
			row.prepare(f)
			f.Log(f.tiering.deleteDue(f.Context()))
			equal(f, "markers", []bool{f.manifestOf(0).Deleted, f.manifestOf(1).Deleted}, []bool{row.isMarked, row.isMarked})
			isPending, err := f.owner.IsDeleting(f.Context(), ownedTier)
			f.must(err)
			equal(f, "is pending", isPending, row.isPending)
		})
	}
}

func TestDeleteMarksNothingWithoutStoredDecision(t *testing.T) {
	withFixture(t, func(f *fixture) {
		err := f.owner.Delete(f.Context(), catalog.TierDeletion{ID: historyID, Owner: "us"})
		equal(f, "error", err, "another broker has given this deletion up")
		equal(f, "has a marker", f.manifestOf(0).Deleted || f.manifestOf(1).Deleted, false)
	})
}

func TestDeleteRemovesObjectsOnlyAfterDelay(t *testing.T) {
	for name, row := range map[string]struct {
		before, meanwhile step
		age               time.Duration
		keys              int
	}{
		"at the delay":                 {unchanged, unchanged, testDelay, 2},
		"before the delay":             {unchanged, unchanged, testDelay - 1, 4},
		"only by the broker's clock":   {unchanged, func(f *fixture) { f.store.SetSkew(-time.Second) }, testDelay, 4},
		"only by the bucket's clock":   {unchanged, func(f *fixture) { f.store.SetSkew(testDelay) }, testDelay - 1, 4},
		"late manifest":                {unchanged, func(f *fixture) { f.putHistory(historyID, "us") }, testDelay, 4},
		"full bucket at the delay":     {fillStore, unchanged, testDelay, 3},
		"full bucket before the delay": {fillStore, unchanged, testDelay - 1, 4},
	} {
		runRow(t, name, func(f *fixture) {
			f.store.Write(historyID+"/0/object", nil)
			f.putHistory(otherID, "us")
			decideDeletion(f)
			row.before(f)
			f.must(f.tiering.deleteDue(f.Context()))
			row.meanwhile(f)
			f.wait(row.age)
			f.putToken("newer")
			for range 3 {
				f.must(f.tiering.deleteDue(f.Context()))
			}
			equal(f, "keys of the topic", len(f.store.Keys(historyID)), row.keys)
			equal(f, "keys of another topic", len(f.store.Keys(otherID)), 3)
			equal(f, "is complete", f.tiering.Status().Deletions == 0, row.keys == 2)
		})
	}
}
