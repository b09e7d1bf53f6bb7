package logdir_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestReplayJoinsAdjacentEntriesInPieces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, 1, logdir.JournalOptions{})
		s.write(logdir.CreateAfter, 1)
		s.write(2, 100)
		s.write(1, 1<<20) // too large for the journal, so it separates the entries
		s.write(7, 100<<10)
		restores := func(c faultfs.Call) bool {
			return c.Op == faultfs.Write && c.Path == "/data/logs/t-0/"+kafkalog.SegmentName(0)
		}
		s.losePower().wantCalls("writes of the segment", restores, 1+3)
	})
}

// Earlier versions wrote filler after the last batch, and their journal always had 8 MiB.
func TestCrashedDirectoryOfAnEarlierVersionOpensWhole(t *testing.T) {
	for name, content := range map[string][]byte{
		"without halves": append(journal.Header(generation, 8<<20), make([]byte, 8<<20-journal.HeaderBytes)...),
		"with halves":    emptyHalves(8 << 20),
	} {
		t.Run(name, func(t *testing.T) {
			data, segment, values := crashedCopy(t)
			b := journalBench(t, data, logdir.JournalOptions{Marked: true}, nil)
			entries := b.journalEntries()
			overwrite(t, segment, entries[0].Position, bytes.Repeat([]byte{kafkalog.Filler}, 256<<10))
			used := content[:journal.HeaderBytes]
			for _, e := range entries {
				used = e.Append(used, generation, len(used))
			}
			noError(t, os.WriteFile(filepath.Join(data, "logs", journal.Name), content, 0o600))
			b.restartStore()
			l, cut, err := b.dir.Open(t.Context(), part, logdir.OpenOptions{})
			if err != nil || cut != nil {
				t.Fatalf("%+v, %v", cut, err)
			}
			mustAdd(t, l, "more")
			want(t, read(t, l, 0), append(values, "more")...)
		})
	}
}

var generation = journal.Generation([]byte("8 random"))

func emptyHalves(fileBytes int) []byte {
	half := make([]byte, fileBytes/2)
	copy(half, journal.HalfHeader(generation, len(half)))
	return bytes.Repeat(half, 2)
}

// fullJournal returns a journal of the largest size, in which the logs take turns to repeat their first batch.
func fullJournal(logs int, batch record.Batch) []byte {
	content := emptyHalves(journal.FileBytesMax)
	n := 0
	for half := range slices.Chunk(content, len(content)/2) {
		for used := half[:journal.HeaderBytes]; ; n++ {
			e := journal.Entry{Dir: fmt.Sprint("t-", n%logs), Position: int64((1 + n/logs) * len(batch)), Anchor: journal.Anchor(batch), Batches: batch}
			if len(used)+e.Size() > len(half) {
				break
			}
			used = e.Append(used, generation, len(used))
		}
	}
	return content
}

// BenchmarkReplay measures what the largest journal adds to a start after a power loss, without the store's recovery.
func BenchmarkReplay(b *testing.B) {
	const logs = 100
	for _, row := range []struct {
		name       string
		valueBytes int
	}{{"empty", 0}, {"16KiB", 16 << 10}, {"200B", 200}} {
		b.Run(row.name, func(b *testing.B) {
			var builder record.Builder
			builder.Reset(nil)
			builder.Append(&record.Record{Value: make([]byte, row.valueBytes)})
			batch := builder.Finish(0, 0)
			content := emptyHalves(journal.FileBytesMax)
			if row.valueBytes > 0 {
				content = fullJournal(logs, batch)
			}
			dir := b.TempDir()
			segment := func(n int) string { return filepath.Join(dir, fmt.Sprint("t-", n), kafkalog.SegmentName(0)) }
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				for n := range logs {
					writeUncached(b, segment(n), batch)
				}
				writeUncached(b, filepath.Join(dir, journal.Name), content)
				b.StartTimer()
				if err := logdir.NewDir(logdir.Options{Journal: logdir.JournalOptions{Dir: dir}}).Replay(); err != nil {
					b.Fatal(err)
				}
			}
			info, err := vfs.OS().Stat(segment(logs - 1))
			if err != nil || row.valueBytes > 0 && info.Size < journal.FileBytesMax/logs/2 {
				b.Fatalf("a restored segment has %d bytes; %v", info.Size, err)
			}
		})
	}
}

func writeUncached(b *testing.B, path string, content []byte) {
	fs := vfs.OS()
	if err := errors.Join(vfs.MakeDirs(fs, filepath.Dir(path)), vfs.WriteDurably(fs, path, content)); err != nil {
		b.Fatal(err)
	}
	file, err := fs.Open(path, vfs.Read)
	if err == nil {
		err = errors.Join(fs.DropCache(file, 0), file.Close())
	}
	if err != nil {
		b.Fatal(err)
	}
}
