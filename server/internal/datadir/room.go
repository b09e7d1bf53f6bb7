package datadir

import (
	"math"

	"github.com/trunkline-mq/trunkline/internal/vfs"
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
func (d *Dir) Disk() (free, size int64) {
	room, ok := d.FS.(vfs.Room)
	if !ok {
		return 0, 0
	}
	volume, err := room.Volume(d.Path)
	if err != nil {
		return 0, 0
	}
	return volume.Free, volume.Size
}
