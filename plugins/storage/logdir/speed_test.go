package logdir_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// benchLog opens a log that is closed when b ends. With TMPDIR=/dev/shm its speed does not depend on the disk.
func benchLog(b *testing.B, sync logdir.SyncMode) *logdir.Log {
	b.Helper()
	store, err := filelog.New(filelog.Options{Data: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}
	d := logdir.NewDir(logdir.Options{Instance: "bench"})
	b.Cleanup(func() { _, _ = d.Close(), store.Stop() })
	if err := d.Attach(b.Context(), &logdir.Plugin{Store: store, Kill: func(error) {}}); err != nil {
		b.Fatal(err)
	}
	l, _, err := d.Open(b.Context(), part, logdir.OpenOptions{Create: true, Settings: logdir.Settings{
		SegmentBytes: 64 << 20, Sync: logdir.Sync{Mode: sync}, Retention: &logdir.Retention{Bytes: 256 << 20},
	}})
	if err != nil {
		b.Fatal(err)
	}
	return l
}

// appendBatch appends a batch of 4 KiB.
func appendBatch(b *testing.B, l *logdir.Log, batch record.Batch) {
	batch.SetBase(l.End())
	if err := l.Append(context.Background(), logio.WriteGroup{Bytes: batch, Base: l.End(), Next: batch.NextOffset()}); err != nil {
		b.Fatal(err)
	}
}

func BenchmarkAppend(b *testing.B) {
	for name, sync := range map[string]logdir.SyncMode{"sync=batch": logdir.SyncBatch, "sync=never": logdir.SyncNever} {
		b.Run(name, func(b *testing.B) {
			l, batch := benchLog(b, sync), kibibytes4()
			b.SetBytes(int64(len(batch)))
			b.ReportAllocs()
			for b.Loop() {
				appendBatch(b, l, batch)
			}
		})
	}
}

func BenchmarkRead(b *testing.B) {
	l, batch := benchLog(b, logdir.SyncNever), slices.Clone(kibibytes4())
	for range 10_000 {
		appendBatch(b, l, batch)
	}
	b.SetBytes(int64(len(batch)))
	b.ReportAllocs()
	r, err := l.NewReader(b.Context(), 0)
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		_, err := r.Next(b.Context(), l.End())
		if errors.Is(err, logio.ErrEnd) {
			r, err = l.NewReader(b.Context(), 0)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
