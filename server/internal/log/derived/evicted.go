package derived

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// A work queue or a tiered log can delete a batch while its producer still retries. So before a deletion, the file
// <topic id>/<partition>.evicted is replaced. It describes the log below end. Header has the details.
//
//	0     4             8     16                    20
//	+-----+-------------+-----+---------------------+----------------+--------------------------------+
//	| crc | version = 1 | end | length of the table | sequence.Table | last markers, of txnstate      |
//	+-----+-------------+-----+---------------------+----------------+--------------------------------+
//
// An empty file means the same as none.
var evictedHeader = Header{Version: 1, Bytes: 20}

const evictedSuffix = "evicted"

// Summary is what a replica keeps of the records below End when it deletes them. The log may still have some of them.
type Summary struct {
	End       record.Offset
	Producers []byte // encoded by package dedup
	Markers   []byte // encoded by package txnstate
}

// Evicted stores the Summary of one replica. It is safe for concurrent use.
type Evicted struct {
	Files Files

	mu        iolock.Mutex // held while the file is read or written
	isUnsaved bool         // the last write has failed
	unsaved   []byte       // its content
}

// Store replaces the summary, as Import does.
func (e *Evicted) Store(s Summary) {
	var b []byte
	if len(s.Producers)+len(s.Markers) > 0 {
		b = slices.Concat(make([]byte, evictedHeader.Bytes), s.Producers, s.Markers)
		binary.BigEndian.PutUint64(b[8:], uint64(s.End))
		evictedHeader.Seal(b, len(s.Producers))
	}
	_ = e.Import(b) // it refuses only damaged content
}

// Load returns the zero Summary if nothing is stored, or if e is nil.
func (e *Evicted) Load() (s Summary, _ error) {
	if e == nil {
		return s, nil
	}
	b, err := e.Export()
	if len(b) == 0 {
		return s, err
	}
	s.End = record.Offset(binary.BigEndian.Uint64(b[8:])) // Export has checked the length
	s.Producers, s.Markers, err = evictedHeader.Split(b)
	return s, err
}

// Export returns the producers of evicted batches, for a replica that has never had the batches.
func (e *Evicted) Export() ([]byte, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.isUnsaved || e.Files.Dir.Path == "" {
		return e.unsaved, nil
	}
	file := e.Files.Path(evictedSuffix)
	b, err := vfs.ReadFile(e.Files.Dir.FS, file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil, fmt.Errorf("read the producers of evicted records: %w", err)
	}
	if _, _, err := evictedHeader.Split(b); err != nil && len(b) > 0 {
		e.Files.Logger.Warn("producers of evicted records cannot be read; their retries may be stored again", "file", file, "err", err)
		return nil, nil
	}
	return b, nil
}

// Import replaces the producers of evicted batches. The next rebuild uses them. A failed write is not an error, because
// an eviction must also work on a full disk whose reserve is used up.
func (e *Evicted) Import(b []byte) error {
	if len(b) > 0 {
		if _, _, err := evictedHeader.Split(b); err != nil {
			return fmt.Errorf("check the producers of evicted records: %w", err)
		}
	} else if before, err := e.Export(); err == nil && len(before) == 0 {
		return nil
	}
	e.mu.Lock()
	e.isUnsaved = true
	e.unsaved = b
	e.mu.Unlock()
	e.Save()
	return nil
}

// Save repeats the write of Import if that has failed.
func (e *Evicted) Save() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.isUnsaved || e.Files.Dir.Path == "" {
		return
	}
	err := e.Files.WriteUrgent(func() error {
		return datadir.WritePartitionFile(e.Files.Dir.FS, e.Files.Path(evictedSuffix), e.unsaved)
	})
	if err != nil {
		e.Files.Logger.Warn("producers of evicted records were not saved; will retry", "partition", e.Files.Name.Address(), "err", err)
		return
	}
	e.isUnsaved = false
	e.unsaved = nil
}
