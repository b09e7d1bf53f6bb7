package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// partitionsAtOnce limits the open files.
	partitionsAtOnce = 64
	syncsAtOnce      = 4
)

// copying is the state of one partition during an attempt.
type copying struct {
	run   *run
	topic *topic
	id    int
	log   *backup.Log
	dir   string

	files   []file
	next    record.Offset // the offsets below it are copied
	probing bool          // the last of files is not compared with the server's log yet
	reading bool          // the present consumer has returned batches
	paused  bool          // the present consumer is not needed any more
	out     *os.File      // the last of files, while it is written

	// Only for a log that the cleaner may change.
	reach record.Offset    // see backup.CleanedLog
	holes [2]record.Offset // includes all offsets without a record that the present round has read
}

func (c *copying) address() string { return fmt.Sprintf("%s/%d", c.topic.Name, c.id) }

func (c *copying) isDone() bool { return !c.probing && c.next >= c.log.End }

// rewind keeps the first n files, and continues after them.
func (c *copying) rewind(n int) {
	c.files, c.next, c.probing = c.files[:n], c.log.Start, n > 0
	if n > 0 {
		c.next = c.files[n-1].Next
	}
}

// miss reports that the server has deleted the records from an offset on, up to another.
func (c *copying) miss(from, to record.Offset) {
	if from < to {
		c.run.Missed = append(c.run.Missed, missed{Topic: c.topic.Name, Partition: c.id, From: int64(from), To: int64(to)})
	}
}

// skipTo continues at the start of the server's log, which has moved during the attempt.
func (c *copying) skipTo(start record.Offset) {
	start = min(start, c.log.End)
	c.miss(c.next, start)
	if c.probing || len(c.files) == 0 {
		c.log.Start = start
		c.rewind(0)
	}
	c.next = max(c.next, start)
}

// copyRecords gives some topics of a run their files, which are durable on return.
func (b *backingUp) copyRecords(ctx context.Context, r *run, topics []topic) error {
	before := make(map[string]*topic)
	for i, t := range b.previous.Topics {
		if !t.Attached {
			before[t.ID] = &b.previous.Topics[i]
		}
	}
	var all []*copying
	b.done, b.total = 0, 0
	for i := range topics {
		t := &topics[i]
		for id := range t.Logs {
			c := &copying{run: r, topic: t, id: id, log: &t.Logs[id], dir: b.dir.topicPath(t.ID)}
			if err := b.awaitStable(ctx, c); err != nil {
				return err
			}
			if err := b.resume(ctx, c, before[t.ID]); err != nil {
				return err
			}
			all, b.total = append(all, c), b.total+int64(c.log.End-c.next)
		}
	}
	var syncs errgroup.Group
	syncs.SetLimit(syncsAtOnce)
	var err error
	var rest []*copying
	for _, c := range all {
		if !c.log.Cleaned {
			rest = append(rest, c)
		} else if err == nil {
			err = b.copyCleaned(ctx, c, &syncs)
		}
	}
	for err == nil {
		if rest = slices.DeleteFunc(rest, (*copying).isDone); len(rest) == 0 {
			break
		}
		err = b.copySome(ctx, rest[:min(len(rest), partitionsAtOnce)], &syncs)
	}
	if err = cmp.Or(syncs.Wait(), err); err != nil {
		return err
	}
	synced := ""
	for _, c := range all {
		c.topic.Files[c.id] = append([]file{}, c.files...)
		if len(c.files) > 0 && c.dir != synced {
			if err := platform.SyncDir(c.dir); err != nil {
				return err
			}
			synced = c.dir
		}
	}
	return nil
}

// resume finds the files that a partition need not copy again: those of the previous run, and those of interrupted
// attempts at this one.
func (b *backingUp) resume(ctx context.Context, c *copying, before *topic) error {
	var earlier []file
	if before != nil && c.id < len(before.Logs) {
		earlier = slices.DeleteFunc(slices.Clone(before.Files[c.id]), func(f file) bool { return f.Next <= c.log.Start })
		if c.miss(before.Logs[c.id].End, c.log.Start); c.log.Start < before.Logs[c.id].Start { // the server has gone back to an older copy
			earlier = nil
		}
		if before.Logs[c.id].End > c.log.End {
			b.noteTruncation(c)
		}
	} else if b.previous.Number > 0 {
		c.miss(0, c.log.Start)
	} else {
		c.miss(b.starts[logKey(c.topic.ID, c.id)], c.log.Start)
	}
	for c.rewind(0); ; c.rewind(len(c.files)) {
		f, err := b.interrupted(ctx, c)
		switch {
		case err != nil:
			return err
		case f.Next > c.next && f.Next <= c.log.End: // it replaces the later files of the previous run
			earlier = nil
		case len(earlier) > 0 && earlier[0].Next <= c.log.End && b.isSound(c, earlier[0]):
			f, earlier = earlier[0], earlier[1:]
		default:
			return nil
		}
		c.files = append(c.files, f)
	}
}

func (b *backingUp) noteTruncation(c *copying) {
	b.note("%s has lost records since run %d; %s", c.address(), b.previous.Number, b.whereLost())
}

// nextName returns the name of the partition's next file. The first has the offset 0 in it, because the start may move.
func (c *copying) nextName() string {
	n := fileName{partition: c.id, run: c.run.Number, epoch: c.log.Epoch}
	if len(c.files) > 0 {
		n.from = c.files[len(c.files)-1].Next
	}
	return n.String()
}

// interrupted returns the next file of a partition if an earlier attempt has written it, and otherwise an empty one. It
// leaves out the files before it that have only deleted records.
func (b *backingUp) interrupted(ctx context.Context, c *copying) (f file, err error) {
	for name := c.nextName(); ; name = (fileName{c.id, f.Next, c.run.Number, c.log.Epoch}).String() {
		var known bool
		if f, known = b.checked[filepath.Join(c.dir, name)]; !known {
			if f, err = salvage(ctx, c.dir, name); errors.Is(err, fs.ErrNotExist) {
				return file{}, nil
			} else if err != nil {
				return f, err
			}
			b.checked[filepath.Join(c.dir, name)] = f
		}
		if from, _ := parseFileName(name); f.Next > c.log.Start || f.Next <= from.from {
			return f, nil
		}
	}
}

// isSound checks a file of the previous run.
func (b *backingUp) isSound(c *copying, f file) bool {
	path, err := filepath.Join(c.dir, f.Name), f.checkSize(c.dir)
	if _, known := b.checked[path]; err == nil && b.verify && !known {
		if err = f.verify(c.dir); err == nil {
			b.checked[path] = f
		}
	}
	if err != nil {
		b.note("%v; %s is copied again from there, but earlier runs stay damaged", err, c.address())
	}
	return err == nil
}

// place is a partition.
type place struct {
	topic string
	id    int
}

// copySome reads some partitions with one consumer. Those whose last file differs from the server's log remain to do.
func (b *backingUp) copySome(ctx context.Context, some []*copying, syncs *errgroup.Group) error {
	open := make(map[place]*copying)
	var addresses []string
	for _, c := range some {
		at := "earliest"
		if c.probing {
			at = fmt.Sprint(c.next - 1)
		}
		c.reading, c.paused = false, false
		open[place{c.topic.Name, c.id}], addresses = c, append(addresses, c.address()+"@"+at)
		defer b.closeFile(c, syncs)
	}
	limited, cancel := context.WithTimeout(ctx, b.wait)
	defer cancel()
	from, err := b.client.NewConsumer(limited, addresses, trunkline.UntilLatest())
	if errors.Is(err, trunkline.ErrOffsetOutOfRange) && b.followStarts(limited, some) {
		return nil
	} else if err != nil {
		return readFailed(err)
	}
	defer from.Close()
	for len(open) > 0 {
		c, err := b.poll(ctx, from, open, syncs)
		switch {
		case errors.Is(err, io.EOF):
			return b.endOfLogs(ctx, from, open)
		case errors.Is(err, context.DeadlineExceeded):
			return cmp.Or(b.stallCause(ctx, from, open), readFailed(err))
		case err != nil:
			return readFailed(err)
		}
		if c != nil && (c.paused || c.isDone()) {
			delete(open, place{c.topic.Name, c.id})
			_ = from.Pause(c.address()) // otherwise its batches are dropped
		}
	}
	return nil
}

// poll stores the consumer's next batches, and returns their partition unless that is not open.
func (b *backingUp) poll(ctx context.Context, from *trunkline.Consumer, open map[place]*copying, syncs *errgroup.Group) (*copying, error) {
	ctx, cancel := context.WithTimeout(ctx, b.wait)
	defer cancel()
	got, err := from.PollBatches(ctx)
	if gap, ok := errors.AsType[*trunkline.GapError](err); ok {
		c := open[place{gap.Topic, int(gap.Partition)}]
		if c != nil && gap.To <= gap.From {
			return nil, fmt.Errorf("%s was truncated: %w", c.address(), errChanged)
		} else if c != nil {
			c.skipTo(gap.To)
		}
		return c, nil
	} else if err != nil {
		return nil, err
	}
	c := open[place{got.Topic, int(got.Partition)}]
	if c == nil {
		return nil, nil
	}
	if !c.reading && !c.probing && got.From > c.next {
		c.skipTo(got.From)
	}
	c.reading = true
	return c, b.store(c, got.Bytes, syncs)
}

// followStarts skips what the server has deleted since the attempt began, and reports whether there was any.
func (b *backingUp) followStarts(ctx context.Context, some []*copying) (moved bool) {
	for _, c := range some {
		at, err := b.client.Offsets(ctx, c.address()+"@earliest")
		if err == nil && len(at) == 1 && at[0].Error == "" && (at[0].Offset > c.next || c.probing && at[0].Offset == c.next) {
			c.skipTo(at[0].Offset)
			moved = true
		}
	}
	return moved
}

// endOfLogs handles the partitions that have no more batches before their end. Their last records were deleted, or an
// adopted log ends with a gap.
func (b *backingUp) endOfLogs(ctx context.Context, from *trunkline.Consumer, open map[place]*copying) error {
	ctx, cancel := context.WithTimeout(ctx, b.wait)
	defer cancel()
	for _, at := range from.Partitions() {
		c := open[place{at.Topic, int(at.Partition)}]
		if c == nil {
			continue
		}
		if b.followStarts(ctx, []*copying{c}); !c.probing && at.Position >= c.log.End {
			c.next = c.log.End
		}
		if !c.isDone() {
			return fmt.Errorf("%s has no records from offset %d on: %w", c.address(), c.next, errChanged)
		}
	}
	return nil
}

// stallCauseTime limits the time that stallCause adds to --wait.
const stallCauseTime = 2 * time.Second

// stallCause returns why the server cannot read an open partition, or nil. A consumer reports that only after some
// seconds, which can exceed --wait.
func (b *backingUp) stallCause(ctx context.Context, from *trunkline.Consumer, open map[place]*copying) error {
	ctx, cancel := context.WithTimeout(ctx, stallCauseTime)
	defer cancel()
	for _, at := range from.Partitions() {
		c := open[place{at.Topic, int(at.Partition)}]
		if c == nil {
			continue
		}
		reading, err := b.client.Get(ctx, fmt.Sprintf("%s@%d", c.address(), at.Position), 1)
		if err != nil {
			return nil
		}
		defer reading.Close()
		for _, err := range reading.Messages(ctx) {
			if errors.Is(err, errcode.Of(errcode.StorageUnavailable)) {
				return err
			}
		}
	}
	return nil
}

func readFailed(err error) error {
	switch {
	case errors.Is(err, errcode.Of(errcode.UnknownTopic)), errors.Is(err, errcode.Of(errcode.TopicDeleted)):
		return fmt.Errorf("a topic was deleted: %w", errChanged)
	case errors.Is(err, trunkline.ErrCorrupt):
		return fmt.Errorf("%w; repair the partition, or trim it beyond the damage", err)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the server sends no records; trunkline doctor shows what is offline: %w", err)
	}
	return err
}

// store checks batches, and appends those to the partition's file that are new and have records.
func (b *backingUp) store(c *copying, batches []byte, syncs *errgroup.Group) error {
	kept, records, from := batches[:0], int64(0), c.next
	for len(batches) > 0 && !c.isDone() {
		n, err := record.SizeOf(batches)
		batch := record.Batch(batches[:min(n, len(batches))])
		if err == nil {
			err = batch.Check()
		}
		if err != nil {
			return fmt.Errorf("%s from offset %d on: %w: %w", c.address(), c.next, trunkline.ErrCorrupt, err)
		}
		c.noteHoles(batch)
		switch batches = batches[n:]; {
		case c.probing:
			if c.probing = false; !c.endsWith(batch) {
				return b.dropLast(c)
			}
		case batch.NextOffset() <= c.next:
		case batch.BaseOffset() >= c.log.End || batch.Count() == 0 || batch.Control() && !c.keepsMarkers():
			c.next = min(batch.NextOffset(), c.log.End)
		case batch.NextOffset() > c.log.End || batch.BaseOffset() < c.next && len(c.files) > 0:
			return fmt.Errorf("%s has other batches than before: %w", c.address(), errChanged)
		default:
			if err := b.openFile(c); err != nil {
				return err
			}
			c.files[len(c.files)-1].add(batch)
			c.next = batch.NextOffset()
			records += recordsIn(batch)
			kept = append(kept, batch...) // in place
		}
	}
	if len(kept) > 0 {
		if _, err := c.out.Write(kept); err != nil {
			return err
		}
		if f := c.files[len(c.files)-1]; f.Bytes >= fileBytes {
			b.checked[c.out.Name()] = f
			b.closeFile(c, syncs)
		}
	}
	b.advance(int64(c.next-from), records, int64(len(kept)))
	return nil
}

// dropLast gives up a file that differs from the server's log. The next consumer compares the one before it.
func (b *backingUp) dropLast(c *copying) error {
	last := c.files[len(c.files)-1]
	c.rewind(len(c.files) - 1)
	c.paused = true
	if n, _ := parseFileName(last.Name); n.run != c.run.Number {
		b.noteTruncation(c)
		return nil
	}
	delete(b.checked, filepath.Join(c.dir, last.Name))
	return os.Remove(filepath.Join(c.dir, last.Name))
}

func (b *backingUp) openFile(c *copying) (err error) {
	if c.out != nil {
		return nil
	}
	if err := os.MkdirAll(c.dir, dirMode); err != nil {
		return err
	}
	name := c.nextName()
	delete(b.checked, filepath.Join(c.dir, name))
	if c.out, err = os.OpenFile(filepath.Join(c.dir, name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode); err == nil {
		c.files = append(c.files, file{Name: name})
	}
	return err
}

// closeFile ends the partition's file, and syncs it in the background.
func (b *backingUp) closeFile(c *copying, syncs *errgroup.Group) {
	if out := c.out; out != nil {
		c.out = nil
		syncs.Go(func() error { return finish(out) })
	}
}
