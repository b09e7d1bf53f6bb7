package logdir

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// indexBytes is the distance between entries of the core's own index. A read starts at most that far before its offset.
const indexBytes = 64 << 10

// segment is one segment of a log: offsets [base, next), bytes [0, size). The last one of a log is active.
type segment struct {
	base record.Offset

	// Guarded by Log.mu.
	next         record.Offset
	size         int64
	maxTimestamp int64
	maxOffset    record.Offset // last offset of the first batch with maxTimestamp; only for an active segment
	times
	written   time.Time               // time of the last write, or of opening by this core; zero if sealed before
	index     []place                 // ascending; batches that this core has written
	ends      map[record.Offset]int64 // file positions where sequential readers continue, by offset; at most endsMax
	inode     inode                   // zero if the segment was sealed before this core opened the log
	path      string                  // of the active segment's file when it was lent; empty: it has none
	missing   bool                    // see Log.MissingFile
	successor *segment                // takes its place in a swap that is pending or has happened

	// Guarded by Budget.mu.
	file   vfs.File      // nil: not open
	writer *Log          // the log that writes to file; nil: only readers use file
	kept   bool          // file is pinned, so it is never closed to free a descriptor
	refs   int           // reads in progress
	gone   bool          // removed from the log; file is closed when refs reaches 0
	parked bool          // the log is parked: readers must not store a new file
	elem   *list.Element // element of Budget.lru; nil without a file or if it is pinned
}

// times says when the records of a segment were written, here or at the replica from which they were copied.
type times struct {
	first, last time.Time // or later; zero for the first of a segment that was sealed before this core opened the log
	early       bool      // they are earlier than the store would assume
}

// note notes an append of records with an age.
func (t *times) note(now time.Time, age Age, isFirst bool) {
	if first := now.Add(-age.First); isFirst || first.Before(t.first) {
		t.first = first
	}
	t.last = now.Add(-age.Last)
	t.early = t.early || age != Age{}
}

func (t *times) age() Age {
	return Age{First: time.Since(cmp.Or(t.first, t.last)), Last: time.Since(t.last)}
}

// ageForStore returns the age if the store cannot know it.
func (t *times) ageForStore() Age {
	if !t.early {
		return Age{}
	}
	return t.age()
}

// endsMax limits how many ends of extents a segment remembers. A reader that continues where an extent ended needs no
// call to the plugin.
const endsMax = 256

// rememberEnd stores the end of an extent, so that the next read can start there.
func (s *segment) rememberEnd(next record.Offset, position int64) {
	if len(s.ends) >= endsMax {
		clear(s.ends)
	}
	if s.ends == nil {
		s.ends = make(map[record.Offset]int64)
	}
	s.ends[next] = position
}

// inode identifies a file on this machine.
type inode struct{ dev, ino uint64 }

// place is the start of a batch.
type place struct {
	offset   record.Offset // base offset of the batch
	position int64
	latest   int64 // largest timestamp in the segment before this batch; only in an index
}

// noteBatch adds a batch to the index, unless the previous entry is close. latest is the largest timestamp before the
// batch.
func (s *segment) noteBatch(base record.Offset, position, latest int64) {
	if n := len(s.index); n > 0 && position-s.index[n-1].position < indexBytes {
		return
	}
	s.index = append(s.index, place{base, position, latest})
}

// floorTime returns the last indexed place before which every record is older than ms.
func (s *segment) floorTime(ms int64) (place, bool) {
	i := sort.Search(len(s.index), func(i int) bool { return s.index[i].latest >= ms })
	if i == 0 {
		return place{}, false
	}
	return s.index[i-1], true
}

// floor returns the last indexed place at or below off.
func (s *segment) floor(off record.Offset) (place, bool) {
	i := sort.Search(len(s.index), func(i int) bool { return s.index[i].offset > off })
	if i == 0 {
		return place{}, false
	}
	return s.index[i-1], true
}

// errParked means that the log is parked. The caller opens it again and repeats the lookup.
var errParked = errors.New("segment is not lent")

// errSwapped means that a lookup has overlapped a swap that did not happen. The caller repeats it.
var errSwapped = errors.New("segment was about to be replaced")

// open returns the file of s and the start of a batch at or below off. If the file is closed, it gets a new one from
// the plugin. It waits for a free descriptor until the second context ends. The caller must release s.
func (l *Log) open(ctx, room context.Context, s *segment, off record.Offset) (vfs.File, place, error) {
	return l.openSince(ctx, room, s, storage.LocateRequest{Partition: l.part, Offset: off})
}

// openSince works like open. If r.Since is set, the plugin looks for that time, and the place may be above r.Offset.
func (l *Log) openSince(ctx, room context.Context, s *segment, r storage.LocateRequest) (vfs.File, place, error) {
	for {
		f, at, err := l.openOnce(ctx, room, s, r)
		if errors.Is(err, errSwapped) {
			continue
		}
		if !errors.Is(err, errParked) {
			return f, at, err
		}
		if err := l.unpark(ctx, room); err != nil {
			return nil, place{}, err
		}
	}
}

func (l *Log) openOnce(ctx, room context.Context, s *segment, r storage.LocateRequest) (vfs.File, place, error) {
	l.mu.Lock()
	at, known := s.floor(r.Offset)
	if r.Offset == s.base || s.size == 0 {
		at = place{offset: s.base}
		known = true
	} else if position, ok := s.ends[r.Offset]; ok {
		at = place{offset: r.Offset, position: position}
		known = true
	}
	known = known && (r.Since == 0 || s.size == 0)
	n := len(l.segments)
	active := n > 0 && l.segments[n-1] == s
	if active && l.state == stateParked {
		l.mu.Unlock()
		return nil, place{}, errParked
	}
	l.mu.Unlock()
	if known {
		if f, ok := l.dir.files.acquire(s); ok {
			return f, at, nil
		}
		if active && l.parked() {
			return nil, place{}, errParked
		}
	}
	e, err := l.locate(ctx, room, s, r)
	if err == nil || errors.Is(err, storage.ErrBadAnswer) || errors.Is(err, storage.ErrDamaged) {
		if swapped, failed := l.awaitSwap(ctx, s); swapped {
			if err == nil {
				_ = e.File.Close() // only read
				l.dir.files.unreserve()
			}
			err = cmp.Or(failed, errSwapped)
		}
	}
	if err != nil {
		if l.parked() && (errors.Is(err, storage.ErrNotOpen) || active && errors.Is(err, storage.ErrOffsetOutOfRange)) {
			err = errParked
		} else if !l.has(s) { // the log was opened again, so the plugin has other segments than the caller
			err = logio.ErrMoved
		}
		return nil, place{}, err
	}
	f, ok := l.dir.files.put(s, unwrap(e.File), l.dir.pinned())
	switch {
	case !ok && active && l.parked(): // the log was parked during the call
		return nil, place{}, errParked
	case !ok:
		return nil, place{}, logio.ErrMoved
	}
	if !known {
		at = place{offset: e.Offset, position: e.Position}
	}
	return f, at, nil
}

// has reports whether s is still one of the log's segments.
func (l *Log) has(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.segments, s)
}

// locate asks the plugin for the segment that contains an offset and checks that it is s. On success, a descriptor is
// reserved for the returned file.
func (l *Log) locate(ctx, room context.Context, s *segment, r storage.LocateRequest) (_ storage.Extent, err error) {
	p, err := l.dir.waitForPlugin(ctx)
	if err != nil {
		return storage.Extent{}, err
	}
	if err := l.dir.makeRoom(room); err != nil {
		return storage.Extent{}, err
	}
	defer func() {
		if err != nil {
			l.dir.files.unreserve()
		}
	}()
	ask := func(p *Plugin) (storage.Extent, error) {
		// Hold the transit only during the call. While locate waits for the next plugin, other calls can use the
		// transit.
		release := l.dir.transit()
		defer release()
		return p.Store.Locate(ctx, r)
	}
	e, err := ask(p)
	// A lookup changes nothing, so it can be repeated at the next plugin.
	if err != nil && !storage.IsAnswer(err) && l.dir.replaced(ctx, p) {
		p, err = l.dir.waitForPlugin(ctx)
		if err == nil {
			e, err = ask(p)
		}
	}
	if errors.Is(err, storage.ErrDamaged) {
		return storage.Extent{}, &logio.CorruptError{Partition: l.part, Segment: s.base, Offset: r.Offset, Err: err}
	}
	if err != nil {
		return storage.Extent{}, fmt.Errorf("locate %s@%d: %w", l.part, r.Offset, err)
	}
	l.mu.Lock()
	n := len(l.segments)
	size := s.size
	next := s.next
	sealed := n == 0 || l.segments[n-1] != s
	l.mu.Unlock()
	if sealed && e.Base < s.base && e.Next >= next { // the plugin took over the log without this segment
		_ = e.File.Close()
		return storage.Extent{}, &logio.CorruptError{Partition: l.part, Segment: s.base, Offset: r.Offset, Err: storage.ErrDamaged}
	}
	most := r.Offset
	if r.Since != 0 {
		most = next
	}
	if e.Base != s.base || e.Offset > most || e.Position < 0 || e.Position > size || sealed && e.Size > size {
		_ = e.File.Close()
		return storage.Extent{}, fmt.Errorf("%w: asked for %s@%d, got segment %d, offset %d at %d",
			storage.ErrBadAnswer, l.part, r.Offset, e.Base, e.Offset, e.Position)
	}
	return e, nil
}
