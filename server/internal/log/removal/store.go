package removal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// FileSuffix names the file of a Store in a datadir.PartitionDir. Its number is the version of the format.
const FileSuffix = "removed-1"

// The file is a sequence of frames. Integers are big-endian, and checksums are CRC-32C:
//
//	0        4                 8                      12            16
//	+--------+-----------------+----------------------+-------------+------+--------+
//	| length | crc of the rest | crc of these 8 bytes | note length | note | update |
//	+--------+-----------------+----------------------+-------------+------+--------+
//
// The part from byte 12 on is a change. The first change has the whole set, and arrives by a rename. Before it stands a
// frame with the synced size of the file in 8 bytes, which is overwritten after each sync. A crash can only tear a last
// frame beyond that size, so a file that ends earlier is damaged.
const (
	frameHeadBytes = 12
	sizeFrameBytes = frameHeadBytes + 8
)

// rewriteBytes is by how much the later frames may exceed the first before the file is written again.
const rewriteBytes = 256 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func frame(change []byte) []byte {
	be := binary.BigEndian
	b := be.AppendUint32(be.AppendUint32(nil, uint32(len(change))), crc32.Checksum(change, castagnoli))
	return append(be.AppendUint32(b, crc32.Checksum(b, castagnoli)), change...)
}

func sizeFrame(size int) []byte { return frame(binary.BigEndian.AppendUint64(nil, uint64(size))) }

// cutFrame returns the change in the first frame, or nil. torn reports whether a crash explains that.
func cutFrame(b []byte) (change []byte, torn bool) {
	be := binary.BigEndian
	if len(b) < frameHeadBytes {
		return nil, true
	}
	if crc32.Checksum(b[:8], castagnoli) != be.Uint32(b[8:]) {
		return nil, !hasFrame(b)
	}
	size, rest := int(be.Uint32(b)), b[frameHeadBytes:]
	if size > len(rest) || crc32.Checksum(rest[:size], castagnoli) != be.Uint32(b[4:]) {
		return nil, size >= len(rest)
	}
	return rest[:size], false
}

// hasFrame reports whether b has the head of a frame anywhere.
func hasFrame(b []byte) bool {
	for ; len(b) >= frameHeadBytes; b = b[1:] {
		if crc32.Checksum(b[:8], castagnoli) == binary.BigEndian.Uint32(b[8:]) {
			return true
		}
	}
	return false
}

// Change begins the argument of Store.Save. The caller appends an update.
func Change(note []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(note))), note...)
}

func parseChange(b []byte) (note []byte, u update, err error) {
	if len(b) < 4 || int(binary.BigEndian.Uint32(b)) > len(b)-4 {
		return nil, u, ErrMalformed
	}
	end := 4 + binary.BigEndian.Uint32(b)
	u, err = parseUpdate(b[end:])
	return slices.Clone(b[4:end]), u, err
}

// Store has the durable removals of one replica, and a note that belongs to their position. It is safe for concurrent use.
// The zero value with an FS and a Path is ready for Load.
type Store struct {
	FS   vfs.FS
	Path string
	Feed // changed only by the methods of Store

	// note is changed with fileMu held. Its readers do not wait for the disk. nil: the file was neither read nor written.
	note atomic.Pointer[[]byte]

	fileMu      iolock.Mutex // held while the file is used; it guards the fields below
	first, size int          // bytes of the first frame and of the file; 0: the file must be written again
}

// ErrDamaged means that the file cannot be used. Its removed records would return.
var ErrDamaged = errors.New("the list of removed records is damaged")

// Load reads the file once, and reports whether there is one. An empty file has no removals.
func (s *Store) Load() (exists bool, _ error) {
	if s.note.Load() != nil {
		return true, nil
	}
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	exists = s.note.Load() != nil
	if exists || s.Path == "" {
		return exists, nil
	}
	b, err := vfs.ReadFile(s.FS, s.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return true, err
	}
	var read Feed
	var note []byte
	at, first, synced := 0, 0, len(b)
	if size, _ := cutFrame(b); len(size) == 8 {
		at, synced = sizeFrameBytes, int(binary.BigEndian.Uint64(size))
	}
	for at < max(len(b), synced) {
		change, torn := cutFrame(b[at:])
		if torn && at >= synced {
			break
		}
		var u update
		if note, u, err = parseChange(change); err != nil || read.apply(&u) != nil {
			return true, fmt.Errorf("%w at byte %d of %s", ErrDamaged, at, s.Path)
		}
		at += frameHeadBytes + len(change)
		first = cmp.Or(first, at)
	}
	defer s.note.Store(&note)
	if at == len(b) { // a torn end is never continued
		s.first, s.size = first, at
	}
	return true, s.Apply(read.Whole(nil))
}

// Note returns the note of the last Save.
func (s *Store) Note() []byte {
	if note := s.note.Load(); note != nil {
		return *note
	}
	return nil
}

// Export returns the change for another Store with a position, or nil if that one is up to date.
func (s *Store) Export(since Position) []byte {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	if since == s.Position() {
		return nil
	}
	return s.Since(Change(s.Note()), since)
}

// Save makes a change durable, and then applies it. After an error, the next Load may find it all the same.
func (s *Store) Save(change []byte) error {
	note, u, err := parseChange(change)
	if err != nil {
		return err
	}
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	switch at := s.Position(); {
	case at.Includes(u.to) && at != Position{}:
		return nil
	case !u.continues(at):
		return ErrGap
	case s.size > 0 && s.size+len(change) <= 2*s.first+rewriteBytes:
		err = s.append(frame(change))
	case u.whole:
		err = s.replace(frame(change), nil)
	default:
		err = s.replace(frame(s.Whole(Change(s.Note()))), frame(change))
	}
	if err != nil {
		s.size = 0
		return fmt.Errorf("save the list of removed records: %w", err)
	}
	defer s.note.Store(&note)
	return s.apply(&u)
}

func (s *Store) replace(first, second []byte) error {
	if s.first, s.size = len(first), sizeFrameBytes+len(first)+len(second); s.Path == "" {
		return nil
	}
	return datadir.WritePartitionFile(s.FS, s.Path, slices.Concat(sizeFrame(s.size), first, second))
}

func (s *Store) append(b []byte) error {
	if s.size += len(b); s.Path == "" {
		return nil
	}
	f, err := s.FS.Open(s.Path, vfs.Write)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, int64(s.size-len(b)))
	if err = errors.Join(err, f.Sync()); err == nil {
		_, err = f.WriteAt(sizeFrame(s.size), 0)
	}
	return errors.Join(err, f.Close())
}

// Delete forgets all removals and deletes the file.
func (s *Store) Delete() error {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	if s.Path != "" {
		if err := s.FS.Remove(s.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	s.note.Store(nil)
	s.size = 0
	return s.apply(&update{whole: true})
}
