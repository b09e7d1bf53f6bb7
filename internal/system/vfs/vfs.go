// Package vfs is the file system as the core and its stores see it: a dozen calls, so that every write, sync,
// cut and rename of plugin and core can be counted, failed or lost in a test. OS is the real one.
package vfs

import (
	"io"
	"io/fs"
)

// File is an open file. Calls at explicit offsets may run concurrently.
type File interface {
	Content
	// Sync is fdatasync: on a nil return, everything written before the call is durable, with the length that reads it.
	Sync() error
	// Truncate sets the length. Blocks beyond it are given back, also those of Preallocate where the length is size already.
	Truncate(size int64) error
	// Preallocate asks for blocks for [off, off+size) without a change of the length (fallocate, KEEP_SIZE). A nil return
	// promises nothing of a write there, and an error forbids none; a disk that fills up may keep a part of them.
	Preallocate(off, size int64) error
	// Stat tells size, device and inode as the file system has them now.
	Stat() (Info, error)
	// Fd is the descriptor, or -1 for a file that has none. It stays valid until Close.
	Fd() int
	// Close releases the descriptor. A second call returns fs.ErrClosed.
	Close() error
}

// Content is what a file holds.
type Content interface {
	io.ReaderAt
	io.WriterAt // what was written of a short write is on the file
	// Size is where it ends. It costs less than Stat, and costs the next write nothing.
	Size() (int64, error)
}

// Info is what Stat tells.
type Info struct {
	Size     int64
	Blocks   int64 // bytes that it takes on the disk: less than Size where it has holes, more where blocks lie beyond its end
	Dev, Ino uint64
	Regular  bool
	Dir      bool
	Links    uint64
	// Booted: the content was last changed while the machine has been up, so no power loss tore what was written to it.
	Booted bool
}

// Flag says how Open opens.
type Flag int

const (
	// Read opens an existing file for reading.
	Read Flag = iota
	// Write opens an existing file for reading and writing.
	Write
	// Create makes a new file for reading and writing; fs.ErrExist if there is one.
	Create
	// CreatePrivate is Create for a file that only its owner may read.
	CreatePrivate
)

// Creates reports whether Open makes a new file.
func (f Flag) Creates() bool { return f == Create || f == CreatePrivate }

// FS is a file system. Paths are absolute.
type FS interface {
	Open(path string, flag Flag) (File, error)
	// Reopen gives a second descriptor of f's inode. On Linux, errors, flags and offsets are not shared.
	Reopen(f File) (File, error)
	Mkdir(path string) error
	// Rename moves oldpath to newpath and fails with fs.ErrExist where newpath exists (RENAME_NOREPLACE). On file systems
	// without that, it is atomic only if no other process creates newpath.
	Rename(oldpath, newpath string) error
	// Replace moves oldpath over newpath.
	Replace(oldpath, newpath string) error
	Remove(path string) error
	RemoveAll(path string) error
	ReadDir(path string) ([]fs.DirEntry, error)
	Stat(path string) (Info, error)
	// SyncDir makes names in the directory durable.
	SyncDir(path string) error
	// DropCache asks the kernel to forget clean pages of f from off on (POSIX_FADV_DONTNEED), so that a scan reads the disk.
	DropCache(f File, off int64) error
	// Probe fails where the file system no longer takes writes: fallocate(KEEP_SIZE) on an allocated block of f, whose first
	// byte is 0, or a write of that byte.
	Probe(f File) error
}

// Volume is what holds a path.
type Volume struct {
	Size, Free int64 // bytes; Free is what an ordinary user may still take
	Volatile   bool  // it lives in memory: nothing on it outlasts the machine's power
}

// Room is what an FS may tell of the disk below it, and OS does. One that does not counts as a disk of unknown size.
type Room interface {
	// Volume tells about the file system that holds path.
	Volume(path string) (Volume, error)
	// Allocate gives f real blocks for [0, size), and that length.
	Allocate(f File, size int64) error
}
