package broker

import (
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

func TestElectUncleanServesDoubtfulLogInNewEpoch(t *testing.T) {
	for name, row := range map[string]struct {
		settings string
		dryRun   bool
	}{
		"election": {"", false},
		"tiered":   {"tier=on", false},
		"dry run":  {"", true},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			id := catalog.PartID{TopicID: f.create(row.settings).Meta.ID}
			f.must(catalog.ChangeParts(f.Context(), f.store, []catalog.PartChange{{ID: id, Next: f.stored().Parts[0].Withdrawn(1)}}))
			f.restart()
			f.wantCode(f.topic().InDoubt(0), errcode.StorageUnavailable)
			next := f.stored().Epochs[0] + 1
			got, err := f.ElectUnclean(f.Context(), "t", 0, row.dryRun, false)
			f.must(err)
			equal(f, "election", got, Election{Leader: 1, Epoch: next, End: 3, Certain: 3})
			f.queue.retryNow(catalog.DefaultStore)
			synctest.Wait()
			_, fault := f.topic().Partition(0)
			equal(f, "is offline", fault != nil, row.dryRun)
			equal(f, "may have lost markers", f.topic().MayHaveLostMarkers(0), !row.dryRun)
			if !row.dryRun {
				equal(f, "truncations", f.stored().Parts[0].Truncations(), answer.Truncations{{Epoch: next, End: 3}})
				equal(f, "epoch of the log", f.part(0).Log().Epoch(), next)
			}
		})
	}
}

func TestGiveUpOnlyCopyNeedsDeadBroker(t *testing.T) {
	for name, row := range map[string]struct {
		isLive, dryRun, isInDoubt bool
		want                      error
	}{
		"dead":    {false, false, true, nil},
		"dry run": {false, true, false, nil},
		"running": {true, false, false, replication.ErrSingleReplica},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.create("tier=on")
			if row.isLive {
				_, err := catalog.Register(f.Context(), f.store, catalog.LiveBroker{ID: 1}, catalog.Broker{Version: 1}, 0)
				f.must(err)
			}
			_, err := f.ElectUnclean(f.Context(), "t", 0, row.dryRun, false)
			f.wantError(err, row.want)
			equal(f, "is in doubt", f.stored().Parts[0].IsInDoubt(), row.isInDoubt)
		})
	}
}
