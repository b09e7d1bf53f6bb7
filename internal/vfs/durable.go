package vfs

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// TmpSuffix marks an incomplete file. One that a crash has left is overwritten.
const TmpSuffix = ".tmp"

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

// WriteDurably replaces the file at path: after a crash it is either the old or the new one, and on a nil return the new
// one. One goroutine at a time may write a path.
func WriteDurably(f FS, path string, content []byte) error {
	tmp := tmpOf(path)
	if err := f.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := WriteNew(f, tmp, content); err != nil {
		return err
	}
	if err := f.Replace(tmp, path); err != nil {
		return err
	}
	return f.SyncDir(filepath.Dir(path))
}

// WriteNew makes a new file with that content, and its bytes durable. Its name is so after a sync of the directory.
// An empty file is synced too: without a journal, as on ext2, its name can be on disk before its inode.
func WriteNew(f FS, path string, content []byte) error {
	file, err := f.Open(path, Create)
	if err != nil {
		return err
	}
	if len(content) > 0 {
		_, err = file.WriteAt(content, 0)
	}
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// WriteVolatile makes or replaces a file as a whole, without a sync: it survives the process, but not the machine.
func WriteVolatile(f FS, path string, content []byte) error {
	tmp := tmpOf(path)
	if err := f.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := f.Open(tmp, Create)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(content, 0)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	return f.Replace(tmp, path)
}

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
