package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// probeName is the file of TimeSync. Its content means nothing.
const probeName = "disk-probe"

// TimeSync returns how long the disk needs to overwrite one block durably.
func (d *Dir) TimeSync() (time.Duration, error) {
	path := filepath.Join(d.Path, probeName)
	f, err := d.FS.Open(path, vfs.Write)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = d.FS.Open(path, vfs.Create)
	}
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // the sync has reported the errors
	block := make([]byte, vfs.BlockBytes)
	begin := time.Now()
	if _, err := f.WriteAt(block, 0); err != nil {
		return 0, err
	}
	err = f.Sync()
	return time.Since(begin), err
}
