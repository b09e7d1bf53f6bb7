package filelog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// disk gives access to the data directory. It builds the paths of files, and writes and moves files durably.
//
//	<data>/logs/<topic>-<p>/   partitions         <data>/tmp/         partitions being built
//	<data>/logs/.canary        one written block  <data>/trash/       partitions being deleted
//	<data>/logs/.generation    number of starts   <data>/quarantine/  damaged partitions
//	<data>/logs/.reserve       reserved space     <data>/adopt/       partitions to adopt
//	<data>/logs/retention-clock, *-checkpoint     state for the next process
type disk struct {
	fs     vfs.FS
	data   string
	builds *sharedSync // of the moves from tmp/ to logs/
}

func (d disk) logs() string       { return filepath.Join(d.data, "logs") }
func (d disk) tmp() string        { return filepath.Join(d.data, "tmp") }
func (d disk) trash() string      { return filepath.Join(d.data, "trash") }
func (d disk) quarantine() string { return filepath.Join(d.data, "quarantine") }
func (d disk) canary() string     { return filepath.Join(d.logs(), ".canary") }
func (d disk) generation() string { return filepath.Join(d.logs(), ".generation") }
func (d disk) adoptable() string  { return filepath.Join(d.data, "adopt") }
func (d disk) reserve() string    { return filepath.Join(d.logs(), ".reserve") }

func (d disk) retentionClock() string { return filepath.Join(d.logs(), "retention-clock") }

// partition returns the directory of the partition with this name.
func (d disk) partition(name string) string { return filepath.Join(d.logs(), name) }

// canaryBytes is the size of the canary, the file with which the disk is tested. It fills one block on the usual file
// systems. The block is allocated in advance, so that the test needs no free space.
const canaryBytes = 4096

// smallFileMax is the largest file that is read completely, such as a checkpoint. An epoch checkpoint with 30,000
// epochs fits.
const smallFileMax = 1 << 20

// checkpointBytesMax is the largest checkpoint in logs/. A line has less than 400 bytes, so 100,000 partitions fit.
const checkpointBytesMax = 64 << 20

// ownName matches the names that the store uses in tmp/ and trash/. A partition is called "<topic id>-<partition>",
// followed by "." and a number if that name was taken. The other name is the file with which Room tests for free space.
var ownName = regexp.MustCompile(`^[0-9a-f]{32}-[0-9]+(\.[0-9]+)?$|^` + roomName + `$`)

// prepare creates the directories durably, clears tmp/, and returns the partitions left in trash/. It does not touch
// files that the store has not created.
func (d disk) prepare() (trash []string, err error) {
	for _, dir := range []string{d.logs(), d.tmp(), d.trash(), d.quarantine(), d.adoptable()} {
		if err := vfs.MakeDirs(d.fs, dir); err != nil {
			return nil, err
		}
	}
	entries, err := d.fs.ReadDir(d.tmp())
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if !ownName.MatchString(e.Name()) {
			continue
		}
		if err := d.fs.RemoveAll(filepath.Join(d.tmp(), e.Name())); err != nil {
			return nil, err
		}
	}
	if entries, err = d.fs.ReadDir(d.trash()); err != nil {
		return nil, err
	}
	for _, e := range entries {
		if ownName.MatchString(e.Name()) {
			trash = append(trash, e.Name())
		}
	}
	return trash, d.prepareCanary()
}

// probeName is a partition's name in tmp/ with a topic id that is never used.
var probeName = strings.Repeat("0", 32) + "-0"

// probe tests operations that the store needs later and that some file systems do not support. So a wrong file system
// is reported at the start, and not by each write.
func (d disk) probe() error {
	dir := filepath.Join(d.tmp(), probeName)
	moved := dir + ".1"
	defer func() { _, _ = d.fs.RemoveAll(dir), d.fs.RemoveAll(moved) }() // if this fails, the next start removes them
	if err := d.fs.Mkdir(dir); err != nil {
		return err
	}
	name := kafkalog.SegmentName(0)
	if err := d.probeFile(filepath.Join(dir, name)); err != nil {
		return err
	}
	if err := d.fs.Rename(dir, moved); err != nil {
		return err
	}
	if _, err := d.fs.Stat(filepath.Join(moved, name)); err != nil {
		return fmt.Errorf("a directory lost its files when it was renamed: %w", err)
	}
	return nil
}

// probeFile creates a file and uses it as the core uses a segment.
func (d disk) probeFile(path string) error {
	f, err := d.fs.Open(path, vfs.Create)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // the file is only a test
	if _, err := f.WriteAt(make([]byte, 2*canaryBytes), 0); err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(canaryBytes), d.fs.Probe(f)); err != nil {
		return err
	}
	again, err := d.fs.Reopen(f)
	if err != nil {
		return err
	}
	defer func() { _ = again.Close() }()
	there, errPath := d.fs.Stat(path)
	lent, errFile := again.Stat()
	switch {
	case errPath != nil || errFile != nil:
		return errors.Join(errPath, errFile)
	case there.Dev != lent.Dev || there.Ino != lent.Ino || lent.Size != canaryBytes:
		return fmt.Errorf("%w: the file system gives one file two numbers, or another size: %+v, %+v", errors.ErrUnsupported, there, lent)
	}
	return nil
}

func (d disk) prepareCanary() error {
	info, err := d.fs.Stat(d.canary())
	if err == nil && info.Size >= canaryBytes {
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.writeDurably(d.canary(), make([]byte, canaryBytes))
}

// partitions returns the names of the partitions' directories.
func (d disk) partitions() (names []string, _ error) {
	entries, err := d.fs.ReadDir(d.logs())
	for _, e := range entries {
		if _, _, ok := kafkalog.ParsePartitionDir(e.Name()); ok && e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// nextGeneration increments the stored number of starts and returns it. If the number is lost, it continues with the
// seconds since 1970. That is higher than any earlier value, because there is less than one start per second.
func (s *Store) nextGeneration(now time.Time) (uint32, error) {
	path := s.disk.generation()
	text, err := s.disk.readSmall(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	isNew := false
	if err != nil {
		partitions, err := s.disk.partitions()
		if err != nil {
			return 0, err
		}
		isNew = len(partitions) == 0
	}
	last, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 31)
	if err != nil && !isNew {
		last = uint64(max(0, now.Unix()))
		s.log.Warn("counter of starts was lost; it continues with a higher value", "file", path, "count", last)
	}
	next := uint32(last) + 1
	return next, s.withReserve(func() error { return s.disk.writeDurably(path, fmt.Appendf(nil, "%d\n", next)) })
}

// readSmall reads a small file.
func (d disk) readSmall(path string) ([]byte, error) { return d.readAtMost(path, smallFileMax) }

// readAtMost reads a whole file. It returns an error if the file is larger than the limit.
func (d disk) readAtMost(path string, most int64) ([]byte, error) {
	return vfs.ReadWhole(d.fs, path, most)
}

// create calls vfs.WriteNew.
func (d disk) create(path string, content []byte) error { return vfs.WriteNew(d.fs, path, content) }

// writeDurably calls vfs.WriteDurably.
func (d disk) writeDurably(path string, content []byte) error {
	return vfs.WriteDurably(d.fs, path, content)
}

// move moves a directory to another parent. It never replaces another directory. It syncs both parents. Otherwise, on a
// file system without a journal, the directory could be in both parents after a power loss. The next start would then
// delete it through its name in tmp/.
func (d disk) move(from, to string) error {
	if err := d.fs.Rename(from, to); err != nil {
		return err
	}
	return d.syncMove(filepath.Dir(from), filepath.Dir(to))
}

// syncMove makes the moves between two parents durable.
func (d disk) syncMove(from, to string) error {
	failpoint.Hit("plugin.move.renamed")
	return errors.Join(d.fs.SyncDir(to), d.fs.SyncDir(from))
}

// moveAside moves a directory to the wanted path. If that path is taken, it adds a number. If the name is too long, it
// leaves out the topic's name. It returns the new path.
func (d disk) moveAside(from, to string) (string, error) {
	for n := 1; ; n++ {
		target := to
		if n > 1 {
			target = fmt.Sprintf("%s.%d", to, n)
		}
		if len(filepath.Base(target)) > vfs.NameBytesMax {
			target = fmt.Sprintf("%s.%d", shortened(to), n)
		}
		err := d.move(from, target)
		if !errors.Is(err, fs.ErrExist) {
			return target, err
		}
	}
}

// quarantined returns the path for a damaged partition in quarantine/. While that directory exists, the partition
// counts as quarantined and not as missing.
func (d disk) quarantined(name, topicID string) string {
	path := filepath.Join(d.quarantine(), name+"."+topicID)
	if len(filepath.Base(path)) > vfs.NameBytesMax {
		return shortened(path)
	}
	return path
}

// shortened removes the topic's name from a path in quarantine/. Its last element becomes "<partition>.<topic id>".
func shortened(path string) string {
	dir, name := filepath.Split(path)
	return dir + name[strings.LastIndexByte(name, '-')+1:]
}

// lastAside returns the newest directory that moveAside has created for this path, or "". There may also be older ones,
// which were repaired.
func (d disk) lastAside(to string) (last string, _ error) {
	entries, err := d.fs.ReadDir(filepath.Dir(to))
	newest := 0
	for _, e := range entries {
		n := 1
		suffix, ok := strings.CutPrefix(e.Name(), filepath.Base(to))
		if !ok {
			suffix, ok = strings.CutPrefix(e.Name(), filepath.Base(shortened(to)))
		}
		if !ok {
			continue
		}
		if suffix != "" {
			n, _ = strconv.Atoi(strings.TrimPrefix(suffix, ".")) // a suffix that is not a number is not ours
		}
		if n > newest {
			last, newest = filepath.Join(filepath.Dir(to), e.Name()), n
		}
	}
	return last, err
}

// Names of files next to the segments in a partition's directory.
const (
	tmpSuffix   = vfs.TmpSuffix                 // a file that is being written
	spareName   = "next" + kafkalog.SpareSuffix // the next segment, still empty
	scratchName = "scratch" + tmpSuffix         // becomes a segment with Swap
	cutInfix    = ".cut-"                       // bytes that recovery removed from a segment
	pendingName = "cut-pending"                 // exists during a cut that loses acknowledged records
	restartName = "restart-pending"             // exists while all records are removed; holds the new log start
	reasonName  = "quarantine-reason"           // why a directory is in quarantine
	openingName = "opening"                     // how often the process has ended while it opened this partition
)

// content lists the files in a partition's directory.
type content struct {
	segments []found // ascending by base
	spare    bool    // next.spare exists and is empty
	pending  bool    // cut-pending exists
	swapping bool    // Scratch or Swap has left a file
}

// found is a segment file on disk.
type found struct {
	base record.Offset
	size int64
}

// list reads a partition's directory without changes.
func (d disk) list(dir string) (content, error) {
	entries, err := d.fs.ReadDir(dir)
	if err != nil {
		return content{}, err
	}
	var c content
	for _, e := range entries {
		base, isSegment := kafkalog.ParseSegmentName(e.Name())
		if !isSegment && e.Name() != spareName {
			c.pending = c.pending || e.Name() == pendingName
			_, _, isSwap := kafkalog.ParseSwapName(e.Name())
			c.swapping = c.swapping || isSwap || e.Name() == scratchName
			continue
		}
		info, err := d.fs.Stat(filepath.Join(dir, e.Name()))
		if err != nil {
			return content{}, err
		}
		switch {
		case !isSegment:
			c.spare = info.Regular && info.Size == 0
		case !info.Regular:
			return content{}, fmt.Errorf("%s: not a regular file", filepath.Join(dir, e.Name()))
		default:
			c.segments = append(c.segments, found{base, info.Size})
		}
	}
	slices.SortFunc(c.segments, func(a, b found) int {
		if a.base < b.base {
			return -1
		}
		return 1 // names are unique
	})
	return c, nil
}

// isUnused reports whether a partition's directory certainly has only the files of a new log.
func (d disk) isUnused(dir string) bool {
	entries, err := d.fs.ReadDir(dir)
	for _, e := range entries {
		switch e.Name() {
		case kafkalog.PartitionMetadataName, kafkalog.EpochCheckpointName:
		case kafkalog.SegmentName(0), spareName:
			if info, err := d.fs.Stat(filepath.Join(dir, e.Name())); err != nil || info.Size > 0 {
				return false
			}
		default:
			return false
		}
	}
	return err == nil
}

// segmentPath returns the path of a segment's file.
func segmentPath(dir string, base record.Offset) string {
	return filepath.Join(dir, kafkalog.SegmentName(base))
}

// check refuses names that lead out of the directory. The store's own files do not end in a partition's number.
func check(p storage.Partition) error {
	if err := p.Valid(); err != nil {
		return err
	}
	if strings.ToLower(p.TopicID) != p.TopicID {
		return fmt.Errorf("%w: topic id %q", ErrInvalid, p.TopicID)
	}
	return nil
}

// errUnexpectedEnd means that a file became shorter while it was read.
var errUnexpectedEnd = fmt.Errorf("file became shorter: %w", io.ErrUnexpectedEOF)

// ignoreMissing returns err, or nil if err means that a file does not exist.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
