package txnstate

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
)

// sliceLog has batches of one offset.
type sliceLog struct {
	batches []record.Batch
	start   record.Offset
	read    int
}

func (l *sliceLog) End() record.Offset { return record.Offset(len(l.batches)) }
func (l *sliceLog) Stats() logio.Stats { return logio.Stats{LogStart: l.start} }

func (l *sliceLog) ScanAll(_ context.Context, from, end record.Offset, visit func(record.Batch)) error {
	for _, b := range l.batches[from:end] {
		l.read++
		visit(b)
	}
	return nil
}

func recordOf(id int64, epoch int16) record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{})
	b := builder.Finish(1, 0)
	b.SetProducer(id, epoch, 0)
	b.SetTransactional(true)
	return b
}

// logOf takes words of a kind and the digits of producer, epoch and serial. The kinds are r for a record, e for an emptied
// one, c and a for markers, g for a gap of the cleaner, and l for a lost batch.
func logOf(words string) *sliceLog {
	l := new(sliceLog)
	for w := range strings.FieldsSeq(words) {
		w += "000"
		m := record.Marker{ProducerID: 1<<62 + int64(w[1]), ProducerEpoch: int16(w[2] - '0'), CoordinatorEpoch: int32(w[3] - '0'), Commit: w[0] == 'c'}
		data := recordOf(m.ProducerID, m.ProducerEpoch)
		b := map[byte]record.Batch{
			'r': data, 'e': data.AppendEmpty(nil), 'c': m.Batch(1),
			'a': m.Batch(1), 'g': record.Gap(0, 1, 0), 'l': record.Emptied(0, 1, 0),
		}[w[0]]
		b.SetBase(l.End())
		l.batches = append(l.batches, b)
	}
	return l
}

func track(t *testing.T, l *sliceLog, dir string) *Tracker {
	t.Helper()
	done := make(chan error, 1)
	tracker := New(Options{
		Files: derived.Files{Dir: datadir.PartitionDir{FS: vfs.OS(), Path: dir}, Logger: slog.New(slog.DiscardHandler)}, Writer: new(sync.Mutex),
		Committed: func() record.Offset { return 0 }, Rebuilt: func(err error) { done <- err },
	})
	t.Cleanup(tracker.Stop)
	tracker.Reset(l)
	tracker.Start()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return tracker
}

// view has "r" for each readable offset below the stable one, and "-" for each hidden one.
func view(tracker *Tracker, highWatermark record.Offset) string {
	stable, hidden, _ := tracker.Commit(highWatermark)
	all := []byte(strings.Repeat("r", int(stable)))
	for off := range stable {
		if hidden.Has(off) {
			all[off] = '-'
		}
	}
	return string(all)
}

func TestRebuildHandlesCleanedAdoptedAndRepairedLogs(t *testing.T) {
	for _, row := range []struct{ name, log, want string }{
		{"purged marker", "e1 g r1 c102", "--r-"},
		{"gap in a transaction", "r1 g c105", "r--"},
		{"equal coordinator epochs", "r1 a107 r1 c107 r1 a107", "--r---"},
		{"loss before the next serial", "c101 r1 l c102", "-r--"},
		{"loss before a later serial", "c101 r1 l r1 c103", "---r-"},
		{"loss in an epoch of its own", "r1 l r1 c115", "r-r-"},
		{"loss before an empty transaction", "r1 l c125", "---"},
		{"next epoch without a marker", "r1 r11 c112", "-r-"},
		{"loss at the end", "r1 l", ""},
	} {
		l := logOf(row.log)
		if got := view(track(t, l, ""), l.End()); got != row.want {
			t.Errorf("%s: %q, want %q", row.name, got, row.want)
		}
	}
}

func TestCheckpointIsUsedOnlyIfItMatchesTheLog(t *testing.T) {
	const saved = "r1 r2 a101 r1 c102"
	for _, row := range []struct {
		name, log, want string
		read            int
	}{
		{"longer", saved + " a201", "---r--", 2},
		{"cut", "r1 r2 c101", "r", 3},
		{"written again", "r1 r2 c101 r1 a102 c201", "rr----", 7},
		{"torn file", saved + " c201", "-r-r--", 6},
	} {
		dir := t.TempDir()
		first := track(t, logOf(saved), dir)
		if row.name == "torn file" {
			if err := os.Truncate(first.opt.Path("transactions.0"), 30); err != nil {
				t.Fatal(err)
			}
		}
		l := logOf(row.log)
		if got := view(track(t, l, dir), l.End()); got != row.want || l.read != row.read {
			t.Errorf("%s: %q after %d batches, want %q after %d", row.name, got, l.read, row.want, row.read)
		}
	}
}

func TestLogIsReadAgainIfNoCheckpointCanBeWritten(t *testing.T) {
	file := t.TempDir() + "/no-directory"
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		l := logOf("r1 a101 r1 c102")
		tracker := track(t, l, file)
		if got := view(tracker, l.End()); got != "--r-" || l.read != 4 {
			t.Errorf("%q after %d batches, want --r- after 4", got, l.read)
		}
		if tracker.ForgetAborted(l.End()) == nil {
			t.Error("markers may be purged without a checkpoint")
		}
	}
}

func TestEntriesAreDroppedAtLogStartAndWithPurgedMarkers(t *testing.T) {
	dir := t.TempDir()
	l := logOf("r1 a101 r1 a102 r1 a103")
	tracker := track(t, l, dir)
	l.start = 2
	tracker.Expire()
	if all, _ := tracker.Aborted(); len(all) != 2 || !all.Contains(2) || all.Contains(3) || tracker.IsDue() {
		t.Errorf("after a trim: %v", all)
	}
	if err := tracker.ForgetAborted(4); err != nil {
		t.Fatal(err)
	}
	if all, _ := track(t, l, dir).AbortedIn(0, 6); len(all) != 1 || all[0].First != 4 {
		t.Errorf("after a purge and a restart: %v", all)
	}
}

func TestAbortedInEqualsFullSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	var words []string
	for range 200 {
		words = append(words, fmt.Sprintf("%c%d", "rrca"[random.IntN(4)], random.IntN(5)))
	}
	s := track(t, logOf(strings.Join(words, " ")), "").state.Load()
	for from := range s.End {
		end := from + 1 + record.Offset(random.IntN(20))
		var want []Aborted
		for _, e := range s.Entries {
			if e.First < end && e.Marker >= from {
				want = append(want, e.Aborted)
			}
		}
		if got := s.abortedIn(from, end); !slices.Equal(got, want) {
			t.Fatalf("[%d, %d): %v, want %v", from, end, got, want)
		}
	}
}

func TestProducersAreBounded(t *testing.T) {
	s := newState(0)
	now := time.Now()
	for id := range int64(endedMax + 1) {
		s.applyMarker(record.Marker{ProducerID: id}, record.Offset(id), now)
	}
	s.expire(now.Add(crowdedLifetime))
	if n := len(s.Ended); n > endedMax || n < endedMax/2 {
		t.Errorf("%d recent producers", n)
	}
	s.expire(now.Add(sequence.Lifetime / 2))
	if n := len(s.Ended); n > 0 {
		t.Errorf("%d idle producers", n)
	}
	for id := range int64(OpenMax) {
		s.apply(recordOf(1<<62+id, 0), now)
	}
	if err := s.checkRecords(recordOf(OpenMax, 0)); err == nil || err.Code != errcode.TransactionBusy {
		t.Errorf("one more transaction: %v", err)
	}
}

func TestHiddenOffsetsFarBeforeTheLocalLogAreForgotten(t *testing.T) {
	const deleted, old, recent = 5, 10, ColdOffsets + 10
	s := newState(0)
	s.hidden.Add(Ranges{{From: old, To: old + 1}, {From: recent, To: recent + 1}}, nil)
	s.trim(2*ColdOffsets, deleted)
	s, err := decode(s.encode())
	if err != nil {
		t.Fatal(err)
	}
	for off, want := range map[record.Offset]bool{deleted - 1: true, deleted: false, old: false, recent: true, recent + 1: false} {
		if s.hidden.Has(off) != want {
			t.Errorf("offset %d is hidden: %v", off, !want)
		}
	}
}
