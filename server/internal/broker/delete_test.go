package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestDeleteTopicDeletesOnlyTopicThatWasMeant(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		id      string
		logs    int
		want    errcode.Code
	}{
		"any id":                   {unchanged, "", 0, ""},
		"other id":                 {unchanged, "other", 2, errcode.UnknownTopic},
		"replaced in the metadata": {replaceElsewhere, "", 2, errcode.MetadataUnavailable},
		"no metadata store":        {loseMetadata, "", 2, errcode.MetadataUnavailable},
		"taken over meanwhile":     {func(f *fixture) { f.topic().Meta.Tier.Attached = true }, "", 2, errcode.MetadataUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			before := f.create("")
			p := f.part(0)
			row.prepare(f)
			f.wantCode(f.DeleteTopic(f.Context(), "t", row.id), row.want)
			equal(f, "logs", f.logCount(), row.logs)
			equal(f, "is known", f.topics.ByID(before.Meta.ID) != nil, row.want != "")
			if row.want == "" {
				<-before.Gone()
				f.wantCode(p.Produce(nil, commitlog.Batches{Bytes: batchOf(0, 1), Records: 1}, make(commitlog.Outcomes, 1)), errcode.TopicDeleted)
			}
		})
	}
}

func TestDeleteTopicKeepsTombstoneUntilFilesAreGone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.create("").Meta.ID
		f.source.deleteErr = io.EOF
		f.must(f.DeleteTopic(f.Context(), "t", id))
		equal(f, "will retry", f.changes.incomplete.Load(), true)
		f.source.deleteErr = nil
		f.must(f.reconcile(f.Context()))
		equal(f, "logs", f.logCount(), 0)
	})
}

func TestDetachSetsAsideLogsOfAttachedTopicOnly(t *testing.T) {
	for name, row := range map[string]struct {
		isAttached bool
		discarded  int
		want       error
	}{
		"attached": {true, 1, nil},
		"owned":    {false, 0, errOvertaken},
	} {
		runRow(t, name, func(f *fixture) {
			before := f.create("tier=on")
			f.setState(func(m *catalog.Topic) {
				m.Closed = true
				m.Tier.Attached = row.isAttached
			})
			f.wantError(f.detach(f.Context(), before), row.want)
			equal(f, "discarded topics", len(f.data.Discarded()), row.discarded)
		})
	}
}

func TestFinishDeletionKeepsLogsOfBrokerThatTombstoneOmits(t *testing.T) {
	withFixture(t, func(f *fixture) {
		joinCluster(f)
		grave := catalog.Tombstone{Name: "t", ID: f.create("").Meta.ID, Partitions: 2, Brokers: []int32{2}}
		f.must(f.finishDeletionLocked(f.Context(), f.store, grave))
		equal(f, "logs", f.logCount(), 2)
	})
}
