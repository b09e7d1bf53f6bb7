package vfs_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
)

func TestReplaceFileSyncsOnlyWhatItsOptionsName(t *testing.T) {
	for _, test := range []struct {
		name        string
		options     vfs.ReplaceOptions
		files, dirs int
	}{
		{"volatile", vfs.ReplaceOptions{}, 0, 0},
		{"content", vfs.ReplaceOptions{Mode: vfs.Synced}, 1, 0},
		{"directory and parent", vfs.ReplaceOptions{Mode: vfs.Private, SyncDirs: 2}, 1, 2},
	} {
		fsys := faultfs.New(vfs.OS())
		err := vfs.ReplaceFile(fsys, filepath.Join(t.TempDir(), "f"), []byte("new"), test.options)
		files := len(fsys.Calls(faultfs.On(faultfs.Sync, "*")))
		dirs := len(fsys.Calls(faultfs.On(faultfs.SyncDir, "*")))
		if err != nil || files != test.files || dirs != test.dirs {
			t.Errorf("%s: %d files and %d directories were synced: %v", test.name, files, dirs, err)
		}
	}
}

func TestReplaceFileLeavesOnlyTheOldFileAfterAnError(t *testing.T) {
	fsys := faultfs.New(vfs.OS())
	path := filepath.Join(t.TempDir(), "f")
	if err := vfs.WriteDurably(fsys, path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	fsys.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Write, "*"), Short: 1, Err: syscall.ENOSPC})
	err := vfs.WriteDurably(fsys, path, []byte("new"))
	content, _ := os.ReadFile(path)
	names, _ := os.ReadDir(filepath.Dir(path))
	if !errors.Is(err, syscall.ENOSPC) || string(content) != "old" || len(names) != 1 {
		t.Errorf("content %q, files %v: %v", content, names, err)
	}
}
