// Package restorelog writes batches at their own offsets with RESTORE WRITE, for restores and for mirrors.
package restorelog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// Send passes the body of a step of RESTORE to command, in parts of at most payloadMax bytes.
func Send(word string, body []byte, payloadMax int, command func(text string, payload []byte, isLast bool) error) error {
	held := 0
	for most := max(payloadMax, 1); len(body)-held > most; held += most {
		if err := command(fmt.Sprintf("RESTORE PART %d", held), body[held:held+most], false); err != nil {
			return err
		}
	}
	return command(fmt.Sprintf("RESTORE %s %d", word, held), body[held:], true)
}

// ErrMisplaced means that the server's log cannot be a beginning of the backup's. A store in memory does that at a start.
var ErrMisplaced = errors.New("its log does not end where a batch of the backup does; delete the topic, and restore it again")

// Writer gathers the batches of one partition into requests.
type Writer struct {
	// BytesMax and OffsetsMax are the limits of backup.RestoreProgress.
	BytesMax, OffsetsMax int64
	// Write sends the body of a request, which has the offsets from Confirmed to Next.
	Write func(ctx context.Context, body []byte) error

	Confirmed record.Offset // the end of the server's log
	Next      record.Offset // the end of the gathered batches
	Records   int64         // in the gathered batches, without markers

	place     backup.Place
	body      []byte
	headBytes int // of the first line of body
}

// Reset drops the gathered batches, and continues a log at its end.
func (w *Writer) Reset(head backup.RestoreWrite, end record.Offset) {
	text, _ := json.Marshal(head) // texts and numbers: this cannot fail
	w.place = head.Place
	w.body = append(append(w.body[:0], text...), '\n')
	w.headBytes = len(w.body)
	w.Confirmed = end
	w.Next = end
	w.Records = 0
}

// Bytes returns the size of the gathered batches.
func (w *Writer) Bytes() int { return len(w.body) - w.headBytes }

// Add adds a batch, after filling the gap before it.
func (w *Writer) Add(ctx context.Context, b record.Batch) error {
	if err := w.Fill(ctx, b.BaseOffset()); err != nil {
		return err
	}
	if int64(len(w.body)+len(b)) > w.BytesMax || int64(b.NextOffset()-w.Confirmed) > w.OffsetsMax {
		if err := w.Flush(ctx); err != nil {
			return err
		}
	}
	w.body = append(w.body, b...)
	w.Next = b.NextOffset()
	if !b.Control() {
		w.Records += int64(b.Count())
	}
	return nil
}

// AddRest adds the records of a batch that the log lacks, each in a batch of its own.
func (w *Writer) AddRest(ctx context.Context, b record.Batch) error {
	var reader codec.Reader
	reader.Reset(b, int(codec.BatchLimit(len(b))))
	defer reader.Close()
	var builder record.Builder
	var r record.Record
	for off, ok := reader.Next(&r); ok; off, ok = reader.Next(&r) {
		if off < w.Next {
			continue
		}
		builder.Reset(nil)
		builder.Append(&r)
		if err := w.Add(ctx, builder.Finish(off, 0)); err != nil {
			return err
		}
	}
	return reader.Err()
}

// Fill adds empty batches up to an offset. They stand for the time before the start of the log, and for its gaps.
func (w *Writer) Fill(ctx context.Context, to record.Offset) error {
	if w.Next > to {
		return fmt.Errorf("%s/%d: %w", w.place.Topic, w.place.Partition, ErrMisplaced)
	}
	for w.Next < to {
		if err := w.Add(ctx, record.Emptied(w.Next, min(to, w.Next+record.Offset(max(w.OffsetsMax, 1))), 0)); err != nil {
			return err
		}
	}
	return nil
}

// Flush writes the gathered batches.
func (w *Writer) Flush(ctx context.Context) error {
	if w.Bytes() == 0 {
		return nil
	}
	if err := w.Write(ctx, w.body); err != nil {
		return fmt.Errorf("write to %s/%d: %w", w.place.Topic, w.place.Partition, err)
	}
	w.body = w.body[:w.headBytes]
	w.Confirmed = w.Next
	w.Records = 0
	return nil
}
