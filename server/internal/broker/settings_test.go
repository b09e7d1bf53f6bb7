package broker

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestFitsRejectsSettingsThatStoreCannotKeep(t *testing.T) {
	for name, row := range map[string]struct {
		store    storage.Description
		settings string
		want     bool
	}{
		"compaction":                 {storage.Description{Compacts: true}, "cleanup=compact", true},
		"no compaction":              {storage.Description{}, "cleanup=compact", false},
		"tiered files":               {storage.Description{Replicated: true}, "tier=on", true},
		"tiered without replication": {storage.Description{}, "tier=on", false},
		"tiered without files":       {storage.Description{Replicated: true, Streams: true}, "tier=on", false},
		"limited memory":             {storage.Description{Pinned: true}, "retention.bytes=64MiB", true},
		"unlimited memory":           {storage.Description{Pinned: true}, "", false},
		"unsynced without files":     {storage.Description{Streams: true}, "sync=never", false},
	} {
		equal(t, name, fits(row.store, settingsWith(row.settings)) == nil, row.want)
	}
}

func TestLogSettingsKeepSyncMode(t *testing.T) {
	for name, row := range map[string]struct {
		mode    setting.SyncMode
		want    logdir.SyncMode
		mayLose bool
	}{
		"batch":    {setting.SyncBatch, logdir.SyncBatch, false},
		"interval": {setting.SyncInterval, logdir.SyncInterval, true},
		"never":    {setting.SyncNever, logdir.SyncNever, true},
	} {
		topic := &Topic{Set: setting.Topic{Sync: row.mode, SyncEvery: time.Second}}
		equal(t, name, logSettings(topic).Sync, logdir.Sync{Mode: row.want, Interval: time.Second})
		equal(t, name+": may lose records", topic.mayLoseRecords(storage.Description{}), row.mayLose)
		equal(t, name+": may lose markers", topic.MayHaveLostMarkers(0), row.mayLose)
		equal(t, name+": may lose records in memory", topic.mayLoseRecords(storage.Description{Pinned: true}), true)
	}
}

func TestPartitionSettingsPassOnRulesForWrites(t *testing.T) {
	set := settingsWith("cleanup=compact subjects=a")
	set.AppendTime = true
	set.Restoring = true
	equal(t, "settings", partitionSettings(&Topic{Set: set}), commitlog.Settings{
		MessageBytes: 1 << 20, AppendTime: true, KeyRequired: true, RecordsSubjects: true, IsRestoring: true,
		SegmentBytes: set.SegmentBytes, DuplicateWindow: 2 * time.Minute, UsesCompaction: true,
	})
}
