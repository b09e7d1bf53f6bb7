package backupcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// writersAtOnce is the number of partitions that are restored at the same time, each over its own connection.
const writersAtOnce = 4

// writer restores one partition.
type writer struct {
	*restoring
	to    *trunkline.Client
	topic *target
	id    int
	log   backup.Log

	confirmed record.Offset // the end of the server's log
	next      record.Offset // the end of body
	body      []byte        // of the next request
	headBytes int           // of its first line
	records   int64         // in body
}

// writeRecords completes the logs of the topics that are not served.
func (r *restoring) writeRecords(ctx context.Context) error {
	var all []*writer
	for _, t := range r.targets {
		for id, end := range t.state.Ends {
			if l := t.Logs[id]; end != l.End {
				all = append(all, &writer{restoring: r, topic: t, id: id, log: l, confirmed: end})
				r.total += int64(l.End - max(end, l.Start))
			}
		}
	}
	rest := make(chan *writer, len(all))
	for _, w := range all {
		rest <- w
	}
	close(rest)
	tasks, ctx := errgroup.WithContext(ctx)
	for i := range min(len(all), writersAtOnce) {
		c := r.client
		if i > 0 {
			var err error
			if c, err = r.shell.Dial(ctx); err != nil {
				break // fewer connections also do the work
			}
			defer c.Close()
		}
		tasks.Go(func() error {
			for w := range rest {
				w.to = c
				if err := w.run(ctx); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return tasks.Wait()
}

// run writes the partition. After a failure it asks where the log ends, and continues there.
func (w *writer) run(ctx context.Context) error {
	defer func() { w.body = nil }()
	failed := false
	return w.retry(ctx, func() (_ bool, err error) {
		before := w.confirmed
		if failed {
			err = w.locate(ctx)
		}
		if failed = true; err == nil {
			err = w.writeAll(ctx)
		}
		return w.confirmed > before, err
	})
}

func (w *writer) locate(ctx context.Context) error {
	body, err := json.Marshal(w.topic.RestoreTopic)
	if err != nil {
		return err
	}
	var state backup.RestoreProgress
	if err := w.send(ctx, w.to, "BEGIN", body, &state); err != nil {
		return err
	}
	if w.id >= len(state.Ends) {
		return fmt.Errorf("topic %s: %w", w.topic.Name, errChanged)
	}
	w.confirmed = state.Ends[w.id]
	return nil
}

// errMisplaced means that the server's log cannot be a beginning of the backup's. A store in memory does that at a start.
var errMisplaced = errors.New("its log does not end where a batch of the backup does; delete the topic, and restore it again")

func (w *writer) writeAll(ctx context.Context) error {
	place := backup.Place{Topic: w.topic.Name, Partition: partition.ID(w.id), TopicID: w.topic.state.ID}
	head, _ := json.Marshal(backup.RestoreWrite{Place: place, Start: w.log.Start}) // texts and numbers: this cannot fail
	w.body, w.headBytes, w.next, w.records = append(head, '\n'), len(head)+1, w.confirmed, 0
	dir, removed := w.dir.topicPath(w.topic.ID), w.topic.removed[w.id]
	var thinner codec.Thinner
	defer thinner.Close()
	for _, f := range w.topic.files[w.id] {
		if f.Next <= w.next {
			continue
		}
		if err := f.verify(dir); err != nil { // first, because only this checksum covers the offsets
			return unusable(w.topic.Name, err)
		}
		from := w.next
		err := readBatches(ctx, filepath.Join(dir, f.Name), func(b record.Batch) (err error) {
			if b.NextOffset() <= from {
				return nil
			}
			if removed.Count(b.BaseOffset(), b.NextOffset()) > 0 {
				b, err = thinner.Thin(b, func(o record.Offset, _ *record.Record) bool { return removed.Count(o, o+1) == 0 })
				if err != nil || b.Count() == 0 {
					return err
				}
			}
			if b.BaseOffset() < from && w.topic.state.Merged != nil { // after a trim, the bucket can end inside a batch
				return w.addRest(ctx, b)
			}
			if err := w.fill(ctx, b.BaseOffset()); err != nil {
				return err
			}
			return w.add(ctx, b)
		})
		if err != nil {
			return err
		}
	}
	if err := w.fillEnd(ctx); err != nil {
		return err
	}
	return w.flush(ctx)
}

// addRest adds the records of a batch that the log lacks, each in a batch of its own.
func (w *writer) addRest(ctx context.Context, b record.Batch) error {
	var reader codec.Reader
	reader.Reset(b, int(codec.BatchLimit(len(b))))
	defer reader.Close()
	var builder record.Builder
	var r record.Record
	for off, ok := reader.Next(&r); ok; off, ok = reader.Next(&r) {
		if off < w.next {
			continue
		}
		if err := w.fill(ctx, off); err != nil {
			return err
		}
		builder.Reset(nil)
		builder.Append(&r)
		if err := w.add(ctx, builder.Finish(off, 0)); err != nil {
			return err
		}
	}
	return reader.Err()
}

// fill adds empty batches up to an offset. They stand for the time before the start of the log, and for its gaps.
func (w *writer) fill(ctx context.Context, to record.Offset) error {
	if w.next > to {
		return fmt.Errorf("%s/%d: %w", w.topic.Name, w.id, errMisplaced)
	}
	for w.next < to {
		if err := w.add(ctx, record.Emptied(w.next, min(to, w.next+record.Offset(max(w.topic.state.WriteOffsets, 1))), 0)); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) add(ctx context.Context, b record.Batch) error {
	limit := &w.topic.state
	if int64(len(w.body)+len(b)) > limit.WriteBytes || int64(b.NextOffset()-w.confirmed) > limit.WriteOffsets {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	w.body = append(w.body, b...)
	w.next = b.NextOffset()
	w.records += recordsIn(b)
	return nil
}

func (w *writer) flush(ctx context.Context) error {
	if len(w.body) == w.headBytes {
		return nil
	}
	if err := w.send(ctx, w.to, "WRITE", w.body, nil); err != nil {
		return fmt.Errorf("write to %s/%d: %w", w.topic.Name, w.id, err)
	}
	w.advance(int64(max(w.next, w.log.Start)-max(w.confirmed, w.log.Start)), w.records, int64(len(w.body)-w.headBytes))
	w.body, w.confirmed, w.records = w.body[:w.headBytes], w.next, 0
	return nil
}
