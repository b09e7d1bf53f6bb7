package metacopy

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// The saver's loop is not started, so no watcher advances the copy's position before the change is read.
func TestCopyWithAChangeIsAheadOfAStoreWithoutIt(t *testing.T) {
	ctx, quiet := t.Context(), slog.New(slog.DiscardHandler)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta"), Logger: quiet})
	must(err)
	defer store.Close()
	sv, err := Open(Options{Data: &datadir.Dir{FS: vfs.OS(), Path: t.TempDir(), ClusterID: "c", ID: "d"}, Logger: quiet})
	must(err)
	must(sv.Begin(ctx, store, catalog.Cluster{ID: "c"}))
	backup, err := store.List(ctx, "/")
	must(err)

	_, err = store.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: "/topics/t", Value: []byte("{}")}}})
	must(err)
	must(sv.update(ctx, false))
	if older := newCopy(sv.cluster, backup); sv.saved.Keys["/topics/t"] == "" || older.lacks([]report{{Copy: &sv.saved.Position}}) != 1 {
		t.Errorf("the copy has %v at %v, and the older store is at %v", sv.saved.Keys, sv.saved.Versions, older.Versions)
	}
}
