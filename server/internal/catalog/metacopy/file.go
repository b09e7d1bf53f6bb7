package metacopy

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// FileName is the copy's file in the data directory. Each of its parts is JSON in a gzip member, which adds a checksum:
//
//	Copy | delta | delta | ...
//
// Saver.Seal leaves no deltas.
const FileName = "metadata-copy.json.gz"

const (
	// formatVersion is the version of the Copy's JSON.
	formatVersion = 1
	// deltaBytesMin is the room for deltas after a small Copy. A larger one has its own size as room, so the rewrites add a
	// constant cost to each change.
	deltaBytesMin = 64 << 10
	// memberStart is the beginning of each gzip member.
	memberStart = "\x1f\x8b\x08"
)

// file writes the copies of one process.
type file struct {
	data    *datadir.Dir
	packer  *gzip.Writer // kept, because a new one allocates a megabyte
	size    int64
	sizeMax int64 // from here on the next save rewrites the file
}

func newFile(data *datadir.Dir) *file {
	packer, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return &file{data: data, packer: packer}
}

// save makes c durable. d leads to it from the copy of the last call, or is nil.
func (f *file) save(c *Copy, d *delta) error {
	if d != nil && f.size < f.sizeMax {
		packed := f.pack(d)
		if err := f.data.Append(FileName, f.size, packed); err == nil { // otherwise the rewrite repairs it, or fails too
			f.size += int64(len(packed))
			return nil
		}
	}
	packed := f.pack(c)
	f.size = int64(len(packed))
	f.sizeMax = 0
	err := f.data.WritePrivate(FileName, string(packed)) // it has the cluster's secret
	if err == nil {
		f.sizeMax = f.size + max(f.size, deltaBytesMin)
	}
	return err
}

// pack cannot fail, because it writes texts and numbers to memory.
func (f *file) pack(part any) []byte {
	var packed bytes.Buffer
	f.packer.Reset(&packed)
	_ = json.NewEncoder(f.packer).Encode(part)
	_ = f.packer.Close()
	return packed.Bytes()
}

// unpack decodes the first member, and returns the bytes after it.
func unpack(packed []byte, part any) (rest []byte, _ error) {
	source := bytes.NewReader(packed)
	unpacker, err := gzip.NewReader(source)
	if err != nil {
		return nil, err
	}
	unpacker.Multistream(false)
	text, err := io.ReadAll(unpacker)
	if err != nil {
		return nil, err
	}
	return packed[len(packed)-source.Len():], json.Unmarshal(text, part)
}

// hasDelta reports whether a valid delta begins at any byte.
func hasDelta(packed []byte) bool {
	for i := range packed {
		if !bytes.HasPrefix(packed[i:], []byte(memberStart)) {
			continue
		}
		if _, err := unpack(packed[i:], new(delta)); err == nil {
			return true
		}
	}
	return false
}

// load returns the copy in a directory, or nil if there is none. A crash explains an invalid last delta, and no other
// damage. If the mark has named that delta as saved, the directory counts as restored.
func load(data *datadir.Dir, log *slog.Logger) (*Copy, error) {
	path := filepath.Join(data.Path, FileName)
	packed, err := vfs.ReadFile(data.FS, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	c := new(Copy)
	packed, err = unpack(packed, c)
	if err != nil {
		return nil, errDamaged(path, err)
	}
	if c.V > formatVersion {
		return nil, fmt.Errorf("%s has version %d, and this server reads up to %d: start a newer version", path, c.V, formatVersion)
	}
	for len(packed) > 0 {
		var d delta
		rest, err := unpack(packed, &d)
		if err != nil && hasDelta(packed) {
			return nil, errDamaged(path, err)
		}
		if err != nil {
			log.Warn("the last change in the copy of the metadata is incomplete, and is left out", "file", path, "bytes", len(packed), "err", err)
			break
		}
		c = c.apply(&d)
		packed = rest
	}
	return c, nil
}

func errDamaged(path string, cause error) error {
	return fmt.Errorf("%s is damaged (%w): remove it, and the directory counts as one from a backup: "+
		"partitions with one replica then need trunkline cluster elect --unclean", path, cause)
}
