package backupcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// writersAtOnce is the least number of partitions that are restored at the same time, each over its own connection.
const writersAtOnce = 4

// writer restores one partition.
type writer struct {
	*restoring
	to    *trunkline.Client
	topic *target
	id    int
	log   backup.Log
	out   restorelog.Writer
}

// writeRecords completes the logs of the topics that are not served.
func (r *restoring) writeRecords(ctx context.Context) error {
	var all []*writer
	for _, t := range r.targets {
		for id, end := range t.state.Ends {
			if l := t.Logs[id]; end != l.End {
				all = append(all, &writer{restoring: r, topic: t, id: id, log: l, out: restorelog.Writer{Confirmed: end}})
				r.total += int64(l.End - max(end, l.Start))
			}
		}
	}
	return r.forEach(ctx, len(all), max(writersAtOnce, connectionsFor(len(all))), func(ctx context.Context, c *trunkline.Client, i int) error {
		all[i].to = c
		return all[i].run(ctx)
	})
}

// run writes the partition. After a failure it asks where the log ends, and continues there.
func (w *writer) run(ctx context.Context) error {
	defer func() { w.out = restorelog.Writer{} }()
	failed := false
	return w.retry(ctx, func() (_ bool, err error) {
		before := w.out.Confirmed
		if failed {
			err = w.locate(ctx)
		}
		if failed = true; err == nil {
			err = w.writeAll(ctx)
		}
		return w.out.Confirmed > before, err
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
	w.out.Confirmed = state.Ends[w.id]
	return nil
}

func (w *writer) writeAll(ctx context.Context) error {
	place := backup.Place{Topic: w.topic.Name, Partition: partition.ID(w.id), TopicID: w.topic.state.ID}
	w.out.BytesMax = w.topic.state.WriteBytes
	w.out.OffsetsMax = w.topic.state.WriteOffsets
	w.out.Write = w.write
	w.out.Reset(backup.RestoreWrite{Place: place, Start: w.log.Start}, w.out.Confirmed)
	dir, removed := w.dir.topicPath(w.topic.ID), w.topic.removed[w.id]
	var thinner codec.Thinner
	defer thinner.Close()
	for _, f := range w.topic.files[w.id] {
		if f.Next <= w.out.Next {
			continue
		}
		if err := f.verify(dir); err != nil { // first, because only this checksum covers the offsets
			return unusable(w.topic.Name, err)
		}
		from := w.out.Next
		err := readBatches(ctx, filepath.Join(dir, f.Name), func(b record.Batch) (err error) {
			isUndecided := w.log.Undecided.Count(b.BaseOffset(), b.NextOffset()) > 0
			if b.NextOffset() <= from || isUndecided {
				return nil
			}
			if removed.Count(b.BaseOffset(), b.NextOffset()) > 0 {
				b, err = thinner.Thin(b, func(o record.Offset, _ *record.Record) bool { return removed.Count(o, o+1) == 0 })
				if err != nil || b.Count() == 0 {
					return err
				}
			}
			if b.BaseOffset() < from && w.topic.state.Merged != nil { // after a trim, the bucket can end inside a batch
				return w.out.AddRest(ctx, b)
			}
			return w.out.Add(ctx, b)
		})
		if err != nil {
			return err
		}
	}
	if err := w.fillEnd(ctx); err != nil {
		return err
	}
	return w.out.Flush(ctx)
}

func (w *writer) write(ctx context.Context, body []byte) error {
	if err := w.send(ctx, w.to, "WRITE", body, nil); err != nil {
		return err
	}
	w.advance(int64(max(w.out.Next, w.log.Start)-max(w.out.Confirmed, w.log.Start)), w.out.Records, int64(w.out.Bytes()))
	return nil
}
