package broker

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestAlterTopicAppliesOnlyAcceptedChanges(t *testing.T) {
	for name, row := range map[string]struct {
		change     Alteration
		partitions int32
		newPlans   int64
		want       errcode.Code
	}{
		"growth":                      {Alteration{Partitions: 3, AcceptReorder: true}, 3, 1, ""},
		"growth without consent":      {Alteration{Partitions: 3}, 2, 0, errcode.BadSetting},
		"same partitions":             {Alteration{Partitions: 2}, 2, 0, ""},
		"fewer partitions":            {Alteration{Partitions: 1, AcceptReorder: true}, 2, 0, errcode.BadSetting},
		"dry run":                     {Alteration{Partitions: 3, AcceptReorder: true, DryRun: true}, 2, 0, ""},
		"partitioner":                 {Alteration{Partitioner: partition.KindCRC32, AcceptReorder: true}, 2, 1, ""},
		"partitioner without consent": {Alteration{Partitioner: partition.KindCRC32}, 2, 0, errcode.BadSetting},
		"same partitioner":            {Alteration{Partitioner: pluginpool.DefaultPartitioner}, 2, 0, ""},
		"too many replicas":           {Alteration{Settings: changing("replicas=2")}, 2, 0, errcode.BadSetting},
		"too many in sync":            {Alteration{Settings: changing("min.insync=2")}, 2, 0, errcode.BadSetting},
		"first subjects":              {Alteration{Settings: changing("subjects=a")}, 2, 0, errcode.BadSetting},
		"invalid setting":             {Alteration{Settings: changing("sync=x")}, 2, 0, errcode.BadSetting},
		"not attached":                {Alteration{needsAttached: true}, 2, 0, errcode.MetadataUnavailable},
		"not closed":                  {Alteration{needsClosed: true}, 2, 0, errcode.MetadataUnavailable},
	} {
		for kind, prepare := range map[string]step{"single server": unchanged, "cluster": joinCluster} {
			runRow(t, kind+"/"+name, func(f *fixture) {
				prepare(f)
				before := f.create("")
				f.wantCode(f.AlterTopic(f.Context(), "t", row.change), row.want)
				got := f.stored()
				equal(f, "stored partitions", got.Partitions, row.partitions)
				equal(f, "served partitions", len(f.topic().partitions), row.partitions)
				equal(f, "new plans", got.Plan.Version-before.Meta.Plan.Version, row.newPlans)
				equal(f, "served plan", f.topic().Plan.Plan(), got.Plan)
				equal(f, "is growing", got.Grow != nil, false)
			})
		}
	}
}

func TestAlterTopicChangesThePartitionersSettingsOfRecordsOnlyWithConsent(t *testing.T) {
	compact := changing("cleanup=compact")
	for name, row := range map[string]struct {
		change  Alteration
		prepare step
		want    errcode.Code
	}{
		"no records":                {Alteration{}, trimAll, ""},
		"records":                   {Alteration{}, unchanged, errcode.BadSetting},
		"consent":                   {Alteration{AcceptReorder: true}, unchanged, ""},
		"with more partitions":      {Alteration{AcceptReorder: true, Partitions: 3}, unchanged, ""},
		"compacted":                 {Alteration{AcceptReorder: true, Settings: compact}, unchanged, errcode.BadSetting},
		"compacted without records": {Alteration{Settings: compact}, trimAll, ""},
		"partly upgraded cluster":   {Alteration{AcceptReorder: true}, unchanged, errcode.NotSupported},
	} {
		runRow(t, name, func(f *fixture) {
			if row.want == errcode.NotSupported {
				joinCluster(f)
			}
			f.create("")
			row.prepare(f)
			next, _ := partitioning.New(map[string]string{"a": "1"})
			row.change.PartitionerSettings = replaceWith(next)
			f.wantCode(f.AlterTopic(f.Context(), "t", row.change), row.want)
			equal(f, "is served", f.topic().Set.Partitioner.ID() == next.ID(), row.want == "")
			equal(f, "is stored", f.stored().Settings[setting.PartitionerKey] == next.Stored(), row.want == "")
			equal(f, "is counted", f.stored().Plan.Reorders == 1, row.want == "")
		})
	}
}

func trimAll(f *fixture) {
	_, err := Trim(f.Context(), f.part(0), 3)
	f.must(err)
}

func TestAlterTopicKeepsStoredStateAndReachesOpenLogs(t *testing.T) {
	withFixture(t, func(f *fixture) {
		before := f.create("")
		f.editStored(func(m *catalog.Topic) {
			m.Transactions = true
			m.Settings["retention.time"] = "1h"
		})
		f.must(f.AlterTopic(f.Context(), "t", Alteration{Settings: changing("segment.bytes=2MiB"), state: sealing(group.Seal{Key: "other"})}))
		_, limit := f.part(0).Log().(interface{ ActiveBytes() (int64, int64) }).ActiveBytes()
		equal(f, "segment size of the open log", limit, 2<<20)
		equal(f, "open partition uses transactions", f.part(0).UsesTransactions(), true)
		f.restart()
		got := f.topic()
		equal(f, "segment size", got.Set.SegmentBytes, 2<<20)
		equal(f, "retention", got.Set.RetentionTime, time.Hour)
		equal(f, "uses transactions", got.UsesTransactions(), true)
		equal(f, "seal", got.Meta.Seal.Key, before.Meta.Seal.Key)
	})
}

func TestAlterTopicKeepsHistoryAndPauseOfTieredTopic(t *testing.T) {
	for name, row := range map[string]struct {
		settings               string
		acceptDelete, isPaused bool
		deletions              int
		want                   errcode.Code
	}{
		"other setting":                {"sync=never", false, true, 0, ""},
		"new retention time":           {"retention.time=1000h", false, false, 0, ""},
		"new size beside a time limit": {"retention.bytes=100GiB", false, true, 0, ""},
		"off without consent":          {"tier=off", false, true, 0, errcode.BadSetting},
		"off with consent":             {"tier=off", true, false, 1, ""},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("tier=on retention.time=100h")
			f.setState(func(m *catalog.Topic) { m.RetentionPaused = true })
			f.wantCode(f.AlterTopic(f.Context(), "t", Alteration{Settings: changing(row.settings), AcceptDelete: row.acceptDelete}), row.want)
			deletions, err := catalog.TierDeletions(f.Context(), f.store)
			f.must(err)
			equal(f, "deletions", len(deletions), row.deletions)
			wasPaused, err := f.Confirm(f.Context())
			f.must(err)
			equal(f, "was paused", wasPaused, row.isPaused)
			equal(f, "is paused after the confirmation", f.stored().RetentionPaused, false)
		})
	}
}

func TestAlterTopicMovesNoKeysOfCompactedRecords(t *testing.T) {
	compact := changing("cleanup=compact")
	for name, row := range map[string]struct {
		change  Alteration
		isEmpty bool
		want    errcode.Code
	}{
		"growth":            {Alteration{Settings: compact, Partitions: 3}, false, errcode.BadSetting},
		"partitioner":       {Alteration{Settings: compact, Partitioner: partition.KindCRC32}, false, errcode.BadSetting},
		"same partitioner":  {Alteration{Settings: compact, Partitioner: pluginpool.DefaultPartitioner}, false, ""},
		"no records":        {Alteration{Settings: compact, Partitions: 3}, true, ""},
		"by a Kafka client": {Alteration{Settings: compact, Partitions: 3, StrandsKeys: true}, false, ""},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("")
			if row.isEmpty {
				trimAll(f)
			}
			row.change.AcceptReorder = true
			f.wantCode(f.AlterTopic(f.Context(), "t", row.change), row.want)
			equal(f, "is changed", f.topic().Set.IsCompacted(), row.want == "")
		})
	}
}
