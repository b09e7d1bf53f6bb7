//go:build linux && !portable

package vfs_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

func TestShrinkTruncatesOnlyUnsharedFiles(t *testing.T) {
	const size = 9 << 20
	dir, elsewhere := t.TempDir(), t.TempDir()
	if v, err := vfs.OS().(vfs.Room).Volume(dir); err != nil || v.Free < v.Size/9 {
		t.Skip("the disk is nearly full, so nothing is cut", err)
	}
	alone, open, linked, target := filepath.Join(dir, "alone"), filepath.Join(dir, "open"), filepath.Join(dir, "linked"), filepath.Join(elsewhere, "target")
	want := map[string]int64{alone: 0, open: size, linked: size, target: size}
	for path := range want {
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, size)); err != nil {
			t.Fatal(err)
		}
	}
	reader, err := os.Open(open)
	err = errors.Join(err, os.Link(linked, filepath.Join(elsewhere, "backup")),
		os.Symlink(target, filepath.Join(dir, "file")), os.Symlink(elsewhere, filepath.Join(dir, "directory")))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = reader.Close() }()
	vfs.OS().(vfs.Shrinker).Shrink(t.Context(), dir)
	vfs.OS().(vfs.Shrinker).Shrink(t.Context(), filepath.Join(dir, "directory"))
	for path, size := range want {
		if info, err := os.Stat(path); err != nil {
			t.Error(err)
		} else if info.Size() != size {
			t.Errorf("%s has %d bytes, want %d", filepath.Base(path), info.Size(), size)
		}
	}
}
