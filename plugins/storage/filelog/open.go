package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// Open implements storage.Store.
func (s *Store) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	if err := check(r.Partition); err != nil {
		return storage.Opened{}, err
	}
	if r.Instance == "" || r.Epoch < 0 {
		return storage.Opened{}, fmt.Errorf("%w: instance %q, epoch %d", ErrInvalid, r.Instance, r.Epoch)
	}
	if r.Restart && (r.Start < 0 || r.Held != nil) {
		return storage.Opened{}, fmt.Errorf("%w: restart of a held log, or at a negative offset (%d)", ErrInvalid, r.Start)
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return storage.Opened{}, err
	}
	defer s.leave(p)
	if p.heldBy(r.Instance) && r.Held == nil {
		return storage.Opened{}, fmt.Errorf("%s: %w", p.name, storage.ErrLeaseHeld)
	}
	var opened storage.Opened
	var st state
	switch parked, ok := s.parked(ctx, p, r); {
	case r.Held != nil:
		opened, st, err = s.reattach(r)
	case ok:
		opened, st, err = s.unpark(r, parked)
	default:
		p.reset() // earlier leases are invalid from here on, even if this call fails
		opened, st, err = s.recover(ctx, r)
		if r.Create && r.Replace && (errors.Is(err, storage.ErrQuarantined) || errors.Is(err, storage.ErrDataMissing)) {
			opened, st, err = s.replace(ctx, r, err)
		}
	}
	if err != nil {
		return storage.Opened{}, fmt.Errorf("open %s: %w", p.name, withFull(err))
	}
	p.mu.Lock()
	p.state = st
	p.mu.Unlock()
	s.tidying.push(p.name)
	return opened, nil
}

// parked returns the state of a partition that r's core has closed cleanly and that has not changed since.
func (s *Store) parked(ctx context.Context, p *part, r storage.OpenRequest) (state, bool) {
	p.mu.Lock()
	st := p.state
	p.mu.Unlock()
	if !st.parked || st.held || st.failed != nil || st.instance != r.Instance || st.which != r.Partition || r.Held != nil || r.Restart {
		return state{}, false
	}
	if r.Ceiling >= 0 && st.active().Next > r.Ceiling || s.tidy(ctx, p) != nil {
		return state{}, false
	}
	dir, active := s.disk.partition(p.name), st.active()
	info, err := s.disk.fs.Stat(segmentPath(dir, active.Base))
	if err != nil || info.Size != active.Size || info.Dev != active.dev || info.Ino != active.ino {
		return state{}, false
	}
	// Other closed segments can be repaired, but no replica has the trimmed batches of the first.
	if first := st.segments[0]; first.Base < st.logStart {
		if info, err := s.disk.fs.Stat(segmentPath(dir, first.Base)); err != nil || info.Size != first.Size {
			return state{}, false
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state, true // not st, because tidy may have changed the state
}

// unpark lends a parked partition again without a scan.
func (s *Store) unpark(r storage.OpenRequest, st state) (storage.Opened, state, error) {
	dir := s.disk.partition(r.Partition.String())
	epochs, known, err := s.epochs(dir)
	if err == nil && !known {
		err = fmt.Errorf("%w: the leader epoch checkpoint of a parked partition is gone", ErrInvalid)
	}
	if err == nil {
		st.epochs, err = s.beginEpoch(dir, epochs, epochs, openingEpoch(r, epochs, st.active().Next))
	}
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	return s.grant(r, st)
}

func (p *part) heldBy(instance string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.held && p.state.instance == instance
}

// resetIf works like reset, unless the state belongs to another topic of the same name.
func (p *part) resetIf(which storage.Partition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.which == which {
		p.state = state{}
	}
}

func (p *part) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = state{}
}

// grant creates a lease for the last segment, and the matching state. It opens the file unless the core already has it.
func (s *Store) grant(r storage.OpenRequest, st state) (storage.Opened, state, error) {
	active := st.active()
	gaps, err := s.disk.gaps(s.disk.partition(r.Partition.String()))
	if err != nil {
		return storage.Opened{}, state{}, err
	}
	st.which, st.instance, st.held, st.parked, st.last = r.Partition, r.Instance, true, false, nil
	lease := storage.Lease{
		Base: active.Base, Next: active.Next, Position: active.Size, MaxTimestamp: active.MaxTimestamp,
	}
	if r.Held != nil {
		st.lease = s.nextLease(max(st.lease, r.Held.Lease))
		lease.Dev, lease.Ino = r.Held.Dev, r.Held.Ino
	} else {
		st.lease = s.nextLease(st.lease)
		f, info, err := s.openLent(segmentPath(s.disk.partition(r.Partition.String()), active.Base))
		if err != nil {
			return storage.Opened{}, state{}, err
		}
		lease.File, lease.Dev, lease.Ino = f, info.Dev, info.Ino
	}
	lease.Epoch = st.lease
	if active.Size > 0 {
		lease.Age = s.clock.hands.Longest(active.since)
	}
	active.dev, active.ino = lease.Dev, lease.Ino
	st.logStart = max(st.logStart, st.segments[0].Base)
	st.noted = max(st.noted, active.Next)
	if r.Held != nil {
		st.noted = st.point // the core may not have synced this data yet; its notes report the synced part
	}
	st.advance()
	opened := storage.Opened{Lease: lease, LogStart: st.logStart, GapsBelow: min(gaps, active.Next), Epochs: epochStarts(st.epochs)}
	trimmed, _ := s.logStarts.get(r.Partition)
	opened.LostStart = trimmed < st.logStart
	for _, g := range st.segments[:len(st.segments)-1] {
		opened.Sealed = append(opened.Sealed, g.Segment)
	}
	now := s.clock.now()
	for _, g := range st.segments {
		var age time.Duration
		if g.Size > 0 {
			age = time.Duration(max(0, now-g.stamp)) * time.Millisecond
		}
		opened.Ages = append(opened.Ages, age)
	}
	return opened, st, nil
}

func (s *Store) openLent(path string) (*Lent, vfs.Info, error) {
	f, err := s.disk.fs.Open(path, vfs.Write)
	if err != nil {
		return nil, vfs.Info{}, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, vfs.Info{}, errors.Join(err, f.Close())
	}
	return &Lent{file: f}, info, nil
}

// identify makes sure that the partition's directory exists and has r's topic id. It moves a directory with another
// topic id to quarantine, unless that never had a record. It reports whether it has created a new directory.
func (s *Store) identify(ctx context.Context, r storage.OpenRequest) (built bool, err error) {
	dir := s.disk.partition(r.Partition.String())
	id, err := s.topicID(dir)
	if _, known := s.recoveryPoints.get(r.Partition); known && errors.Is(err, errUnidentified) {
		// The recovery point checkpoint lists this partition with its topic id. So the directory belongs to this topic.
		s.log.Warn("rewriting partition.metadata", "partition", r.Partition.Address(), "err", err)
		if id, err = r.Partition.TopicID, s.writeIdentity(dir, r.Partition.TopicID); err != nil {
			return false, err
		}
	}
	switch {
	case err == nil && id == r.Partition.TopicID:
		return false, nil
	case err == nil && r.Create && s.disk.isUnused(dir): // a repeated creation has overtaken the cleanup of a failed attempt
		unused := r.Partition
		unused.TopicID = id
		if err := s.moveToTrash(unused); err != nil {
			return false, err
		}
	case err == nil:
		aside, err := s.disk.moveAside(dir, s.disk.quarantined(r.Partition.String(), id))
		if err != nil {
			return false, fmt.Errorf("set a directory of topic id %s aside: %w", id, err)
		}
		s.log.Warn("moved away the directory of another topic id", "partition", r.Partition.Address(), "want", r.Partition.TopicID, "found", id, "now", aside)
	case errors.Is(err, errUnidentified) && r.Create:
		// The store gives a directory its final name only when it is complete. So the store has not created this one.
		aside, err := s.disk.moveAside(dir, s.disk.quarantined(r.Partition.String(), "unknown"))
		if err != nil {
			return false, fmt.Errorf("set an unidentified directory aside: %w", err)
		}
		s.log.Warn("moved away an unidentified directory", "partition", r.Partition.Address(), "now", aside)
	case errors.Is(err, errUnidentified):
		return false, s.setAside(r.Partition, err.Error())
	case !errors.Is(err, fs.ErrNotExist):
		return false, err
	}
	return s.missing(ctx, r)
}

func (s *Store) writeIdentity(dir, topicID string) error {
	text, err := kafkalog.PartitionMetadata(topicID)
	if err != nil {
		return err
	}
	return s.withReserve(func() error { return s.disk.writeDurably(filepath.Join(dir, kafkalog.PartitionMetadataName), text) })
}

// missing handles a partition without a directory. It creates or adopts the partition if r asks for that.
func (s *Store) missing(ctx context.Context, r storage.OpenRequest) (built bool, err error) {
	aside, err := s.disk.lastAside(s.disk.quarantined(r.Partition.String(), r.Partition.TopicID))
	if err != nil {
		return false, err
	}
	if aside != "" {
		return false, fmt.Errorf("%w; %s", storage.ErrQuarantined, s.restoreAdvice(r.Partition, aside))
	}
	switch {
	case !r.Create && !r.Adopt:
		return false, fmt.Errorf("%w: %s", storage.ErrDataMissing, s.disk.partition(r.Partition.String()))
	case r.Adopt:
		return false, s.moveIn(ctx, r)
	}
	if r.Replace {
		if err := s.resetCheckpoints(ctx, r.Partition, 0); err != nil {
			return false, err
		}
	}
	return true, s.build(r)
}

// errUnidentified means that a directory's partition.metadata is missing or unreadable.
var errUnidentified = errors.New("partition.metadata does not say whose the directory is")

// topicID returns the topic id in a directory. fs.ErrNotExist means that there is no directory.
func (s *Store) topicID(dir string) (string, error) {
	if _, err := s.disk.fs.Stat(dir); err != nil {
		return "", err
	}
	text, err := s.disk.readSmall(filepath.Join(dir, kafkalog.PartitionMetadataName))
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%w: it is not there", errUnidentified)
	}
	if err != nil {
		return "", err
	}
	if version, ok := strings.CutPrefix(firstLine(text), "version: "); ok && isNewer(version) {
		return "", fmt.Errorf("%w: partition.metadata of version %s", storage.ErrFormat, version)
	}
	id, err := kafkalog.ParsePartitionMetadata(text)
	if err != nil {
		return "", fmt.Errorf("%w: %w", errUnidentified, err)
	}
	return id, nil
}

func firstLine(text []byte) string {
	line, _, _ := strings.Cut(string(text), "\n")
	return strings.TrimRight(line, "\r")
}

// isNewer reports whether v is a version number that this store does not know.
func isNewer(v string) bool {
	if v == "" || v == "0" || v[0] == '0' {
		return false
	}
	return strings.Trim(v, "0123456789") == ""
}

// setAside moves a damaged partition to quarantine, where it stays until an operator acts.
func (s *Store) setAside(which storage.Partition, reason string) error {
	dir := s.disk.partition(which.String())
	if err := s.disk.writeDurably(filepath.Join(dir, reasonName), []byte(reason+"\n")); err != nil {
		return fmt.Errorf("quarantine (%s): %w", reason, err)
	}
	// This file counts failed attempts to open the partition. After a restore, the count starts again.
	if err := s.disk.removeQuietly(filepath.Join(dir, openingName)); err != nil {
		return fmt.Errorf("quarantine (%s): %w", reason, err)
	}
	aside, err := s.disk.moveAside(dir, s.disk.quarantined(which.String(), which.TopicID))
	if err != nil {
		return fmt.Errorf("quarantine (%s): %w", reason, err)
	}
	s.log.Error("partition quarantined", "partition", which.Address(), "reason", reason, "now", aside)
	return fmt.Errorf("%w; %s: %s", storage.ErrQuarantined, s.restoreAdvice(which, aside), reason)
}

// restoreAdvice returns the command that restores the valid records of a quarantined partition. It is short and
// precedes the reason, because clients get only one line.
func (s *Store) restoreAdvice(which storage.Partition, aside string) string {
	return fmt.Sprintf("in the data directory, run `trunkline log repair %s --to %s`",
		errcode.Quote(filepath.Base(s.disk.quarantine())+"/"+filepath.Base(aside)), errcode.Quote(filepath.Base(s.disk.logs())+"/"+which.String()))
}
