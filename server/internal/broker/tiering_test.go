package broker

import (
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestTierChangerMakesReleasedTopicWritableOnlyByTakeover(t *testing.T) {
	for name, row := range map[string]struct {
		isDetached, takesOver bool
		want                  errcode.Code
	}{
		"released":                       {false, false, errcode.NotSupported},
		"taken back":                     {false, true, ""},
		"attached again":                 {true, false, errcode.NotSupported},
		"taken over without a local log": {true, true, ""},
	} {
		runRow(t, name, func(f *fixture) {
			f.wantCode(f.UseTransactions(f.Context(), f.create("tier=on")), "")
			_, err := f.ReleaseTopic(f.Context(), f.topic())
			f.must(err)
			if row.isDetached {
				f.must(f.DeleteTopic(f.Context(), "t", ""))
			}
			r := &request.Attach{Source: "t", TakesOver: row.takesOver}
			_, err = f.Attachments().Attach(f.Context(), r, func(string, *setting.Topic) *errcode.Error { return nil })
			f.must(err)
			equal(f, "ends", f.topic().served().Ends(f.Context()), "[3 0]")
			local, _ := f.topic().served().Extent(f.Context(), 0)
			equal(f, "has no local records", local.Start == local.End, row.isDetached)
			equal(f, "uploaded end", f.TieredPartitions(f.Context(), f.topic())[0].UploadedEnd, 3)
			equal(f, "uses transactions", f.topic().UsesTransactions(), true)
			f.wantCode(f.topic().CheckTransactions(), row.want)
			f.wantCode(f.produce(batchOf(0, 1)), row.want)
		})
	}
}

// editManifest changes the manifest of partition 0, as another cluster would.
func (f *fixture) editManifest(edit func(m *manifest.Manifest)) {
	synctest.Wait()
	folder := tier.FolderOf(f.stored().Tier.ID, 0)
	_, err := f.tiering.Bucket().ChangeManifest(f.Context(), folder, nil, func(m manifest.Manifest) (manifest.Manifest, error) {
		edit(&m)
		return m, nil
	})
	f.must(err)
}

func attachTopic(f *fixture) {
	f.setState(func(m *catalog.Topic) { m.Tier = tiercatalog.AttachedTo(m.Tier.ID) })
}

func TestSyncOwnComparesOpenLogWithManifest(t *testing.T) {
	for name, row := range map[string]struct {
		prepare               step
		uploadedEnd           record.Offset
		isMismatch, isFailure bool
	}{
		"same end":         {unchanged, 3, false, false},
		"bucket is longer": {unchanged, 4, true, false},
		"attached with records that the bucket lacks": {attachTopic, 4, true, false},
		"closed with an open transaction": {func(f *fixture) {
			openTransaction(f)
			f.setState(func(m *catalog.Topic) { m.Closed = true })
		}, 0, false, true},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("tier=on")
			row.prepare(f)
			f.editManifest(func(m *manifest.Manifest) { *m = m.Trim(row.uploadedEnd, 0) })
			got, err := f.Attachments().SyncOwn(f.Context(), tiercatalog.SyncArgs{TopicID: f.stored().ID, Tier: f.stored().Tier})
			f.must(err)
			equal(f, "is a mismatch", got.Mismatch != "", row.isMismatch)
			equal(f, "is a failure", got.Failure != "", row.isFailure)
		})
	}
}
