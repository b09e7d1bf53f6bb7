package broker

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestTopicsLeavesNothingOutSilently(t *testing.T) {
	for name, row := range map[string]struct {
		settings string
		prepare  step
		cleaned  bool
		want     errcode.Code
	}{
		"plain":                       {"", unchanged, false, ""},
		"tiered":                      {"tier=on", unchanged, false, ""},
		"compacted":                   {"cleanup=compact", unchanged, true, ""},
		"compacted for an old client": {"cleanup=compact", unchanged, false, errcode.NotSupported},
		"replaced":                    {"", replaceElsewhere, false, errcode.StorageUnavailable},
		"new partition":               {"", func(f *fixture) { f.topic().Meta.Partitions-- }, false, errcode.StorageUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			before := f.create(row.settings)
			_, err := Trim(f.Context(), f.part(0), 1)
			f.must(err)
			row.prepare(f)
			all, err := f.Backups().Topics(f.Context(), request.Backup{Cleaned: row.cleaned, Tiered: true})
			f.wantCode(err, row.want)
			if err == nil {
				equal(f, "logs", all.Topics[0].Logs, []backup.Log{{Start: 1, End: 3, Cleaned: row.cleaned}, {Cleaned: row.cleaned}})
				equal(f, "seal", all.Topics[0].Seal, before.Meta.Seal)
				equal(f, "tier id", all.Topics[0].TierID, before.Meta.Tier.ID)
			}
		})
	}
}

func TestBackupsHideInternalAndIncompleteTopics(t *testing.T) {
	withFixture(t, func(f *fixture) {
		beginRestore(f)
		groups, err := f.groups.Ensure(f.Context(), 0, setting.Defaults())
		f.must(err)
		all, err := f.Backups().Topics(f.Context(), request.Backup{})
		f.must(err)
		equal(f, "topics and incomplete topics", fmt.Sprint(all.Topics, all.Restoring), "[] [t]")
		for _, hidden := range []*Topic{groups, f.topic()} {
			_, fault := f.Backups().Read(f.Context(), request.Backup{TopicID: hidden.Meta.ID})
			f.wantCode(fault, errcode.UnknownTopic)
		}
	})
}

func TestReadReturnsOnlyCommittedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		from    record.Offset
		offsets string
		want    errcode.Code
	}{
		"all":                        {unchanged, 0, "[0 1 2]", ""},
		"last":                       {unchanged, 2, "[2]", ""},
		"at the end":                 {unchanged, 3, "[]", ""},
		"before an open transaction": {openTransaction, 2, "[2]", ""},
		"at an open transaction":     {openTransaction, 3, "[]", errcode.StorageUnavailable},
		"committed transaction":      {endTransaction(true), 2, "[2 3]", ""},
		"aborted transaction":        {endTransaction(false), 2, "[2]", ""},
	} {
		runRow(t, name, func(f *fixture) {
			id := f.create("").Meta.ID
			row.prepare(f)
			batches, fault := f.Backups().Read(f.Context(), request.Backup{TopicID: id, From: row.from})
			f.wantCode(fault, row.want)
			var got []record.Offset
			for b := record.Batch(batches); len(b) > 0; b = b[b.Size():] {
				if b.Count() > 0 && !b.Control() {
					got = append(got, b.BaseOffset())
				}
			}
			equal(f, "offsets", got, row.offsets)
		})
	}
}

func TestTopicsOmitsRecordsOfAttachedTopicOnlyIfUploaded(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		start   record.Offset
	}{
		"records only on the disk": {attachTopic, 0},
		"released": {func(f *fixture) {
			_, err := f.ReleaseTopic(f.Context(), f.topic())
			f.must(err)
		}, 3},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("tier=on")
			row.prepare(f)
			all, err := f.Backups().Topics(f.Context(), request.Backup{Tiered: true})
			f.must(err)
			equal(f, "log", all.Topics[0].Logs[0], backup.Log{Start: row.start, End: 3})
		})
	}
}
