package logdir_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A server writes batches of up to record.BatchBytesMax; an adopted log may hold larger ones.
func TestReaderReturnsBatchesOfAnySize(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<30)
	values := []string{
		strings.Repeat("x", 64<<20), "behind it", strings.Repeat("y", record.BatchBytesMax),
		"behind that", strings.Repeat("z", record.BatchBytesMax),
	}
	for _, v := range values {
		mustAdd(t, l, v)
	}
	got := read(t, l, 0)
	if len(got) != len(values) {
		t.Fatalf("read %d records, want %d", len(got), len(values))
	}
	for i := range got {
		if got[i] != values[i] {
			t.Errorf("record %d has %d bytes, want %d", i, len(got[i]), len(values[i]))
		}
	}
}

func TestReaderRefusesAnImpossibleLength(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<30)
	for _, v := range []string{"a", strings.Repeat("x", 2*record.BatchBytesMax)} {
		mustAdd(t, l, v)
	}
	f, err := os.OpenFile(b.data+"/logs/t-0/00000000000000000000.log", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(binary.BigEndian.AppendUint32(nil, record.BatchBytesMax+1000), 8); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := l.NewReader(context.Background(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var damage *logio.CorruptError
	_, err = r.Next(context.Background(), l.End())
	if !errors.As(err, &damage) || damage.Offset != 0 || !strings.Contains(err.Error(), "claims") {
		t.Error(err)
	}
}

func TestAppendedRecordsAreReadFromEveryOffset(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 300)
	var all []string
	for i := range 50 {
		v := fmt.Sprintf("v%d", i)
		all = append(all, v)
		mustAdd(t, l, v)
	}
	if s := l.Stats(); s.Segments < 10 || s.Confirmed != 50 {
		t.Fatalf("stats %+v: rolls expected", s)
	}
	for off := range 51 {
		want(t, read(t, l, record.Offset(off)), all[off:]...)
	}
	if _, err := l.NewReader(context.Background(), 51); !errors.Is(err, storage.ErrOffsetOutOfRange) {
		t.Errorf("beyond the end: %v", err)
	}
}

func TestOpenedLogReadsWhatAnotherCoreWrote(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 300)
	for i := range 20 {
		mustAdd(t, l, fmt.Sprintf("v%d", i))
	}
	if err := b.dir.Close(); err != nil {
		t.Fatal(err)
	}
	b.dir = logdir.NewDir(logdir.Options{FS: b.fs, Instance: "core-2", Budget: logdir.NewBudget(2)})
	b.restartStore()
	l = b.open(false, 300)
	if got := read(t, l, 7); len(got) != 13 || got[0] != "v7" {
		t.Errorf("read %q", got)
	}
	mustAdd(t, l, "more")
	want(t, read(t, l, 19), "v19", "more")
}

func TestDamageIsReportedAndSkipped(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	first := l.Stats().Bytes
	mustAdd(t, l, "b")
	second := l.Stats().Bytes
	mustAdd(t, l, "c")
	for name, at := range map[string]int64{"payload": second - 1, "length": first + 8, "magic": first + 16} {
		t.Run(name, func(t *testing.T) {
			f, err := vfs.OS().Open(b.data+"/logs/t-0/00000000000000000000.log", vfs.Write)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = f.Close() }()
			old := make([]byte, 1)
			if _, err := f.ReadAt(old, at); err != nil {
				t.Fatal(err)
			}
			if _, err := f.WriteAt([]byte{old[0] ^ 0x55}, at); err != nil {
				t.Fatal(err)
			}
			defer func() { _, _ = f.WriteAt(old, at) }()
			r, err := l.NewReader(context.Background(), 0)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := r.Next(context.Background(), l.End()); err != nil {
				t.Fatal(err)
			}
			var damage *logio.CorruptError
			for range 2 { // it stays until it is passed over
				if _, err := r.Next(context.Background(), l.End()); !errors.As(err, &damage) || damage.Offset != 1 {
					t.Fatalf("got %v", err)
				}
			}
			next := r.Skip(context.Background())
			if name == "payload" && next != 2 {
				t.Errorf("goes on at %d, want 2", next)
			}
			if next <= 1 || next > 3 {
				t.Errorf("goes on at %d", next)
			}
		})
	}
}

func TestReadErrorIsDamageOfThatPlaceOnly(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	b.fs.Inject(faultfs.Fault{Match: faultfs.On(faultfs.Read, "*.log"), Err: syscall.EIO})
	r, err := l.NewReader(context.Background(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var damage *logio.CorruptError
	if _, err := r.Next(context.Background(), l.End()); !errors.As(err, &damage) || !errors.Is(err, syscall.EIO) {
		t.Fatalf("got %v", err)
	}
	want(t, read(t, l, 0), "a")
	mustAdd(t, l, "b")
}

func TestManySegmentsAreReadWithFewDescriptors(t *testing.T) {
	b := newBench(t) // two sealed segments open at most
	l := b.open(true, 200)
	for i := range 40 {
		mustAdd(t, l, fmt.Sprintf("v%d", i))
	}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 5 {
				if got := read(t, l, 0); len(got) != 40 {
					t.Errorf("read %d records", len(got))
				}
			}
		})
	}
	wg.Wait()
}
