package tiercatalog

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// testOrigin names a backup that began one second after 1970.
const testOrigin = "t@1970-01-01T00:00:01Z"

func backupEndingAt(end record.Offset) *backup.RestoreTopic {
	return &backup.RestoreTopic{Origin: testOrigin, Topic: backup.Topic{Name: "t", ID: "old", TierID: historyID, Logs: []backup.Log{{End: end}}}}
}

func TestContinuesNeedsWritableSuccessorOfBackup(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		want    bool
	}{
		"taken over":                {unchanged, true},
		"same number of partitions": {func(f *fixture) { f.meta.Partitions = 1 }, true},
		"fewer partitions":          {func(f *fixture) { f.meta.Partitions = 0 }, false},
		"the original topic":        {func(f *fixture) { f.meta.ID = "old" }, false},
		"other history":             {restoreCopy, false},
		"attached":                  {attach, false},
		"another restore":           {func(f *fixture) { f.set.Restoring = true }, false},
		"this restore":              {func(f *fixture) { f.set.Restoring = true; f.meta.Origin = testOrigin }, true},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			equal(f, "continues", f.Current().Continues(backupEndingAt(10)), row.want)
		})
	}
}

func TestCheckCopyRejectsSwitchThatLosesRecords(t *testing.T) {
	for name, row := range map[string]struct {
		local    Extent
		uploaded record.Offset
		restart  manifest.Restart
		want     error
	}{
		"bucket is longer":                     {Extent{0, 10}, 20, manifest.Restart{}, nil},
		"local log starts at the uploaded end": {Extent{5, 10}, 5, manifest.Restart{}, nil},
		"gap after the uploaded end":           {Extent{6, 10}, 5, manifest.Restart{}, errUnsupported},
		"new record":                           {Extent{0, 11}, 20, manifest.Restart{}, errExists},
		"offsets reused after the backup":      {Extent{0, 10}, 20, manifest.Restart{End: 9, Milli: 2000}, errUnsupported},
		"only later offsets reused":            {Extent{0, 10}, 20, manifest.Restart{End: 10, Milli: 2000}, nil},
	} {
		runRow(t, name, func(f *fixture) {
			f.meta.Restored = RestoredState(backupEndingAt(10), true)
			f.extent = row.local
			source := &Topic{Description: DescriptionOf(&f.meta), Parts: []Part{{End: row.uploaded}}}
			source.Parts[0].Restarts = []manifest.Restart{row.restart}
			f.wantError(checkCopy(f.Context(), f.Current(), source), errExists) // the topic has one more partition than its backup
			f.meta.Partitions = 1
			f.wantError(checkCopy(f.Context(), f.Current(), source), row.want)
		})
	}
}

func TestBeginMergeAddsOnlyRecordsThatContinueLog(t *testing.T) {
	for name, row := range map[string]struct {
		prepare   step
		backupEnd record.Offset
		offsets   string
		isHidden  bool
		want      error
	}{
		"older backup":                   {unchanged, 8, "[8] [8]", false, nil},
		"same end":                       {unchanged, 10, "[10] [10]", false, nil},
		"newer backup":                   {unchanged, 11, "[10] [11]", true, nil},
		"records since the takeover":     {func(f *fixture) { f.extent.End = 11 }, 15, "[15] [10]", false, nil},
		"takeover by an earlier version": {func(f *fixture) { f.editManifest(0, func(m *manifest.Manifest) { m.Restarts = nil }) }, 15, "[15] [9]", false, nil},
		"closed":                         {closeTopic, 15, "", false, errcode.Of(commitlog.ErrReleased("").Code)},
		"offline":                        {goOffline, 15, "", false, errUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			f.editManifest(0, func(m *manifest.Manifest) {
				m.Inherited = 9
				m.Restarts = []manifest.Restart{{End: 3}, {End: 10}}
			})
			row.prepare(f)
			got, err := f.attachments.BeginMerge(f.Context(), f.Current(), backupEndingAt(row.backupEnd))
			f.wantError(err, row.want)
			equal(f, "is hidden", f.set.Restoring, row.isHidden)
			if err == nil {
				equal(f, "next offsets and merged ends", fmt.Sprint(got.Ends, got.Merged), row.offsets)
			}
		})
	}
}

func TestFinishMergeServesOnlyCompleteLogs(t *testing.T) {
	for name, row := range map[string]struct {
		end      record.Offset
		progress string
		want     error
	}{
		"complete":           {15, "true []", nil},
		"one record missing": {14, "false [14]", errcode.Of(errcode.OffsetOutOfRange)},
	} {
		runRow(t, name, func(f *fixture) {
			f.editManifest(0, func(m *manifest.Manifest) { m.Inherited = 10 })
			r := backupEndingAt(15)
			r.Logs[0].Transactions = true
			_, err := f.attachments.BeginMerge(f.Context(), f.Current(), r)
			f.must(err)
			equal(f, "uses transactions", f.meta.Transactions, true)
			f.extent.End = row.end
			f.wantError(f.attachments.FinishMerge(f.Context(), f.Current(), testOrigin), row.want)
			again, err := f.attachments.BeginMerge(f.Context(), f.Current(), r)
			f.must(err)
			equal(f, "served and next offsets of a repetition", fmt.Sprint(again.Served, again.Ends), row.progress)
		})
	}
}

func TestBeginAttachmentLeavesOutOnlyMissingHistory(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		state   string
		want    error
	}{
		"history exists":     {unchanged, "attached", nil},
		"history is gone":    {func(f *fixture) { f.store.Remove(descriptionKey(historyID)) }, "missing", nil},
		"history is damaged": {func(f *fixture) { f.putJSON(descriptionKey(historyID), Description{}) }, "missing", ErrUnreadable},
	} {
		runRow(t, name, func(f *fixture) {
			dropTopic(f)
			row.prepare(f)
			r := backupEndingAt(15)
			r.Attached = true
			_, err := f.attachments.BeginAttachment(f.Context(), r, f.set)
			f.wantError(err, row.want)
			equal(f, "state", f.state(), row.state)
			equal(f, "is hidden", f.set.Restoring, false)
		})
	}
}
