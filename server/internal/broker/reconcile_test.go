package broker

import (
	"cmp"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestServedTopicsFollowMetadataAndOnlyTombstonesDeleteLogs(t *testing.T) {
	for name, row := range map[string]struct {
		change step
		logs   int
	}{
		"no change":                    {unchanged, 2},
		"altered":                      {func(f *fixture) { f.editStored(func(m *catalog.Topic) { m.Transactions = true }) }, 2},
		"deleted":                      {deleteElsewhere, 0},
		"replaced without a tombstone": {replaceElsewhere, 2},
		"interrupted growth": {func(f *fixture) {
			f.editStored(func(m *catalog.Topic) { m.Grow = &partition.Plan{Kind: m.Plan.Kind, Partitions: 3} })
		}, 3},
	} {
		for cause, apply := range map[string]step{
			"reconcile": func(f *fixture) { f.must(f.reconcile(f.Context())) },
			"event": func(f *fixture) {
				entry := metadata.Entry{Key: catalog.TopicsPrefix + "t", Version: f.stored().Version}
				f.must(f.applyEvents(f.Context(), []metadata.Event{{Entry: entry, Deleted: f.stored().ID == ""}}))
			},
		} {
			runRow(t, cause+"/"+name, func(f *fixture) {
				before := f.create("")
				row.change(f)
				apply(f)
				equal(f, "served version", cmp.Or(f.topic(), &Topic{}).Meta.Version, f.stored().Version)
				equal(f, "keeps the first topic", f.topics.ByID(before.Meta.ID) != nil, f.stored().ID == before.Meta.ID)
				equal(f, "logs", f.logCount(), row.logs)
			})
		}
	}
}

func TestFailedReadOfMetadataDropsNoTopic(t *testing.T) {
	withFixture(t, func(f *fixture) {
		before := f.create("")
		loseMetadata(f)
		f.wantError(f.reconcile(f.Context()), metadata.ErrUnavailable)
		f.wantError(f.applyStored(f.Context(), "t"), metadata.ErrUnavailable)
		equal(f, "is served", f.topic() == before, true)
	})
}

func TestBuryKeepsLogsOfServedTopic(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.buryLocked(f.Context(), f.store, []catalog.Tombstone{{Name: "t", ID: f.create("").Meta.ID, Partitions: 2}})
		equal(f, "logs", f.logCount(), 2)
	})
}
