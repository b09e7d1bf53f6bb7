package datadir

import (
	"math"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// spareMax is the most space that Room leaves to the topics that a broker has already.
const spareMax = 10 << 30

// Room returns how many bytes the disk can take before it is nearly full, which is negative if it is. Nearly full means
// that less than a tenth is free, and less than spareMax. A disk of unknown size has room.
func (d *Dir) Room() int64 {
	free, size := d.Disk()
	if size == 0 {
		return math.MaxInt64
	}
	return free - min(size/10, spareMax)
}

// Disk returns the free bytes and the size of the directory's disk, or zeros if they are unknown.
func (d *Dir) Disk() (free, size int64) { return d.diskOf(d.Path) }

// LogDisk is Disk for the logs of the default store, which may have a mount of their own.
func (d *Dir) LogDisk() (free, size int64) {
	free, size = d.diskOf(filepath.Join(d.Path, "logs"))
	if size == 0 { // the store has not started yet
		return d.Disk()
	}
	return free, size
}

func (d *Dir) diskOf(path string) (free, size int64) {
	room, ok := d.FS.(vfs.Room)
	if !ok {
		return 0, 0
	}
	volume, err := room.Volume(path)
	if err != nil {
		return 0, 0
	}
	return volume.Free, volume.Size
}

// fullBytes is the free space below which the store of logs does not resume after a full disk.
const fullBytes = 2 << 20

// IsFull reports whether LogDisk has next to no free space.
func (d *Dir) IsFull() bool {
	free, size := d.LogDisk()
	return size > 0 && free < fullBytes
}
