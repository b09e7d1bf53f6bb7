package datadir

import (
	"math"
	"syscall"
)

// spareMax is the most space that Room leaves to the topics that a broker has already.
const spareMax = 10 << 30

// Room returns how many bytes the disk can take before it is nearly full, which is negative if it is. Nearly full means
// that less than a tenth is free, and less than spareMax. A disk of unknown size has room.
func (d *Dir) Room() int64 {
	var s syscall.Statfs_t
	if syscall.Statfs(d.Path, &s) != nil || s.Blocks == 0 {
		return math.MaxInt64
	}
	block := int64(s.Bsize)
	return int64(s.Bavail)*block - min(int64(s.Blocks)*block/10, spareMax)
}
