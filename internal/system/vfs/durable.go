package vfs

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"syscall"
)

// TmpSuffix marks an incomplete file. One that a crash has left is overwritten.
const TmpSuffix = ".tmp"

// NewSuffix takes the place of TmpSuffix for the core's own files in the data directory.
const NewSuffix = ".new"

// NameBytesMax is the longest name of a file.
const NameBytesMax = 255

// tmpOf is where the file at path is written first. A name that leaves no room for the suffix is replaced by its hash.
func tmpOf(path string) string {
	dir, name := filepath.Split(path)
	if len(name)+len(TmpSuffix) > NameBytesMax {
		sum := sha256.Sum256([]byte(name))
		name = hex.EncodeToString(sum[:])
	}
	return dir + name + TmpSuffix
}

// ReplaceOptions configure ReplaceFile. With the zero value, the file survives the process, but not the machine.
type ReplaceOptions struct {
	Mode Mode
	// SyncDirs is the number of directories to sync at the end: that of the file, and then its parents.
	SyncDirs int
	// Incomplete is the path of the file while it is written; empty: its final path with TmpSuffix.
	Incomplete string
}

// ReplaceFile makes or replaces a file, which readers see as a whole or not at all. After an error it removes the
// incomplete file, because the disk may be full. Concurrent calls need different incomplete files.
func ReplaceFile(f FS, path string, content []byte, o ReplaceOptions) error {
	incomplete := cmp.Or(o.Incomplete, tmpOf(path))
	err := WriteFile(f, incomplete, content, o.Mode)
	if err == nil {
		err = f.Replace(incomplete, path)
	}
	if err != nil {
		_ = f.Remove(incomplete) // it may not exist
		return err
	}
	if o.SyncDirs == 0 {
		return nil
	}
	return SyncDirs(f, filepath.Dir(path), o.SyncDirs-1)
}

// WriteDurably is ReplaceFile with the usual options. After a crash the file is the old or the new one, and on a nil
// return the new one.
func WriteDurably(f FS, path string, content []byte) error {
	return ReplaceFile(f, path, content, ReplaceOptions{Mode: Synced, SyncDirs: 1})
}

// WriteNew makes a new file with that content, and its bytes durable. Its name is so after a sync of the directory.
// An empty file is synced too: without a journal, as on ext2, its name can be on disk before its inode.
func WriteNew(f FS, path string, content []byte) error { return writeNew(f, path, content, Synced) }

// Mode says how a whole file is written.
type Mode int

const (
	// Unsynced content survives the process, but not the machine.
	Unsynced Mode = iota
	// Synced content is durable. Its name is so after a sync of the directory.
	Synced
	// Private is Synced for a file that only its owner may read.
	Private
)

// WriteFile removes the file at path, if there is one, and writes a new one. ext4 would flush a file that is overwritten.
func WriteFile(f FS, path string, content []byte, mode Mode) error {
	err := f.Remove(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return writeNew(f, path, content, mode)
}

func writeNew(f FS, path string, content []byte, mode Mode) error {
	flag := Create
	if mode == Private {
		flag = CreatePrivate
	}
	file, err := f.Open(path, flag)
	if err != nil {
		return err
	}
	if len(content) > 0 {
		_, err = file.WriteAt(content, 0)
	}
	if err == nil && mode != Unsynced {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// ReadFile reads a file of any size.
func ReadFile(f FS, path string) ([]byte, error) { return ReadWhole(f, path, math.MaxInt) }

// ReadWhole reads a file of at most so many bytes.
func ReadWhole(f FS, path string, most int64) ([]byte, error) {
	file, err := f.Open(path, Read)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // only read
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size > most {
		return nil, fmt.Errorf("%s: %d bytes, more than it can have", path, info.Size)
	}
	content := make([]byte, info.Size)
	if n, err := file.ReadAt(content, 0); n < len(content) {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return content, nil
}

// MakeDirs makes path with every parent that is missing, durably.
func MakeDirs(f FS, path string) error {
	_, err := f.Stat(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(path)
	if err := MakeDirs(f, parent); err != nil {
		return err
	}
	if err := f.Mkdir(path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return f.SyncDir(parent)
}

// MakeDirsVolatile makes path with every parent that is missing, without a sync. Its errors are those of os.MkdirAll.
func MakeDirsVolatile(f FS, path string) error {
	info, err := f.Stat(path)
	parent := filepath.Dir(path)
	switch {
	case err == nil && !info.Dir:
		return &fs.PathError{Op: "mkdir", Path: path, Err: syscall.ENOTDIR}
	case err == nil || parent == path:
		return err
	}
	err = MakeDirsVolatile(f, parent)
	if err == nil {
		err = f.Mkdir(path)
	}
	if errors.Is(err, fs.ErrExist) {
		if info, _ := f.Stat(path); info.Dir { // a concurrent call has made it
			return nil
		}
	}
	return err
}

// SyncDirs syncs a directory, and then so many of its parents, which makes its own name durable.
func SyncDirs(f FS, path string, parents int) error {
	for range 1 + parents {
		err := f.SyncDir(path)
		if err != nil {
			return err
		}
		path = filepath.Dir(path)
	}
	return nil
}

// MayExist returns false only if the name is certainly free. A symbolic link that leads nowhere exists.
func MayExist(f FS, path string) bool {
	_, err := f.Stat(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return true
	}
	entries, _ := f.ReadDir(filepath.Dir(path)) // the directory may be missing too
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == filepath.Base(path) })
}
