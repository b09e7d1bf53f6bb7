package filelog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// reattach takes over a log whose files the core still has open. It neither scans nor cuts the log. If the files on
// disk are not the core's, it returns storage.ErrHeldMismatch and changes nothing.
func (s *Store) reattach(r storage.OpenRequest) (storage.Opened, state, error) {
	dir := s.disk.partition(r.Partition.String())
	c, err := s.compare(dir, r)
	if err == nil && c.swapping {
		if err = s.disk.resumeSwap(dir); err == nil {
			c, err = s.disk.list(dir)
		}
	}
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	epochs, ok, err := s.epochs(dir)
	if err == nil && !ok {
		err = fmt.Errorf("%w: the leader epoch checkpoint cannot be read", storage.ErrHeldMismatch)
	}
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	failpoint.Hit("plugin.readopt.compared")
	if epochs, err = s.beginEpoch(dir, epochs, epochs, openingEpoch(r, epochs, r.Held.Next)); err != nil {
		return storage.Opened{}, state{}, err
	}
	st := state{epochs: epochs}
	st.point, _ = s.recoveryPoints.get(r.Partition)
	st.point = min(st.point, r.Held.Next)
	st.logStart, _ = s.logStarts.get(r.Partition)
	st.logStart = min(st.logStart, r.Held.Next)
	for i, f := range c.segments {
		if f.base > r.Held.Base {
			break
		}
		g := &segment{Segment: storage.Segment{Base: f.base, Size: f.size, MaxTimestamp: -1}}
		if f.base == r.Held.Base {
			g.Size, g.Next = r.Held.Position, r.Held.Next
		} else {
			g.Next = c.segments[i+1].base
		}
		st.segments = append(st.segments, g)
	}
	if st.spare, err = s.keepSpare(dir, c, r.Held.Base); err != nil {
		return storage.Opened{}, state{}, err
	}
	failpoint.Hit("plugin.readopt.ready")
	s.heldIndexes(dir, &st)
	s.loadStamps(dir, &st)
	return s.grant(r, st)
}

// heldIndexes loads the indexes of a log that is taken over. Indexes above the recovery point may be incomplete,
// because the previous process ended before it completed them.
func (s *Store) heldIndexes(dir string, st *state) {
	active := st.active()
	for _, g := range st.segments {
		if g != active && g.Next <= st.point {
			x, err := s.disk.sealedIndexes(dir, g.Segment)
			g.x = x
			if err == nil {
				g.MaxTimestamp = x.latest.MaxTimestamp
				continue
			}
			g.x = noIndexes()
			g.x.broken = true
			continue
		}
		g.x = s.disk.loadIndexes(dir, g.Base, g.Size, g.Next)
		if g != active {
			st.sealing++
		}
	}
}

// compare checks that the files in dir match the files that the core has open, as r.Held describes them. It changes
// nothing.
func (s *Store) compare(dir string, r storage.OpenRequest) (content, error) {
	h := r.Held
	id, err := s.topicID(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, errUnidentified):
		return content{}, fmt.Errorf("%w: %w", storage.ErrHeldMismatch, err)
	case err != nil:
		return content{}, err
	case id != r.Partition.TopicID:
		return content{}, fmt.Errorf("%w: the directory is of topic id %s", storage.ErrHeldMismatch, id)
	case h.Base < 0 || h.Position < 0 || h.Next < h.Base || (h.Position == 0) != (h.Next == h.Base):
		return content{}, fmt.Errorf("%w: held is [%d, %d) in %d bytes", ErrInvalid, h.Base, h.Next, h.Position)
	}
	c, err := s.disk.list(dir)
	if err != nil {
		return content{}, err
	}
	there := false
	for _, f := range c.segments {
		switch {
		case f.base == h.Base && f.size < h.Position:
			return content{}, fmt.Errorf("%w: segment %d has %d bytes, the core wrote %d", storage.ErrHeldMismatch, f.base, f.size, h.Position)
		case f.base == h.Base:
			there = true
		case f.base < h.Base && f.size == 0:
			return content{}, fmt.Errorf("%w: sealed segment %d is empty", storage.ErrHeldMismatch, f.base)
		case f.base > h.Base && f.size > 0:
			return content{}, fmt.Errorf("%w: segment %d is newer than %d and not empty", storage.ErrHeldMismatch, f.base, h.Base)
		}
	}
	if !there {
		return content{}, fmt.Errorf("%w: segment %d is not there", storage.ErrHeldMismatch, h.Base)
	}
	info, err := s.disk.fs.Stat(segmentPath(dir, h.Base))
	if err != nil {
		return content{}, err
	}
	if info.Dev != h.Dev || info.Ino != h.Ino {
		return content{}, fmt.Errorf("%w: segment %d is another file", storage.ErrHeldMismatch, h.Base)
	}
	return c, nil
}

// keepSpare removes empty segments above the active one, but keeps one of them as the spare. They were created for a
// roll whose answer the core never got. So the core may have continued in the old segment.
func (s *Store) keepSpare(dir string, c content, active record.Offset) (spare bool, err error) {
	spare = c.spare
	changed := false
	for i := len(c.segments) - 1; i >= 0 && c.segments[i].base > active; i-- {
		path := segmentPath(dir, c.segments[i].base)
		if spare {
			err = s.disk.fs.Remove(path)
		} else {
			err = s.disk.fs.Replace(path, filepath.Join(dir, spareName))
		}
		if err != nil {
			return false, err
		}
		spare, changed = true, true
	}
	if !changed {
		return spare, nil
	}
	return spare, s.disk.fs.SyncDir(dir)
}
