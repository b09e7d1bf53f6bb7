package vfs

import (
	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

var _ Room = osFS{}

func (o osFS) Volume(path string) (Volume, error) {
	var st unix.Statfs_t
	if err := retry(func() error { return unix.Statfs(path, &st) }); err != nil {
		return Volume{}, pathError("statfs", path, err)
	}
	block := int64(st.Bsize)
	isVolatile := sys.IsInMemory(&st) && !o.unsynced // without syncs, a disk promises no more than memory
	return Volume{Size: int64(st.Blocks) * block, Free: int64(st.Bavail) * block, Volatile: isVolatile}, nil
}

// InPlace reports whether bytes that are written over others of f take their blocks, as on ext4 and XFS. Then a sync of them has
// nothing to tell of f itself. It is true of a file without a descriptor.
func InPlace(f File) bool {
	if f.Fd() < 0 {
		return true
	}
	var st unix.Statfs_t
	err := retry(func() error { return unix.Fstatfs(f.Fd(), &st) })
	return err == nil && sys.OverwritesInPlace(&st)
}

func (osFS) Allocate(f File, size int64) error {
	err := retry(func() error { return sys.Allocate(f.Fd(), 0, size) })
	return pathError("fallocate", "", err)
}

// KeepTimes returns a function that resets the times of f to what they are now, as far as that is permitted.
func KeepTimes(f File) (reset func()) {
	var st unix.Stat_t
	if f.Fd() < 0 || unix.Fstat(f.Fd(), &st) != nil {
		return func() {}
	}
	return func() { _ = sys.SetTimes(f.Fd(), st.Atim, st.Mtim) }
}
