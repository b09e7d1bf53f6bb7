package dedup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// A tiered log can evict a batch within a second, while its producer still retries. So before each eviction, the file
// <topic id>/<partition>.evicted is replaced. It describes the log below end. Header has the details.
//
//	0     4             8     16                    20
//	+-----+-------------+-----+---------------------+----------------+--------------------------------+
//	| crc | version = 1 | end | length of the table | sequence.Table | last markers, of txnstate      |
//	+-----+-------------+-----+---------------------+----------------+--------------------------------+
//
// An empty file means the same as none.
var evictedHeader = Header{Version: 1, Bytes: 20}

// evictedFile is the state of that file.
type evictedFile struct {
	mu        iolock.Mutex // held while the file is read or written
	isUnsaved bool         // the last write has failed
	unsaved   []byte       // its content
}

func (d Dir) evictedPath(p storage.Partition) string {
	return filepath.Join(d.Path, p.TopicID, fmt.Sprintf("%d.evicted", p.ID))
}

// Evicted returns the argument of ImportEvicted for the log below an offset.
func (s *State) Evicted(end record.Offset, markers []byte) []byte {
	older := s.Producers.Below(end)
	b := older.Encode(make([]byte, evictedHeader.Bytes))
	tableBytes := len(b) - evictedHeader.Bytes
	if tableBytes == 0 && len(markers) == 0 {
		return nil
	}
	binary.BigEndian.PutUint64(b[8:], uint64(end))
	b = append(b, markers...)
	evictedHeader.Seal(b, tableBytes)
	return b
}

// ExportEvicted returns the producers of evicted batches, for a replica that has never had these.
func (t *Tracker) ExportEvicted() ([]byte, error) {
	t.evicted.mu.Lock()
	defer t.evicted.mu.Unlock()
	if t.evicted.isUnsaved || t.opt.Dir.Path == "" {
		return t.evicted.unsaved, nil
	}
	file := t.opt.Dir.evictedPath(t.opt.Name)
	b, err := vfs.ReadFile(t.opt.Dir.FS, file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil, fmt.Errorf("read the producers of evicted records: %w", err)
	}
	if _, _, err := evictedHeader.Split(b); err != nil && len(b) > 0 {
		t.opt.Logger.Warn("producers of evicted records cannot be read; their retries may be stored again", "file", file, "err", err)
		return nil, nil
	}
	return b, nil
}

// ImportEvicted replaces the producers of evicted batches. The next rebuild uses them. A failed write is no error, because
// an eviction must also work on a full disk.
func (t *Tracker) ImportEvicted(b []byte) error {
	if len(b) > 0 {
		if _, _, err := evictedHeader.Split(b); err != nil {
			return fmt.Errorf("check the producers of evicted records: %w", err)
		}
	} else if before, err := t.ExportEvicted(); err == nil && len(before) == 0 {
		return nil
	}
	t.evicted.mu.Lock()
	t.evicted.isUnsaved = true
	t.evicted.unsaved = b
	t.evicted.mu.Unlock()
	t.SaveEvicted()
	return nil
}

// SaveEvicted repeats the write of ImportEvicted if that has failed.
func (t *Tracker) SaveEvicted() {
	t.evicted.mu.Lock()
	defer t.evicted.mu.Unlock()
	if !t.evicted.isUnsaved || t.opt.Dir.Path == "" {
		return
	}
	err := t.opt.Watch(func() error {
		return datadir.WritePartitionFile(t.opt.Dir.FS, t.opt.Dir.evictedPath(t.opt.Name), t.evicted.unsaved)
	})
	if err != nil {
		t.opt.Logger.Warn("producers of evicted records were not saved; will retry", "partition", t.opt.Name.Address(), "err", err)
		return
	}
	t.evicted.isUnsaved = false
	t.evicted.unsaved = nil
}

// EvictedMarkers returns the markers that State.Evicted has got, or nil.
func (t *Tracker) EvictedMarkers() ([]byte, error) {
	b, err := t.ExportEvicted()
	if len(b) == 0 {
		return nil, err
	}
	_, markers, err := evictedHeader.Split(b)
	return markers, err
}

// addEvicted gives an empty state the producers before its end. It ignores a file that ends earlier, because outdated
// sequence numbers would refuse correct batches.
func (t *Tracker) addEvicted(s *State) error {
	b, err := t.ExportEvicted()
	if len(b) == 0 || record.Offset(binary.BigEndian.Uint64(b[8:])) < s.end {
		return err
	}
	table, _, _ := evictedHeader.Split(b) // ExportEvicted has checked it
	var saved sequence.Table
	err = saved.Decode(table)
	s.Producers = saved.Below(s.end)
	return err
}
