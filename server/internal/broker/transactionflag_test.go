package broker

import (
	"context"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestStoreFlagsKeepsFileUntilCopyOfMetadataIsSaved(t *testing.T) {
	withFixture(t, func(f *fixture) {
		joinCluster(f)
		id := f.create("").Meta.ID
		f.must(f.flagOwn(f.Context(), flagArgs{TopicID: id, OnlyDisk: true}))
		equal(f, "flag in memory", f.topic().UsesTransactions(), false)
		f.wantError(f.changes.run(f.Context(), f.storeFlagsLocked), context.DeadlineExceeded)
		meta, err := catalog.Get(f.Context(), f.store, "t")
		f.must(err)
		equal(f, "flag in the store", meta.Transactions, true)
		equal(f, "flags on the disk", f.metadata.unstored.list(), []string{id})
	})
}
