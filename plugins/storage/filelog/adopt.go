package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// errAdopt means that a directory cannot be adopted as it is. Errors that wrap it continue with advice for the
// operator.
var errAdopt = fmt.Errorf("cannot be adopted: %w", fs.ErrInvalid)

// Adoptable implements storage.Keeper.
func (s *Store) Adoptable(ctx context.Context, topic string) (storage.Adoption, error) {
	if storage.ValidTopic(topic) != nil {
		return storage.Adoption{}, fmt.Errorf("%w: topic name %q", ErrInvalid, topic)
	}
	entries, err := s.disk.fs.ReadDir(s.disk.adoptable())
	if err != nil {
		return storage.Adoption{}, fmt.Errorf("adopt %s: %w", topic, err)
	}
	ids := map[partition.ID]bool{}
	for _, e := range entries {
		if t, id, ok := kafkalog.ParsePartitionDir(e.Name()); ok && t == topic {
			ids[id] = true
		}
	}
	if len(ids) == 0 {
		return storage.Adoption{}, fmt.Errorf("%w: no directory %s-<partition> in %s", storage.ErrDataMissing, topic, s.disk.adoptable())
	}
	a := storage.Adoption{Partitions: int32(len(ids))}
	for id := range partition.ID(len(ids)) {
		name := kafkalog.PartitionDir(topic, id)
		if !ids[id] {
			return storage.Adoption{}, fmt.Errorf("%s %w: it is not there, and a higher partition is; put it into %s too", name, errAdopt, s.disk.adoptable())
		}
		topicID, epoch, err := s.survey(ctx, filepath.Join(s.disk.adoptable(), name))
		if err != nil {
			return storage.Adoption{}, fmt.Errorf("%s %w", name, err)
		}
		if id > 0 && topicID != a.TopicID {
			return storage.Adoption{}, fmt.Errorf("%s %w: its topic id is %q, that of the partitions before %q; remove partition.metadata from all of them",
				name, errAdopt, topicID, a.TopicID)
		}
		a.TopicID = topicID
		a.Epochs = append(a.Epochs, epoch)
		a.Transactions = a.Transactions || s.hasMarkers(ctx, name, markerSearchTime/time.Duration(len(ids)))
	}
	return a, nil
}

// markerSearchTime limits the search in all partitions, because a call of Adoptable has a deadline. A marker that it
// misses only counts as a record.
const markerSearchTime = 10 * time.Second

var errMarker = errors.New("the log has a marker")

// hasMarkers reads the batch headers of a directory to adopt, from its newest segment on. moveIn reports their faults.
func (s *Store) hasMarkers(ctx context.Context, name string, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	v := &recovery{store: s, dir: filepath.Join(s.disk.adoptable(), name)}
	c, _ := s.adoptedContent(v.dir)
	for _, f := range slices.Backward(c.segments) {
		err := v.eachBatch(ctx, f, func(b record.Batch, _ int64) error {
			if b.Transactional() {
				return errMarker
			}
			return nil
		})
		if errors.Is(err, errMarker) {
			return true
		}
		if ctx.Err() != nil {
			s.log.Info("only the newest records were searched for transaction markers", "directory", name, "segment", f.base)
			break
		}
	}
	return false
}

// survey returns a directory's topic id and last leader epoch without reading every batch.
func (s *Store) survey(ctx context.Context, dir string) (topicID string, epoch record.Epoch, err error) {
	topicID, err = s.topicID(dir)
	if _, statErr := s.disk.fs.Stat(filepath.Join(dir, kafkalog.PartitionMetadataName)); errors.Is(statErr, fs.ErrNotExist) {
		topicID, err = "", nil
	}
	if err != nil {
		return "", -1, fmt.Errorf("%w: %w", errAdopt, err)
	}
	c, err := s.adoptedContent(dir)
	if err != nil {
		return "", -1, err
	}
	epochs, known, err := s.epochs(dir)
	if err != nil {
		return "", -1, err
	}
	if latest, ok := epochs.Latest(); known && ok {
		return topicID, latest.Epoch, nil
	}
	epoch = -1
	for i := len(c.segments) - 1; i >= 0 && epoch < 0; i-- { // find the newest segment that is not empty
		f := c.segments[i]
		if epoch, err = s.lastEpoch(ctx, dir, storage.Segment{Base: f.base, Next: math.MaxInt64, Size: f.size}); err != nil {
			return "", -1, err
		}
	}
	return topicID, epoch, nil
}

// lastEpoch reads a segment's batch headers and returns the last leader epoch.
func (s *Store) lastEpoch(ctx context.Context, dir string, g storage.Segment) (record.Epoch, error) {
	f, err := s.disk.fs.Open(segmentPath(dir, g.Base), vfs.Read)
	if err != nil {
		return -1, err
	}
	defer func() { _ = f.Close() }() // only read
	epoch := record.Epoch(-1)
	w := walk{file: f, segment: g}
	for at := int64(0); at < g.Size; {
		if err := ctx.Err(); err != nil {
			return -1, err
		}
		b, err := w.header(at)
		if err != nil {
			return -1, adoptError(g.Base, at, err)
		}
		epoch, at = b.Epoch(), at+int64(b.Size())
	}
	return epoch, nil
}

// adoptError adds the position of an invalid batch and advice for the operator to err.
func adoptError(base record.Offset, position int64, err error) error {
	advice := "start and stop its Kafka broker once, so that it repairs the log, and copy it again"
	if errors.Is(err, record.ErrMagic) {
		advice = "batches of formats before 2 have to be rewritten: copy the topic within Kafka, with message format 2 (Kafka 0.11 or later)"
	}
	return fmt.Errorf("%w: %s, position %d: %w; %s", errAdopt, kafkalog.SegmentName(base), position, err, advice)
}

// adoptedContent lists the segments of a directory to adopt. It returns an error if Kafka has left an unfinished
// compaction there.
func (s *Store) adoptedContent(dir string) (content, error) {
	entries, err := s.disk.fs.ReadDir(dir)
	if err != nil {
		return content{}, err
	}
	for _, e := range entries {
		for _, suffix := range []string{".swap", ".cleaned"} {
			if strings.HasSuffix(e.Name(), suffix) {
				return content{}, fmt.Errorf("%w: %s is left of a compaction; start and stop its Kafka broker cleanly, and copy it again", errAdopt, e.Name())
			}
		}
	}
	c, err := s.disk.list(dir)
	if err == nil && len(c.segments) == 0 {
		err = fmt.Errorf("%w: it holds no segment; copy its .log files too", errAdopt)
	}
	return c, err
}

// moveIn adopts a directory that the operator has copied from Kafka. It checks the whole log before it changes any file
// other than an index. It moves the directory last, so after a crash the directory is still where the operator has put
// it.
func (s *Store) moveIn(ctx context.Context, r storage.OpenRequest) error {
	name := r.Partition.String()
	dir := filepath.Join(s.disk.adoptable(), name)
	if _, err := s.disk.fs.Stat(dir); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: %s", storage.ErrDataMissing, dir)
		}
		return err
	}
	topicID, _, err := s.survey(ctx, dir)
	if err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	if topicID != "" && topicID != r.Partition.TopicID {
		return fmt.Errorf("%s %w: its topic id is %s, not %s; remove its partition.metadata", name, errAdopt, topicID, r.Partition.TopicID)
	}
	v := &recovery{store: s, dir: dir, r: r, buf: make([]byte, scanBytes), gaps: math.MaxInt64}
	v.r.Ceiling = -1
	if err := v.inspect(ctx); err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	failpoint.Hit("plugin.adopt.inspected")
	if dropped, err := v.dropAborted(ctx); err != nil {
		return fmt.Errorf("%s %w", name, err)
	} else if dropped > 0 {
		s.log.Info("skipped records of aborted transactions", "partition", r.Partition.Address(), "batches", dropped)
		if err := v.inspect(ctx); err != nil {
			return fmt.Errorf("%s %w", name, err)
		}
	}
	if err := v.findStart(); err != nil {
		return fmt.Errorf("%s %w", name, err)
	}
	if err := s.dress(ctx, v); err != nil {
		return err
	}
	failpoint.Hit("plugin.adopt.dressed")
	for _, f := range v.emptied {
		s.log.Warn("skipped an empty segment; compaction probably removed its records", "partition", r.Partition.Address(), "segment", f.base)
	}
	s.log.Info("partition adopted", "partition", r.Partition.Address(), "from", v.segments[0].Base, "to", v.next)
	return s.disk.move(dir, s.disk.partition(name))
}

// inspect reads every segment and builds its indexes. It fails at the first invalid batch.
func (v *recovery) inspect(ctx context.Context) (err error) {
	if v.content, err = v.store.adoptedContent(v.dir); err != nil {
		return err
	}
	v.segments, v.emptied, v.progress = nil, nil, progress{}
	for _, f := range v.content.segments {
		v.progress.total += f.size
	}
	v.next = v.content.segments[0].base
	for i, f := range v.content.segments {
		last := i == len(v.content.segments)-1
		if f.size == 0 && !last {
			v.emptied = append(v.emptied, f)
			if n := len(v.segments); n > 0 {
				v.segments[n-1].Next = v.content.segments[i+1].base
			}
			v.next = v.content.segments[i+1].base
			continue
		}
		next := record.Offset(-1)
		if !last {
			next = v.content.segments[i+1].base
		}
		g, e, err := v.scan(ctx, &f, next)
		if err != nil {
			return err
		}
		v.content.segments[i] = f // scan may have removed filler and corrected the size
		if e != nil {
			return adoptError(f.base, g.Size, e.cause())
		}
		if !last {
			after := v.content.segments[i+1].base
			if after < g.Next {
				return fmt.Errorf("%w: %s begins below offset %d, where the one before ends; start and stop its Kafka broker once, and copy it again",
					errAdopt, kafkalog.SegmentName(after), g.Next)
			}
			g.Next = after
		}
		v.segments, v.next = append(v.segments, g), g.Next
	}
	return nil
}

// dropAborted replaces the batches of aborted transactions by empty ones, as Kafka's log cleaner does. In Kafka,
// consumers that read only committed records never get them either. It returns the number of replaced batches.
func (v *recovery) dropAborted(ctx context.Context) (dropped int, err error) {
	var t kafkalog.Transactions
	for _, f := range v.content.segments {
		if err := v.eachBatch(ctx, f, func(b record.Batch, _ int64) error { return t.Add(b) }); err != nil {
			return 0, err
		}
	}
	if first, open := t.Open(); open {
		return 0, fmt.Errorf("%w: the transaction that begins at offset %d is neither committed nor aborted; end it in Kafka, and copy the directory again",
			errAdopt, first)
	}
	for i := 0; t.Any() && i < len(v.content.segments); i++ {
		n, err := v.rewrite(ctx, v.content.segments[i], &t)
		if err != nil {
			return 0, err
		}
		dropped += n
	}
	return dropped, nil
}

// eachBatch calls do for each batch of a segment, with the batch's position. It passes the header, and for control
// batches also the marker.
func (v *recovery) eachBatch(ctx context.Context, f found, do func(b record.Batch, at int64) error) error {
	file, err := v.store.disk.fs.Open(segmentPath(v.dir, f.base), vfs.Read)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // only read
	w := walk{file: file, segment: storage.Segment{Base: f.base, Next: math.MaxInt64, Size: f.size}}
	for at := int64(0); at < f.size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := w.header(at)
		if err != nil {
			return err
		}
		size := int64(b.Size())
		if b.Control() { // control batches are small, and the caller needs their marker too
			whole := make([]byte, min(size, kafkalog.ControlBytes))
			if n, err := file.ReadAt(whole, at); n < len(whole) {
				return err
			}
			b = whole
		}
		if err := do(b, at); err != nil {
			return err
		}
		at += size
	}
	return nil
}

// rewrite replaces a segment by a copy without the records of aborted transactions. It does nothing if there are none.
func (v *recovery) rewrite(ctx context.Context, f found, t *kafkalog.Transactions) (dropped int, err error) {
	d, path := v.store.disk, segmentPath(v.dir, f.base)
	err = v.eachBatch(ctx, f, func(b record.Batch, _ int64) error {
		if t.Aborted(b.BaseOffset()) {
			dropped++
		}
		return nil
	})
	if err != nil || dropped == 0 {
		return 0, err
	}
	if err := d.removeQuietly(path + tmpSuffix); err != nil {
		return 0, err
	}
	from, err := d.fs.Open(path, vfs.Read)
	if err != nil {
		return 0, err
	}
	defer func() { _ = from.Close() }() // only read
	to, err := d.fs.Open(path+tmpSuffix, vfs.Create)
	if err != nil {
		return 0, err
	}
	end := int64(0)
	write := func(p []byte) error {
		n, err := to.WriteAt(p, end)
		end += int64(n)
		return err
	}
	err = v.eachBatch(ctx, f, func(b record.Batch, at int64) error {
		if t.Aborted(b.BaseOffset()) {
			return write(b.AppendEmpty(nil))
		}
		for size := int64(b.Size()); size > 0; {
			piece := v.buf[:min(size, int64(len(v.buf)))]
			if n, err := from.ReadAt(piece, at); n < len(piece) {
				return err
			}
			if err := write(piece); err != nil {
				return err
			}
			at, size = at+int64(len(piece)), size-int64(len(piece))
		}
		return nil
	})
	if err == nil {
		err = to.Sync()
	}
	if err = errors.Join(err, to.Close()); err != nil {
		return 0, errors.Join(err, d.removeQuietly(path+tmpSuffix))
	}
	if err := d.fs.Replace(path+tmpSuffix, path); err != nil {
		return 0, err
	}
	return dropped, d.fs.SyncDir(v.dir)
}

// findStart determines the log start. If Kafka has deleted only some records of a segment, the start is in a checkpoint
// next to the partitions' directories.
func (v *recovery) findStart() error {
	v.start = v.segments[0].Base
	path := filepath.Join(v.store.disk.adoptable(), kafkalog.LogStartCheckpointName)
	text, err := v.store.disk.readAtMost(path, checkpointBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	topic := strings.TrimSuffix(v.r.Partition.Topic, "."+v.r.Partition.TopicID) // Kafka does not know the server's alias
	start, ok, err := kafkalog.FindOffset(text, topic, v.r.Partition.ID)
	if err != nil {
		return fmt.Errorf("%w: %s: %w; copy it again, or remove it to get back records that were deleted in Kafka", errAdopt, path, err)
	}
	if ok {
		v.start = min(max(v.start, start), v.next)
	}
	return nil
}

// dress adds the store's own files to an adopted directory and removes files that only Kafka needs. It also saves the
// recovery point, so that the partition can be opened without another scan.
func (s *Store) dress(ctx context.Context, v *recovery) error {
	metadata, err := kafkalog.PartitionMetadata(v.r.Partition.TopicID)
	if err != nil {
		return err
	}
	for _, f := range []struct {
		name    string
		content []byte
	}{
		{kafkalog.PartitionMetadataName, metadata},
		{kafkalog.EpochCheckpointName, v.epochs.AppendText(nil)},
		{kafkalog.AdoptedBelowName, kafkalog.AppendAdoptedBelow(nil, v.next)},
	} {
		if err := s.disk.writeDurably(filepath.Join(v.dir, f.name), f.content); err != nil {
			return err
		}
	}
	failpoint.Hit("plugin.adopt.named")
	if err := s.disk.removeLowest(v.dir, v.emptied); err != nil {
		return err
	}
	entries, err := s.disk.fs.ReadDir(v.dir)
	if err != nil {
		return err
	}
	for _, e := range entries { // no longer needed: Kafka's files about producers and transactions
		for _, suffix := range []string{".snapshot", ".txnindex", ".deleted"} {
			if strings.HasSuffix(e.Name(), suffix) {
				if err := s.disk.fs.Remove(filepath.Join(v.dir, e.Name())); err != nil {
					return err
				}
			}
		}
	}
	if err := s.disk.fs.SyncDir(v.dir); err != nil {
		return err
	}
	s.recoveryPoints.set(v.r.Partition, v.next)
	s.logStarts.set(v.r.Partition, v.start)
	return errors.Join(s.recoveryPoints.flush(ctx), s.logStarts.flush(ctx))
}
