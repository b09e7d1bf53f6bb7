package broker

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestOpenBeginsNewEpochIfRecordsMayBeLost(t *testing.T) {
	for name, row := range map[string]struct {
		prepare             step
		settings            string
		cut                 *storage.Cut
		epochs, truncations string
	}{
		"synced":                      {unchanged, "", nil, "[0 0]", "[]"},
		"harmless cut":                {unchanged, "", &storage.Cut{}, "[0 0]", "[]"},
		"cut of acknowledged records": {unchanged, "", &storage.Cut{Dirty: true}, "[1 0]", "[{1 3}]"},
		"not synced":                  {unchanged, "sync=never", nil, "[1 1]", "[{1 3}]"},
		"synced in a cluster":         {joinCluster, "", nil, "[0 0]", "[]"},
		"cut in a cluster":            {joinCluster, "", &storage.Cut{Dirty: true}, "[1 0]", "[{1 3}]"},
		"not synced, after a crash":   {joinCluster, "sync=never", nil, "[2 2]", "[{2 3}]"}, // the truncation has its own epoch
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.create(row.settings)
			f.source.cut.Store(row.cut)
			f.restart()
			equal(f, "stored epochs", f.stored().Epochs, row.epochs)
			equal(f, "epochs of the logs", []record.Epoch{f.part(0).Log().Epoch(), f.part(1).Log().Epoch()}, row.epochs)
			for range 2 { // before and after the first record of the epoch
				got, _ := f.topic().Truncations(0)
				equal(f, "truncations", got, row.truncations)
				newest, _ := f.topic().TruncationEpoch(0)
				equal(f, "epoch of the newest truncation", newest, got.LastEpoch())
				f.wantCode(f.produce(batchOf(0, 1)), "")
			}
			l, err := f.topic().backupLog(f.Context(), 0)
			f.must(err)
			equal(f, "epoch for a backup", l.Epoch, f.stored().Epochs[0])
		})
	}
}

func TestOpenInClusterReportsUnsyncedLogAsTruncatedOnlyAfterCrash(t *testing.T) {
	for name, row := range map[string]struct {
		stop        step
		isTruncated bool
	}{
		"orderly stop": {func(f *fixture) { f.must(f.data.WriteFile("clean-stop", "")) }, false},
		"crash":        {unchanged, true},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.create("sync=never")
			f.restart(row.stop)
			got, _ := f.topic().Truncations(0)
			equal(f, "is truncated", len(got) > 0, row.isTruncated)
		})
	}
}

func TestRetryBeginsNewEpochAfterQuarantine(t *testing.T) {
	for name, row := range map[string]struct {
		cause error
		epoch record.Epoch
	}{
		"disk error": {io.EOF, 0},
		"quarantine": {storage.ErrQuarantined, 1},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("")
			f.source.openErrs = map[partition.ID]error{0: row.cause}
			f.restart()
			_, fault := f.topic().Partition(0)
			f.wantCode(fault, errcode.StorageUnavailable)
			f.source.openErrs = nil
			f.queue.retryNow(catalog.DefaultStore)
			synctest.Wait()
			equal(f, "epoch", f.part(0).Log().Epoch(), row.epoch)
		})
	}
}

func TestOpenDoesNotReplaceMissingLog(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
	}{
		"single server": {unchanged},
		"cluster":       {joinCluster},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			lost := f.create("").name(0)
			f.restart(func(f *fixture) { f.must(f.source.Delete(f.Context(), lost)) })
			_, fault := f.topic().Partition(0)
			f.wantCode(fault, errcode.StorageUnavailable)
			equal(f, "reported logs", len(f.health.missingFiles()), 1)
			_, err := f.Backups().Topics(f.Context(), request.Backup{})
			f.wantError(err, storage.ErrDataMissing)
		})
	}
}

func TestOpenContinuesLostAttachedLogInNewEpoch(t *testing.T) {
	withFixture(t, func(f *fixture) {
		joinCluster(f)
		lost := f.create("tier=on").name(0)
		attachTopic(f)
		f.editManifest(func(m *manifest.Manifest) { *m = m.Trim(2, 0) })
		f.restart(func(f *fixture) { f.must(f.source.Delete(f.Context(), lost)) })
		equal(f, "end", f.part(0).HighWatermark(), 2)
		equal(f, "truncations", f.stored().Parts[0].Truncations(), "[{1 2}]")
	})
}
