package quorum

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// Replicas fill all disks at the same time, and deleting a topic is a change of the metadata. A voter therefore holds
// disk space in a file, and releases it when the disk is full.
const (
	reserveName = "reserve"
	// reserveBytes covers one of etcd's log files, which have 64 MB, and some growth of the database.
	reserveBytes = 80 << 20
	// sliceBytes is released at a time. It is less than the storage plugin needs to accept records again, so that
	// records do not use up the reserve.
	sliceBytes = 768 << 10
)

// adjustReserve releases a slice if the disk is full, and everything if the member is starved. With mayGrow, it takes at
// most a quarter of the available space for the reserve.
func adjustReserve(dir string, starved, mayGrow bool) error {
	flags := os.O_WRONLY
	if mayGrow {
		flags |= os.O_CREATE
	}
	f, err := os.OpenFile(filepath.Join(dir, reserveName), flags, 0o600)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // the file has no contents
	fd := int(f.Fd())
	var file unix.Stat_t
	var disk unix.Statfs_t
	if err := errors.Join(unix.Fstat(fd, &file), unix.Fstatfs(fd, &disk)); err != nil {
		return err
	}
	free := int64(disk.Bavail) * int64(disk.Bsize)
	wanted := min(reserveBytes, (free+file.Size)/4)
	switch {
	case starved:
		return f.Truncate(0)
	case free < sliceBytes && sys.Allocate(fd, file.Size, sliceBytes) == nil: // root may use more than is reported
		return f.Truncate(file.Size)
	case free < sliceBytes:
		return f.Truncate(max(file.Size-sliceBytes, 0))
	case mayGrow && !sys.Portable && wanted >= file.Size+sliceBytes:
		return sys.Allocate(fd, 0, wanted)
	}
	return nil
}
