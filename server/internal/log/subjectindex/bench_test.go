package subjectindex

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

const (
	benchRecords  = 10_000_000
	benchSubjects = 100_000
	benchBatch    = 500
)

// storedLog is a log in files, as the server has it.
type storedLog struct {
	dir   *logdir.Dir
	store *filelog.Store
	log   *logdir.Log
	part  *commitlog.Partition
}

func openStored(b *testing.B, data string, create bool) *storedLog {
	b.Helper()
	store, err := filelog.New(filelog.Options{Data: data})
	if err != nil {
		b.Fatal(err)
	}
	s := &storedLog{store: store, dir: logdir.NewDir(logdir.Options{Instance: "bench"})}
	if err := s.dir.Attach(b.Context(), &logdir.Plugin{Store: store, Kill: func(error) {}}); err != nil {
		b.Fatal(err)
	}
	name := storage.Partition{Topic: "sensors", TopicID: "00000000000000000000000000000001"}
	s.log, _, err = s.dir.Open(b.Context(), name, logdir.OpenOptions{
		Create: create, Settings: logdir.Settings{SegmentBytes: 1 << 30, Sync: logdir.Sync{Mode: logdir.SyncNever}},
	})
	if err != nil {
		b.Fatal(err)
	}
	s.part = commitlog.Open(name, commitlog.Lent(s.log),
		commitlog.Options{PublishTimeout: time.Minute, Set: commitlog.Settings{RecordsSubjects: true}, Logger: quiet})
	return s
}

func (s *storedLog) close(b *testing.B) {
	s.part.Close(errcode.New(errcode.ShuttingDown, "", ""))
	if err := s.log.Close(context.Background()); err != nil {
		b.Fatal(err)
	}
	if err := s.dir.Close(); err != nil {
		b.Fatal(err)
	}
	if err := s.store.Stop(); err != nil {
		b.Fatal(err)
	}
}

func benchSubject(n int) string { return fmt.Sprintf("sensors.floor%02d.room%05d", n%50, n) }

// fill writes benchRecords records of 100 bytes. It returns the number of records of each subject.
func (s *storedLog) fill(b *testing.B) []int64 {
	counts := make([]int64, benchSubjects)
	random := rand.New(rand.NewPCG(1, 1))
	var batch record.Builder
	value := make([]byte, 100)
	for base := record.Offset(0); base < benchRecords; base += benchBatch {
		batch.Reset(nil)
		for range benchBatch {
			n := random.IntN(benchSubjects)
			counts[n]++
			subject := []byte(benchSubject(n))
			batch.Append(&record.Record{Timestamp: 1, Key: subject, Value: value, Headers: []record.Header{{Key: []byte("Nats-Subject"), Value: subject}}})
		}
		bytes := batch.Finish(base, 0)
		if err := s.log.Append(b.Context(), logio.WriteGroup{Bytes: bytes, Base: base, Next: base + benchBatch, MaxTimestamp: 1}); err != nil {
			b.Fatal(err)
		}
	}
	return counts
}

func sizeOf(b *testing.B, dir string) (n int64) {
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			info, _ := d.Info()
			n += info.Size()
		}
		return err
	})
	if err != nil {
		b.Fatal(err)
	}
	return n
}

// cpuTime is the processor time of this process in nanoseconds.
func cpuTime(b *testing.B) int64 {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return used.Utime.Nano() + used.Stime.Nano()
}

func heap() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / 1e6
}

// readSubject reads and counts all records of a subject.
func readSubject(b *testing.B, x *Index, subject string, want int64) {
	r := x.NewReader([]string{subject})
	cur := cursor.New(x.part, 0)
	cur.Select(r)
	var rec record.Record
	for found := int64(0); ; found++ {
		_, ok, err := cur.Record(b.Context(), x.part.ReadBound(), &rec)
		if err != nil || !ok && found != want {
			b.Fatalf("%d records, %v, want %d", found, err, want)
		}
		if !ok {
			break
		}
	}
	if got, err := r.Count(b.Context(), 0); got != want || err != nil {
		b.Fatalf("counted %d, %v, want %d", got, err, want)
	}
}

// BenchmarkSubjects reads single subjects of a log with many records and subjects, also after a restart and after a crash.
func BenchmarkSubjects(b *testing.B) {
	data, dir := b.TempDir(), b.TempDir()
	l := openStored(b, data, true)
	counts := l.fill(b)
	l.close(b)
	l = openStored(b, data, false)

	read := func(b *testing.B, x *Index, n int) { readSubject(b, x, benchSubject(n), counts[n]) }
	set := NewSet(vfs.OS(), dir, quiet)
	b.Run("build", func(b *testing.B) {
		before, cpu := heap(), cpuTime(b)
		for b.Loop() {
			set.Close()
			if err := os.RemoveAll(dir); err != nil {
				b.Fatal(err)
			}
			set = NewSet(vfs.OS(), dir, quiet)
			if _, err := set.Of(l.part).catchUp(b.Context()); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(cpuTime(b)-cpu)/float64(b.N)/benchRecords, "cpu-ns/record")
		b.ReportMetric(heap()-before, "MB-heap")
		set.Close()
		b.ReportMetric(float64(sizeOf(b, dir))/1e6, "MB-disk")
		b.ReportMetric(float64(sizeOf(b, data))/1e6, "MB-log")
	})
	b.Run("read after a restart", func(b *testing.B) {
		for n := 0; b.Loop(); n++ {
			set = NewSet(vfs.OS(), dir, quiet)
			read(b, set.Of(l.part), n%benchSubjects)
			set.Close()
		}
	})
	b.Run("read after a crash", func(b *testing.B) {
		for n := 0; b.Loop(); n++ {
			set = NewSet(vfs.OS(), dir, quiet)
			set.Of(l.part).remove(benchRecords / rangeRecords * rangeRecords)
			read(b, set.Of(l.part), n%benchSubjects)
		}
	})
	x := set.Of(l.part)
	b.Run("read again", func(b *testing.B) {
		for n := 0; b.Loop(); n++ {
			read(b, x, n%benchSubjects)
		}
	})
	b.Run("last", func(b *testing.B) {
		b.ReportAllocs()
		for n := 0; b.Loop(); n++ {
			if _, ok, err := x.Last(b.Context(), benchSubject(n%benchSubjects)); !ok || err != nil {
				b.Fatal(ok, err)
			}
		}
	})
	b.Run("count all subjects", func(b *testing.B) {
		for b.Loop() {
			if all, err := x.Subjects(b.Context(), ">", 1_000_000); len(all) != benchSubjects || err != nil {
				b.Fatal(len(all), err)
			}
		}
	})
	for _, pattern := range []string{benchSubject(7), "sensors.floor07.*", ">"} {
		r := x.NewReader([]string{pattern})
		b.Run("next and count again "+pattern, func(b *testing.B) {
			if _, err := r.Count(b.Context(), 0); err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				if _, ok, err := r.Next(b.Context(), benchRecords/2); !ok || err != nil {
					b.Fatal(ok, err)
				}
				if n, err := r.Count(b.Context(), benchRecords/2); n == 0 || err != nil {
					b.Fatal(n, err)
				}
			}
		})
	}
	l.close(b)
}
