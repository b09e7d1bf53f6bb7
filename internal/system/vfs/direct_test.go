package vfs_test

import (
	"bytes"
	"testing"
	"unsafe"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

func TestGrowBlocksKeepsTheContentInAlignedMemory(t *testing.T) {
	var got, want []byte
	for i, more := range []int{1, vfs.BlockBytes - 1, 1, 0, 100_000, 1 << 20} {
		got = vfs.GrowBlocks(got, more)
		address := uintptr(unsafe.Pointer(unsafe.SliceData(got)))
		isAligned := address%vfs.BlockBytes == 0 && cap(got)%vfs.BlockBytes == 0
		if !isAligned || cap(got)-len(got) < more || !bytes.Equal(got, want) {
			t.Fatalf("for %d more bytes: %d of %d bytes at %#x", more, len(got), cap(got), address)
		}
		if unsafe.SliceData(vfs.GrowBlocks(got, more)) != unsafe.SliceData(got) {
			t.Error("sufficient memory was replaced")
		}
		want = append(want, bytes.Repeat([]byte{byte(i + 1)}, more)...)
		got = append(got, want[len(got):]...)
	}
}
