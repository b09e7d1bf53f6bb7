package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/internal/retention"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

var _ storage.Plugin = (*Store)(nil)

// checkInstance returns an error unless the call comes from the core that has opened the partition.
func (st *state) checkInstance(which storage.Partition, instance string) error {
	switch {
	case len(st.segments) == 0 || st.which.TopicID != which.TopicID:
		return storage.ErrNotOpen
	case st.failed != nil:
		return st.failed
	case st.instance != instance:
		return fmt.Errorf("%w: the partition is of %q, not of %q", storage.ErrLeaseStale, st.instance, instance)
	}
	return nil
}

// Expire implements storage.Keeper. Like all stores, it decides by retention.Rule.
func (s *Store) Expire(ctx context.Context, r storage.ExpireRequest) (record.Offset, error) {
	if err := check(r.Partition); err != nil {
		return 0, err
	}
	if r.RetentionTime < 0 || r.RetentionBytes < -1 {
		return 0, fmt.Errorf("%w: retention of %v, %d bytes", ErrInvalid, r.RetentionTime, r.RetentionBytes)
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return 0, err
	}
	defer s.leave(p)
	now := s.clock.now()
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	if err := st.checkInstance(r.Partition, r.Instance); err != nil {
		return 0, fmt.Errorf("expire %s: %w", p.name, err)
	}
	return max(st.logStart, st.expired(r, now)), nil
}

// expired returns the base of the first segment that retention keeps.
func (st *state) expired(r storage.ExpireRequest, now int64) record.Offset {
	var total int64
	for _, g := range st.segments {
		total += g.Size
	}
	rule := retention.Rule{Time: r.RetentionTime, Bytes: r.RetentionBytes}
	for _, g := range st.segments[:len(st.segments)-1] {
		if g.Next > r.Limit || !rule.Expired(total, g.Size, time.Duration(now-g.stamp)*time.Millisecond) {
			return g.Base
		}
		total -= g.Size
	}
	return st.active().Base
}

// Trim implements storage.Keeper.
func (s *Store) Trim(ctx context.Context, r storage.TrimRequest) (storage.Trimmed, error) {
	if err := check(r.Partition); err != nil {
		return storage.Trimmed{}, err
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return storage.Trimmed{}, err
	}
	defer s.leave(p)
	t, err := s.trim(ctx, p, r)
	if err != nil {
		return storage.Trimmed{}, fmt.Errorf("trim %s: %w", p.name, withFull(err))
	}
	return t, nil
}

func (s *Store) trim(ctx context.Context, p *part, r storage.TrimRequest) (storage.Trimmed, error) {
	p.mu.Lock()
	err := p.state.checkInstance(r.Partition, r.Instance)
	start := max(p.state.logStart, r.LogStart)
	p.mu.Unlock()
	if err != nil {
		return storage.Trimmed{}, err
	}
	if r.LogStart == 0 {
		s.lendReserve()
	}
	// The start is written even if it has not changed, because an earlier call may have failed after this line.
	s.logStarts.set(r.Partition, start)
	if err := s.logStarts.flush(ctx); err != nil {
		return storage.Trimmed{}, err
	}
	p.mu.Lock()
	st := &p.state
	st.logStart = start
	var gone []found
	for len(st.segments) > 1 && st.segments[0].Next <= start {
		gone = append(gone, found{base: st.segments[0].Base})
		st.segments = st.segments[1:]
	}
	st.sealing = min(st.sealing, len(st.segments)-1)
	t := storage.Trimmed{LogStart: start, First: st.segments[0].Base}
	p.mu.Unlock()
	if err := s.disk.removeLowest(s.disk.partition(p.name), gone); err != nil {
		// The next start removes the remaining files below the log start.
		return storage.Trimmed{}, err
	}
	s.tidying.push(p.name)
	return t, nil
}

// removeLowest removes segments from the beginning of a log, lowest first, so that no crash leaves a gap.
func (d disk) removeLowest(dir string, gone []found) error {
	if len(gone) == 0 {
		return nil
	}
	for _, f := range gone {
		if err := d.removeIndexes(dir, f.base); err != nil {
			return err
		}
		if err := d.removeQuietly(segmentPath(dir, f.base)); err != nil {
			return err
		}
	}
	return d.fs.SyncDir(dir)
}

// Delete implements storage.Store. When it returns, the name is free, durably. The space is freed in the background, so
// that a large log does not exceed the call's deadline. Directories in quarantine stay, because they belong to the
// operator.
func (s *Store) Delete(ctx context.Context, which storage.Partition) error {
	if err := check(which); err != nil {
		return err
	}
	p, err := s.enter(ctx, which.String())
	if err != nil {
		return err
	}
	defer s.leave(p)
	dir := s.disk.partition(p.name)
	id, err := s.topicID(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		p.resetIf(which)               // the directory of an open log may have been moved or deleted
		s.recoveryPoints.forget(which) // the partition may be in quarantine
		s.logStarts.forget(which)
		return nil
	case errors.Is(err, errUnidentified):
		return nil // the directory may belong to another topic
	case err != nil:
		return fmt.Errorf("delete %s: %w", p.name, err)
	case id != which.TopicID:
		return nil
	}
	if err := s.moveToTrash(which); err != nil {
		return err
	}
	p.reset()
	return nil
}

// moveToTrash deletes the directory of a partition, whose topic id the caller has checked.
func (s *Store) moveToTrash(which storage.Partition) error {
	trash := filepath.Join(s.disk.trash(), fmt.Sprintf("%s-%d", which.TopicID, which.ID))
	trash, err := s.disk.moveAside(s.disk.partition(which.String()), trash)
	if err != nil {
		return fmt.Errorf("delete %s: %w", which, err)
	}
	failpoint.Hit("plugin.delete.moved")
	s.recoveryPoints.forget(which)
	s.logStarts.forget(which)
	s.trash.push(filepath.Base(trash))
	failpoint.Hit("plugin.delete.done")
	return nil
}

// emptyTrash unlinks one deleted partition.
func (s *Store) emptyTrash(ctx context.Context, name string) {
	path := filepath.Join(s.disk.trash(), name)
	failpoint.Hit("plugin.delete.unlinking")
	if files, ok := s.disk.fs.(vfs.Shrinker); ok {
		files.Shrink(ctx, path)
	}
	err := s.disk.fs.RemoveAll(path)
	failpoint.Hit("plugin.delete.unlinked")
	if err == nil {
		err = s.disk.fs.SyncDir(s.disk.trash())
	}
	if err != nil {
		s.workerFailed("empty the trash of "+name, err)
	}
}
