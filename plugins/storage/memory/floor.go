package memory

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// segmentRecords is the largest number of records in a segment, so that a floor can be above everything that the
	// core writes before the next call.
	segmentRecords = 1 << 20
	// floorAhead is how far ahead a floor is written, so that most rolls need not write it. A partition may skip that
	// many offsets when its server is killed. A server that shuts down leaves no gap.
	floorAhead = 4 * segmentRecords
	// floorBytesMax is more than a floor's file can have.
	floorBytesMax = 256
)

// floors are the small files that outlive a server, one a partition:
//
//	1 <topic id> <floor>
//
// A partition in memory never uses an offset twice. The floor is written ahead of the log, because the end in the last
// note may be a second old.
type floors struct {
	fs  vfs.FS
	dir string
}

func (f floors) path(p storage.Partition) string { return filepath.Join(f.dir, p.String()) }

// write makes the floor durable.
func (f floors) write(p storage.Partition, floor record.Offset) error {
	if err := vfs.WriteDurably(f.fs, f.path(p), fmt.Appendf(nil, "1 %s %d\n", p.TopicID, floor)); err != nil {
		return fmt.Errorf("floor of %s: %w", p, err)
	}
	return nil
}

// read returns the floor, or ErrDataMissing if there is none for this topic. If the file is damaged, it returns
// lostFloor.
func (f floors) read(p storage.Partition) (record.Offset, error) {
	text, err := vfs.ReadWhole(f.fs, f.path(p), floorBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, storage.ErrDataMissing
	}
	if err != nil {
		return 0, fmt.Errorf("floor of %s: %w", p, err)
	}
	var format int
	var id string
	var floor record.Offset
	n, err := fmt.Sscanf(string(text), "%d %s %d\n", &format, &id, &floor)
	switch {
	case n > 0 && format > 1:
		return 0, fmt.Errorf("floor of %s: %w: format %d", p, storage.ErrFormat, format)
	case n < 3 || err != nil || format < 1 || floor < 0:
		return lostFloor(), nil
	}
	if id != p.TopicID {
		return 0, fmt.Errorf("%w: what lies there is of topic id %s", storage.ErrDataMissing, id)
	}
	return floor, nil
}

// lostFloor returns the microseconds since 1970. That is above every used offset, also after an earlier loss, unless the
// partition has averaged a million records per second since.
func lostFloor() record.Offset { return record.Offset(time.Now().UnixMicro()) }

// remove removes the floor if it is of that topic.
func (f floors) remove(p storage.Partition) error {
	_, err := f.read(p)
	switch {
	case errors.Is(err, storage.ErrDataMissing):
		return nil
	case err != nil:
		return err
	}
	if err := f.fs.Remove(f.path(p)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return f.fs.SyncDir(f.dir)
}

// raiseFloor makes sure that the floor is above every offset that a segment with this base can contain.
func (s *Store) raiseFloor(p *part, base record.Offset) error {
	if p.floor >= base+segmentRecords {
		return nil
	}
	if err := s.floors.write(p.name, base+floorAhead); err != nil {
		return err
	}
	p.floor = base + floorAhead
	return nil
}
