package dedup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/vfs"
)

// Header is the layout of the start of a snapshot, or of a checkpoint of package txnstate. It begins with a checksum and
// the version, and ends with the length of the first of two sections. Each of these numbers has four bytes.
type Header struct {
	Version uint32
	Bytes   int
}

func checksum(file []byte) uint32 {
	return crc32.Checksum(file[4:], crc32.MakeTable(crc32.Castagnoli))
}

// Seal sets these numbers in a file whose other bytes are final.
func (h Header) Seal(file []byte, firstBytes int) {
	be := binary.BigEndian
	be.PutUint32(file[4:], h.Version)
	be.PutUint32(file[h.Bytes-4:], uint32(firstBytes))
	be.PutUint32(file, checksum(file))
}

// Split checks a file, and returns its sections.
func (h Header) Split(file []byte) (first, second []byte, _ error) {
	be := binary.BigEndian
	if len(file) < h.Bytes || be.Uint32(file) != checksum(file) {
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

// WriteUnsynced writes a file that can be rebuilt from the log. It removes the file after a failure, because the disk may
// be full.
func (d Dir) WriteUnsynced(path string, file []byte) error {
	err := vfs.MakeDirsVolatile(d.FS, filepath.Dir(path))
	if err == nil {
		err = vfs.WriteFile(d.FS, path, file, vfs.Unsynced)
	}
	if err != nil {
		_ = d.FS.Remove(path) // a part of a file fails its checksum
	}
	return err
}
