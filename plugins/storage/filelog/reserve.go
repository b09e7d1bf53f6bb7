package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// The reserve is space for the store's own writes when the disk is full: checkpoints, the name of the next segment, the
// end of an index, and the rewritten segments of the cleaner.
const (
	reserveDefault  = 64 << 20
	reserveFraction = 16 // at most this fraction of the file system: 1/16
	// roomBytes must be free in addition to the reserve before records are accepted again. It is enough for a group and
	// its overhead.
	roomBytes = 2 << 20
	// roomName is a file in tmp/ with which Room tests for this space.
	roomName = "room"
)

// reserve is the size of the reserve file and the lock for work on it.
type reserve struct {
	size    int64                     // immutable
	turn    chan struct{}             // one slot
	wanting atomic.Bool               // the disk was full, and Room has not found room since
	spent   atomic.Bool               // the reserve was released and is not complete again
	lent    atomic.Pointer[time.Time] // when it was last released for the cleaner, or nil
}

// reserveBytes returns the intended size of the reserve.
func (s *Store) reserveBytes(want int64) int64 {
	if want >= 0 {
		return want
	}
	room, ok := s.disk.fs.(vfs.Room)
	if !ok {
		return 0
	}
	volume, err := room.Volume(s.disk.data)
	if err != nil {
		return 0
	}
	return min(reserveDefault, volume.Size/reserveFraction)
}

// withReserve runs do, which needs a little space. If there is none, it releases the reserve first.
func (s *Store) withReserve(do func() error) error {
	err := do()
	if err == nil || !errors.Is(withFull(err), storage.ErrFull) {
		return err
	}
	spent, spendErr := s.spendReserve()
	if spendErr != nil || !spent {
		return err
	}
	s.log.Error("disk is full; the reserved space is released", "cause", err)
	return do()
}

// spendReserve frees the reserve, and reports whether there was any.
func (s *Store) spendReserve() (bool, error) {
	s.reserve.turn <- struct{}{}
	defer func() { <-s.reserve.turn }()
	info, err := s.disk.fs.Stat(s.disk.reserve())
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size == 0 {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	s.reserve.spent.Store(true)
	return true, s.disk.fs.Remove(s.disk.reserve())
}

// lendTime is how long the cleaner or a trim has the reserve, unless there is room before.
const lendTime = 5 * time.Second

// lendReserve releases the reserve if the disk is full.
func (s *Store) lendReserve() {
	if s.reserve.spent.Load() || s.lacks(roomBytes) {
		s.reserve.lent.Store(new(time.Now()))
		_, _ = s.spendReserve() // then the next write reports the full disk
	}
}

// lacks reports whether the disk is known to have less free space.
func (s *Store) lacks(bytes int64) bool {
	room, ok := s.disk.fs.(vfs.Room)
	if !ok {
		return false
	}
	volume, err := room.Volume(s.disk.logs())
	return err == nil && volume.Free < bytes
}

// Room implements storage.Keeper.
func (s *Store) Room(context.Context) error {
	lent := s.reserve.lent.Load()
	if lent != nil && time.Since(*lent) < lendTime && s.reserve.spent.Load() && s.lacks(s.reserve.size+roomBytes) {
		return fmt.Errorf("%w: the cleaner or a trim uses the reserve", storage.ErrFull)
	}
	if err := s.restoreReserve(); err != nil {
		return fmt.Errorf("reserve: %w", withFull(err))
	}
	probe := filepath.Join(s.disk.tmp(), roomName)
	err := s.disk.allocate(probe, roomBytes)
	if err := errors.Join(err, s.disk.removeQuietly(probe)); err != nil {
		return fmt.Errorf("room beside the reserve: %w", withFull(err))
	}
	s.reserve.wanting.Store(false)
	return nil
}

// restoreReserve gives the reserve its full size again.
func (s *Store) restoreReserve() error {
	s.reserve.turn <- struct{}{}
	defer func() { <-s.reserve.turn }()
	info, err := s.disk.fs.Stat(s.disk.reserve())
	there := err == nil
	switch {
	case !there && !errors.Is(err, fs.ErrNotExist):
		return err
	case there && info.Size == s.reserve.size, !there && s.reserve.size == 0:
		s.reserve.spent.Store(false)
		return nil
	case s.reserve.size == 0:
		return s.disk.fs.Remove(s.disk.reserve())
	}
	tmp := s.disk.reserve() + tmpSuffix
	if err := errors.Join(s.disk.removeQuietly(tmp), s.disk.removeQuietly(s.disk.reserve())); err != nil {
		return err
	}
	if err := s.disk.allocate(tmp, s.reserve.size); err != nil {
		return errors.Join(err, s.disk.removeQuietly(tmp))
	}
	if err := s.disk.fs.Replace(tmp, s.disk.reserve()); err != nil {
		return err
	}
	s.reserve.spent.Store(false)
	return nil
}

// zerosAtOnce is the size of one write on file systems where only writing allocates blocks.
const zerosAtOnce = 1 << 20

// allocate creates a file of the given size with allocated blocks. It need not survive a crash.
func (d disk) allocate(path string, size int64) error {
	f, err := d.fs.Open(path, vfs.Create)
	if errors.Is(err, fs.ErrExist) {
		if err = d.fs.Remove(path); err == nil {
			f, err = d.fs.Open(path, vfs.Create)
		}
	}
	if err != nil {
		return err
	}
	err = errors.ErrUnsupported
	if room, ok := d.fs.(vfs.Room); ok {
		err = room.Allocate(f, size)
	}
	if isUnsupported(err) {
		err = writeZeros(f, size)
	}
	return errors.Join(err, f.Close())
}

func writeZeros(f vfs.File, size int64) error {
	zeros := make([]byte, min(size, zerosAtOnce))
	for at := int64(0); at < size; at += int64(len(zeros)) {
		if _, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at); err != nil {
			return err
		}
	}
	return nil
}

// isUnsupported reports whether the file system does not support a call. errors.Is also covers EOPNOTSUPP and ENOSYS.
func isUnsupported(err error) bool { return errors.Is(err, errors.ErrUnsupported) }
