//go:build !portable

package vfs_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

func TestWritesAfterBypassCacheReachOtherReaders(t *testing.T) {
	const size = 1 << 20
	for name, row := range map[string]struct {
		parent string
		bytes  int
	}{
		"disk":                 {t.TempDir(), size},
		"tmpfs":                {"/dev/shm", size},
		"the trial read fails": {t.TempDir(), 0},
	} {
		t.Run(name, func(t *testing.T) {
			dir, err := os.MkdirTemp(row.parent, "direct")
			if err != nil {
				t.Skip(err)
			}
			defer os.RemoveAll(dir)
			path := filepath.Join(dir, "file")
			if err := os.WriteFile(path, make([]byte, row.bytes), 0o600); err != nil {
				t.Fatal(err)
			}
			file, err := vfs.OS().Open(path, vfs.Write)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			vfs.BypassCache(file)
			flags, err := unix.FcntlInt(uintptr(file.Fd()), unix.F_GETFL, 0)
			isDirect := flags&unix.O_DIRECT != 0
			if err != nil || vfs.InPlace(file) && isDirect != (row.bytes > 0) {
				t.Errorf("O_DIRECT is %t; %v", isDirect, err)
			}
			blocks := append(vfs.GrowBlocks(nil, size), bytes.Repeat([]byte("x"), size)...)
			_, err = file.WriteAt(blocks, vfs.BlockBytes)
			got, readErr := os.ReadFile(path)
			if err := errors.Join(err, readErr, file.Sync()); err != nil || !bytes.Equal(got[vfs.BlockBytes:], blocks) {
				t.Errorf("the file lacks the written blocks; %v", err)
			}
		})
	}
}
