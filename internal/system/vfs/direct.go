package vfs

import (
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// BlockBytes is the alignment of memory, positions and sizes after BypassCache.
const BlockBytes = 4 << 10

// BypassCache makes reads and writes of f go directly to the disk (O_DIRECT), which saves a copy. They still need a sync. It
// has no effect if the file system or the disk does not support that. f must have at least one block, and no concurrent users.
func BypassCache(f File) {
	file, ok := f.(*osFile)
	if !ok {
		return
	}
	if sys.SetDirect(file.fd) != nil {
		return
	}
	if _, err := file.ReadAt(GrowBlocks(nil, BlockBytes)[:BlockBytes], 0); err != nil { // the disk has larger sectors
		_, _ = unix.FcntlInt(uintptr(file.fd), unix.F_SETFL, 0) // after an error, writes fail like this read
		return
	}
	file.direct = true
	_ = sys.DropCache(file.fd, 0) // otherwise the first write of each block drops its page
}

// GrowBlocks is slices.Grow for aligned memory whose capacity is whole blocks. b is nil or begins an earlier result.
func GrowBlocks(b []byte, more int) []byte {
	if len(b)+more <= cap(b) {
		return b
	}
	size := max(2*cap(b), BlockBytes)
	for size < len(b)+more {
		size *= 2
	}
	memory := make([]byte, size+BlockBytes)
	start := int(-uintptr(unsafe.Pointer(&memory[0])) % BlockBytes)
	return append(memory[start:start:start+size], b...)
}
