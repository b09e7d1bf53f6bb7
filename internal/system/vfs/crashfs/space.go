package crashfs

import "syscall"

// unlimitedBytes is the size of a file system that no test fills.
const unlimitedBytes = 1 << 40

// space counts the bytes of a Disk. A hole in a file counts as if it were written.
type space struct {
	size   int64
	files  int64 // the sum of node.taken
	filled int64 // taken by Disk.Fill
}

// freeBytes is a multiple of blockBytes. The caller has f.mu, as for all functions of this file.
func (f *FS) freeBytes() int64 {
	if f.space == nil {
		return unlimitedBytes
	}
	return max(0, f.space.size-f.space.files-f.space.filled) / blockBytes * blockBytes
}

// checkRoom returns ENOSPC if n cannot have blocks up to end.
func (f *FS) checkRoom(n *node, end int64) error {
	if end > n.taken+f.freeBytes() {
		return syscall.ENOSPC
	}
	return nil
}

// count updates the space that n takes. A removed file keeps its blocks while it is open.
func (f *FS) count(n *node) {
	if f.space == nil {
		return
	}
	f.space.files -= n.taken
	switch {
	case n.links == 0 && n.handles == 0:
		n.taken = 0
	case n.isDir():
		n.taken = blockBytes
	default:
		n.taken = wholeBlocks(max(n.data.size, n.ahead))
	}
	f.space.files += n.taken
}

func (f *FS) countTree(n *node) {
	f.count(n)
	for _, child := range n.names {
		f.countTree(child)
	}
}
