package cleaner

import (
	"bytes"
	"log/slog"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestProgressFilesRoundTripAndIgnoreDamagedData(t *testing.T) {
	var logged bytes.Buffer
	d := ProgressFiles{datadir.PartitionDir{FS: vfs.OS(), Path: t.TempDir()}, slog.New(slog.NewTextHandler(&logged, nil))}
	p := storage.Partition{TopicID: "id", ID: 3}
	expect := func(err error, want commitlog.Progress) {
		t.Helper()
		if got, loadErr := d.Load(p); err != nil || loadErr != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v, %v, %v; want %v", got, err, loadErr, want)
		}
	}
	var none commitlog.Progress
	saved := commitlog.Progress{Cleaned: 17, Reach: 20, Passes: []commitlog.Pass{{Cleaned: 9, Time: time.Unix(1e9, 0).UTC()}}}
	expect(d.Save(p, none), none)
	expect(d.Save(p, saved), saved)
	expect(d.Save(p, none), none)
	expect(d.Save(p, saved), saved)
	text, _ := os.ReadFile(d.file(p))
	expect(os.WriteFile(d.file(p), bytes.Replace(text, []byte(":17,"), []byte(":18,"), 1), 0o644), none)
	if !bytes.Contains(logged.Bytes(), []byte("is damaged")) {
		t.Errorf("the log has %q", &logged)
	}
}
