package derived

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

func TestKeeperIgnoresARebuildFromBeforeDrop(t *testing.T) {
	var k Keeper[string]
	release := make(chan struct{})
	k.Start(func(ctx context.Context, report Report[string]) {
		<-release
		if ctx.Err() == nil || report(new("old"), nil) {
			t.Error("the rebuild was not cancelled, or its state was accepted")
		}
	}, false)
	k.Drop()
	err := k.Await(func(_ context.Context, report Report[string]) { report(new("new"), nil) }, time.Hour, nil)
	close(release)
	k.Stop()
	if err != nil || *k.Load() != "new" {
		t.Errorf("the new state is missing: %v", err)
	}
	k.Drop()
	if err := k.Await(nil, time.Hour, nil); !errors.Is(err, ErrStopped) {
		t.Errorf("after Stop: %v", err)
	}
}

func tempFiles(t *testing.T) Files {
	return Files{
		Name: storage.Partition{TopicID: "id", ID: 3},
		Dir:  datadir.PartitionDir{FS: vfs.OS(), Path: t.TempDir()}, Logger: slog.New(slog.DiscardHandler),
	}
}

func TestSaveKeepsTheRestoredCheckpoint(t *testing.T) {
	files := tempFiles(t)
	c := Checkpoints[string]{Prefix: "test.", Decode: func(b []byte) (*string, error) { return new(string(b)), nil }}
	for _, content := range []string{"a", "b", "c"} {
		_, rotation, _ := c.Restore(&files, func(_, _ *string) (Verdict, error) { return Use, nil })
		rotation.UnsavedBytes = 1
		c.Save(&files, &rotation, func() []byte { return []byte(content) })
	}
	for name, want := range map[string]string{"3.test.0": "c", "3.test.1": "b"} {
		if got, err := os.ReadFile(filepath.Join(files.Dir.Path, "id", name)); string(got) != want {
			t.Errorf("%s has %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestEvictedKeepsASummaryUntilTheDiskHasRoom(t *testing.T) {
	expect := func(e *Evicted) {
		t.Helper()
		if s, err := e.Load(); err != nil || s.End != 7 || string(s.Producers) != "p" || string(s.Markers) != "m" {
			t.Errorf("got %+v, %v", s, err)
		}
	}
	e := &Evicted{Files: tempFiles(t)}
	e.Files.Watch = func(func() error) error { return syscall.ENOSPC }
	e.Store(Summary{End: 7, Producers: []byte("p"), Markers: []byte("m")})
	expect(e)
	e.Files.Watch = nil
	e.Save()
	expect(&Evicted{Files: e.Files})
}
