package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

var _ storage.Replicator = (*Store)(nil)

// Begin implements storage.Replicator.
func (s *Store) Begin(ctx context.Context, r storage.BeginRequest) ([]storage.EpochStart, error) {
	if err := check(r.Partition); err != nil {
		return nil, err
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return nil, err
	}
	defer s.leave(p)
	epochs, err := p.epochsAfter(r)
	if err == nil {
		// The file is written even without a change, because an earlier call may have failed after it replaced the file.
		err = s.writeEpochs(s.disk.partition(p.name), epochs)
	}
	if err != nil {
		return nil, fmt.Errorf("begin leader epoch %d of %s: %w", r.Epoch, p.name, withFull(err))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state.epochs = epochs
	return epochStarts(epochs), nil
}

// epochsAfter checks r and returns the epoch checkpoint that results from it. It leaves out the epochs of deleted
// segments, so that the file does not grow with every election.
func (p *part) epochsAfter(r storage.BeginRequest) (kafkalog.Epochs, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	if err := st.checkInstance(r.Partition, r.Instance); err != nil {
		return nil, err
	}
	if err := st.checkLease(r.Instance, r.Lease); err != nil {
		return nil, err
	}
	if r.Epoch < 0 || r.Next < st.active().Next {
		return nil, fmt.Errorf("%w: at offset %d of a log that has reached %d", ErrInvalid, r.Next, st.active().Next)
	}
	epochs, first := st.epochs.ClipEnd(r.Next), st.segments[0].Base
	for len(epochs) > 1 && epochs[1].Start <= first {
		epochs = epochs[1:]
	}
	if first == r.Next {
		epochs = nil
	}
	if latest, ok := epochs.Latest(); ok && latest.Epoch > r.Epoch {
		return nil, fmt.Errorf("%w: the last batch has leader epoch %d", ErrInvalid, latest.Epoch)
	}
	epochs, _ = epochs.Assign(r.Epoch, r.Next)
	return epochs, nil
}

func epochStarts(epochs kafkalog.Epochs) []storage.EpochStart {
	starts := make([]storage.EpochStart, len(epochs))
	for i, e := range epochs {
		starts[i] = storage.EpochStart(e)
	}
	return starts
}

// restartIfDue empties the log if r asks for that, or if an earlier restart was interrupted. The file restartName makes
// the steps atomic: while it exists, every recovery repeats them.
func (s *Store) restartIfDue(ctx context.Context, r storage.OpenRequest) error {
	dir := s.disk.partition(r.Partition.String())
	mark, start := filepath.Join(dir, restartName), r.Start
	if !r.Restart {
		text, err := s.disk.readSmall(mark)
		if err != nil {
			return ignoreMissing(err)
		}
		start = 0 // if the file is damaged, any empty log is a valid result
		if n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 62); err == nil {
			start = record.Offset(n)
		}
	}
	// An existing file is written again, because its name may not be durable yet.
	if err := s.withReserve(func() error { return s.disk.writeDurably(mark, fmt.Appendf(nil, "%d\n", start)) }); err != nil {
		return err
	}
	if err := s.disk.removeRecords(dir); err != nil {
		return err
	}
	if err := s.resetCheckpoints(ctx, r.Partition, start); err != nil {
		return err
	}
	if err := s.withReserve(func() error { return s.disk.create(segmentPath(dir, start), nil) }); err != nil {
		return err
	}
	if err := s.writeEpochs(dir, nil); err != nil { // also syncs the directory
		return err
	}
	if err := s.disk.fs.Remove(mark); err != nil {
		return err
	}
	s.log.Info("removed all records of a replica", "partition", r.Partition.Address(), "start", start)
	return s.disk.fs.SyncDir(dir)
}

// removeRecords removes all segments of a partition and the files that describe them.
func (d disk) removeRecords(dir string) error {
	c, err := d.list(dir)
	if err != nil {
		return err
	}
	for _, name := range []string{stampsName, kafkalog.AdoptedBelowName, pendingName} {
		if err := d.removeQuietly(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return d.removeLowest(dir, c.segments)
}

// resetCheckpoints durably sets the recovery point and the log start of an empty log.
func (s *Store) resetCheckpoints(ctx context.Context, which storage.Partition, start record.Offset) error {
	s.recoveryPoints.set(which, start)
	s.logStarts.set(which, start)
	return errors.Join(s.recoveryPoints.flush(ctx), s.logStarts.flush(ctx))
}

// replace starts an empty log for a partition that is in quarantine or whose directory has no segment.
func (s *Store) replace(ctx context.Context, r storage.OpenRequest, cause error) (storage.Opened, state, error) {
	s.log.Warn("replacing a lost replica by an empty log", "partition", r.Partition.Address(), "cause", cause)
	_, err := s.disk.fs.Stat(s.disk.partition(r.Partition.String()))
	switch {
	case err == nil:
		r.Restart, r.Start = true, 0
	case errors.Is(err, fs.ErrNotExist):
		if err = s.resetCheckpoints(ctx, r.Partition, 0); err == nil {
			err = s.build(r)
		}
	}
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	return s.recover(ctx, r)
}
