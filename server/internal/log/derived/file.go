package derived

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"path/filepath"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Files says where the derived state of one replica is saved.
type Files struct {
	Name   storage.Partition
	Dir    datadir.PartitionDir
	Logger *slog.Logger
	// Watch runs each write and returns its error, so that a failing disk is noticed. It may be nil.
	Watch func(write func() error) error
	// BorrowReserve makes the store release the space that it keeps for a full disk. It may be nil.
	BorrowReserve func() error
}

// Path returns the replica's file with a suffix.
func (f *Files) Path(suffix string) string { return f.Dir.File(f.Name, suffix) }

// Write runs a write under Watch.
func (f *Files) Write(write func() error) error {
	if f.Watch == nil {
		return write()
	}
	return f.Watch(write)
}

// WriteUrgent is Write for state that cannot be rebuilt from the log. On a full disk, it uses the store's reserve.
func (f *Files) WriteUrgent(write func() error) error {
	return f.Write(func() error {
		err := write()
		isFull := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
		if !isFull || f.BorrowReserve == nil {
			return err
		}
		_ = f.BorrowReserve() // after a failure, the write reports the full disk again
		return write()
	})
}

// replace durably replaces a file.
func (f *Files) replace(path string, content []byte) error {
	return f.Write(func() error { return datadir.WritePartitionFile(f.Dir.FS, path, content) })
}

// writeUnsynced writes a file that can be rebuilt from the log. It removes the file after a failure, because the disk may
// be full.
func (f *Files) writeUnsynced(path string, content []byte) error {
	return f.Write(func() error {
		err := vfs.MakeDirsVolatile(f.Dir.FS, filepath.Dir(path))
		if err == nil {
			err = vfs.WriteFile(f.Dir.FS, path, content, vfs.Unsynced)
		}
		if err != nil {
			_ = f.Dir.FS.Remove(path) // a part of a file fails its checksum
		}
		return err
	})
}

// Header is the layout of the start of a file. It begins with a checksum and the version, and ends with the length of the
// first of two sections. Each of these numbers has four bytes.
type Header struct {
	Version uint32
	Bytes   int
}

// Checksum returns the CRC-32C of all bytes except the first four, in which it is stored.
func Checksum(file []byte) uint32 {
	return crc32.Checksum(file[4:], crc32.MakeTable(crc32.Castagnoli))
}

// Seal sets the numbers of the header in a file whose other bytes are final.
func (h Header) Seal(file []byte, firstBytes int) {
	be := binary.BigEndian
	be.PutUint32(file[4:], h.Version)
	be.PutUint32(file[h.Bytes-4:], uint32(firstBytes))
	be.PutUint32(file, Checksum(file))
}

// Split checks a file, and returns its sections.
func (h Header) Split(file []byte) (first, second []byte, _ error) {
	be := binary.BigEndian
	if len(file) < h.Bytes || be.Uint32(file) != Checksum(file) {
		return nil, nil, errors.New("it fails its checksum")
	}
	if version := be.Uint32(file[4:]); version != h.Version {
		return nil, nil, fmt.Errorf("it has version %d", version)
	}
	sections := file[h.Bytes:]
	firstBytes := be.Uint32(file[h.Bytes-4:])
	if int64(firstBytes) > int64(len(sections)) {
		return nil, nil, errors.New("it has an impossible length")
	}
	return sections[:firstBytes], sections[firstBytes:], nil
}
