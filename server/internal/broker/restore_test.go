package broker

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// testBackup describes a topic t with the records [1, 3).
func testBackup() *backup.RestoreTopic {
	return &backup.RestoreTopic{Origin: "run", Topic: backup.Topic{
		Name: "t", Plan: partition.Plan{Kind: partition.KindMurmur2}, Seal: group.Seal{Key: "key"},
		Logs: []backup.Log{{Start: 1, End: 3, Transactions: true}},
	}}
}

func (f *fixture) place() backup.Place { return backup.Place{Topic: "t", TopicID: f.topic().Meta.ID} }

// writeRestored writes the records [base, next), and trims the log up to start.
func (f *fixture) writeRestored(base, next, start record.Offset) *errcode.Error {
	b := batchOf(base, next)
	b.SetEpoch(record.KeepOffsets)
	write := backup.RestoreWrite{Place: f.place(), Start: start}
	return f.Restores().Write(f.Context(), &request.RestoredBatches{RestoreWrite: write, Bytes: b, Offsets: int32(next - base)})
}

func beginRestore(f *fixture) {
	_, err := f.Restores().Begin(f.Context(), testBackup(), setting.Defaults())
	f.must(err)
}

func TestBeginHidesTopicWithSettingsThatKeepAllRecords(t *testing.T) {
	withFixture(t, func(f *fixture) {
		set := settingsWith("retention.time=1h retention.bytes=64MiB sync=never replicas=3 min.insync=2")
		set.AppendTime = true
		_, err := f.Restores().Begin(f.Context(), testBackup(), set)
		f.must(err)
		got := f.topic().Set
		equal(f, "retention", fmt.Sprint(got.RetentionTime, got.RetentionBytes), "0s -1")
		equal(f, "sync", got.Sync, setting.SyncBatch)
		equal(f, "replaces timestamps", got.AppendTime, false)
		equal(f, "uses transactions", f.stored().Transactions, true)
		equal(f, "seal", f.stored().Seal.Key, "key")
		_, err = f.EnsureTopic(f.Context(), "t", 0)
		f.wantCode(err, errcode.StorageUnavailable)
		f.wantCode(f.AlterTopic(f.Context(), "t", Alteration{}), errcode.UnknownTopic)
	})
}

func TestBeginContinuesOnlySameRestore(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		edit    func(*backup.RestoreTopic)
		want    errcode.Code
	}{
		"same run":        {beginRestore, func(*backup.RestoreTopic) {}, ""},
		"other run":       {beginRestore, func(r *backup.RestoreTopic) { r.Origin = "other" }, errcode.TopicExists},
		"more partitions": {beginRestore, func(r *backup.RestoreTopic) { r.Logs = make([]backup.Log, 2) }, errcode.TopicExists},
		"replaced target": {beginRestore, func(r *backup.RestoreTopic) { r.Target = "old" }, errcode.StorageUnavailable},
		"existing topic":  {func(f *fixture) { f.create("") }, func(*backup.RestoreTopic) {}, errcode.TopicExists},
		"no origin":       {unchanged, func(r *backup.RestoreTopic) { r.Origin = "" }, errcode.BadArgs},
		"invalid tier id": {unchanged, func(r *backup.RestoreTopic) { r.TierID = "x" }, errcode.BadArgs},
		"keys would move": {unchanged, func(r *backup.RestoreTopic) { r.Plan.Partitioner = partition.KindCRC32 }, errcode.BadSetting},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			r := testBackup()
			row.edit(r)
			_, err := f.Restores().Begin(f.Context(), r, setting.Defaults())
			f.wantCode(err, row.want)
		})
	}
}

func TestEndServesOnlyLogThatEndsLikeBackup(t *testing.T) {
	for name, row := range map[string]struct {
		end    record.Offset
		origin string
		want   errcode.Code
	}{
		"complete":  {3, "run", ""},
		"shorter":   {2, "run", errcode.OffsetOutOfRange},
		"longer":    {4, "run", errcode.OffsetOutOfRange},
		"other run": {3, "other", errcode.TopicExists},
	} {
		runRow(t, name, func(f *fixture) {
			beginRestore(f)
			f.wantCode(f.writeRestored(0, row.end, 0), "")
			r := testBackup()
			progress, err := f.Restores().Begin(f.Context(), r, setting.Defaults())
			f.must(err)
			equal(f, "progress", progress.Ends, []record.Offset{row.end})
			r.Origin = row.origin
			_, err = f.Restores().End(f.Context(), r, settingsWith("retention.time=1h replicas=3"))
			f.wantCode(err, row.want)
			equal(f, "is served", len(f.topics.All()) == 1, err == nil)
			if err == nil {
				equal(f, "start", f.part(0).Log().LogStart(), 1)
				equal(f, "retention", f.topic().Set.RetentionTime, time.Hour)
				f.wantCode(f.writeRestored(3, 4, 0), errcode.TopicExists)
				f.wantCode(f.Restores().CheckTarget("t", progress.ID), errcode.TopicExists)
			}
		})
	}
}

func TestWriteAcceptsOnlyBatchesThatContinueLog(t *testing.T) {
	for name, row := range map[string]struct {
		base, start record.Offset
		extent      string
		want        errcode.Code
	}{
		"next offset":           {2, 1, "1 4", ""},
		"start after the batch": {2, 9, "4 4", ""},
		"overlap":               {1, 1, "0 2", errcode.OffsetOutOfRange},
		"gap":                   {3, 1, "0 2", errcode.OffsetOutOfRange},
	} {
		runRow(t, name, func(f *fixture) {
			beginRestore(f)
			f.wantCode(f.writeRestored(0, 2, 0), "")
			f.wantCode(f.writeRestored(row.base, 4, row.start), row.want)
			equal(f, "start and end", fmt.Sprint(f.part(0).Log().LogStart(), f.part(0).HighWatermark()), row.extent)
		})
	}
}

func TestHideMarkersFlagsTopic(t *testing.T) {
	runRow(t, "copy", func(f *fixture) {
		joinCluster(f)
		beginMirror(f)
		f.wantCode(f.Restores().hideMarkers(f.Context(), f.topic(), f.part(0)), "")
		equal(f, "uses transactions", f.stored().Transactions, true)
	})
}
