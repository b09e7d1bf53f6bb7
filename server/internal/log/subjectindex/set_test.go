package subjectindex

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

func newTestSet(dir string) *Set {
	s := NewSet(vfs.OS(), dir, quiet)
	s.records = 4
	return s
}

func files(t *testing.T, dir string) []string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, "*/*/*"))
	if err != nil {
		t.Fatal(err)
	}
	for i := range all {
		all[i], _ = filepath.Rel(dir, all[i])
	}
	return all
}

func TestFollowIndexesNewRecordsAndRemovesOldFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, "other/0"), 0o700); err != nil {
			t.Fatal(err)
		}
		l := &memoryLog{}
		p := openPartition(t, l)
		s := newTestSet(dir)
		s.Follow(func() []Topic { return []Topic{{ID: "one", Partitions: []*commitlog.Partition{p}}} })
		publish(t, p, "a", "b", "a", "b", "a", "b", "a", "b", "a")
		<-time.After(2 * followTick)
		if _, complete := s.Of(p).newest(); !complete {
			t.Error("new records are not indexed")
		}
		if got, want := files(t, dir), []string{"one/0/00000000000000000000", "one/0/00000000000000000004"}; !slices.Equal(got, want) {
			t.Errorf("files %q, want %q", got, want)
		}
		l.trim(7)
		p.LogChanged()
		<-time.After(2 * followTick)
		if got, want := files(t, dir), []string{"one/0/00000000000000000004"}; !slices.Equal(got, want) {
			t.Errorf("after a trim: files %q, want %q", got, want)
		}
		<-time.After(2 * idleSweeps * sweepTicks * followTick)
		if s.Of(p).tail.Load() != nil {
			t.Error("an unused index has a tail in memory")
		}
		publish(t, p, "c")
		if off, ok, err := s.Of(p).Last(t.Context(), "a"); off != 8 || !ok || err != nil {
			t.Errorf("last record %d, %t, %v", off, ok, err)
		}
		<-time.After(2 * followTick)
		l.close() // the partition does not report this
		<-time.After(sweepTicks * followTick)
		if got, err := os.ReadDir(dir); err != nil || len(got) > 0 {
			t.Errorf("after the topic was deleted: %v, %v", got, err)
		}
		s.Close()
		p.Close(errcode.New(errcode.ShuttingDown, "", ""))
	})
}

func TestFollowVisitsPartitionOnlyAfterChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &memoryLog{}
		p := openPartition(t, l)
		s := newTestSet(t.TempDir())
		changed := []Topic{{ID: "one", Partitions: []*commitlog.Partition{p}}}
		s.Follow(func() []Topic {
			topics := changed
			changed = nil
			return topics
		})
		defer s.Close()
		for range 2 {
			publish(t, p, "a")
			<-time.After(2 * followTick)
			if _, complete := s.Of(p).newest(); !complete {
				t.Error("the new record is not indexed")
			}
			before := l.statsCalls()
			<-time.After(10 * followTick)
			if calls := l.statsCalls() - before; calls > 0 {
				t.Errorf("the idle log got %d calls", calls)
			}
		}
	})
}

// The log of a partition that another broker leads does not report that it is closed.
func TestFollowReleasesIndexOfClosedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openPartition(t, &memoryLog{})
		s := newTestSet(t.TempDir())
		s.Follow(func() []Topic { return nil })
		defer s.Close()
		s.Of(p)
		p.Close(errcode.New(errcode.TopicDeleted, "", ""))
		<-time.After(2 * followTick)
		if kept := len(s.all()); kept > 0 {
			t.Errorf("%d indexes keep their partitions in memory", kept)
		}
	})
}

func TestFollowWaitsForBusyPublishers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openPartition(t, &memoryLog{})
		s := NewSet(vfs.OS(), t.TempDir(), quiet)
		s.Follow(func() []Topic { return []Topic{{ID: "one", Partitions: []*commitlog.Partition{p}}} })
		synctest.Wait()
		publish(t, p, make([]string, busyRecords)...)
		for _, want := range []bool{false, true} {
			<-time.After(followTick + followTick/10)
			if _, complete := s.Of(p).newest(); complete != want {
				t.Errorf("complete: %t, want %t", complete, want)
			}
		}
		s.Close()
		p.Close(errcode.New(errcode.ShuttingDown, "", ""))
	})
}

func TestRestartContinuesWithTheFiles(t *testing.T) {
	l := &memoryLog{}
	p := openPartition(t, l)
	dir := t.TempDir()
	s := newTestSet(dir)
	publish(t, p, "a", "b", "a", "b")
	publish(t, p, "a", "b")
	if _, err := s.Of(p).catchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Close()
	if _, _, err := s.Of(p).Last(t.Context(), "a"); !errors.Is(err, errClosed) {
		t.Errorf("after Close: %v", err)
	}
	l.damage(0) // the files must suffice, except for the last batch
	s = newTestSet(dir)
	if n, err := s.Of(p).NewReader([]string{"a"}).Count(t.Context(), 0); n != 3 || err != nil {
		t.Errorf("%d records, %v", n, err)
	}
}

func TestNextReturnsDamagedRecords(t *testing.T) {
	l := &memoryLog{}
	p := openPartition(t, l)
	for range 12 {
		publish(t, p, "a", "b")
	}
	l.damage(9)
	dir := t.TempDir()
	for range 2 { // also after a restart
		s := newTestSet(dir)
		r := s.Of(p).NewReader([]string{"none"})
		off, ok, err := r.Next(t.Context(), 0)
		if !ok || err != nil || off > 9 || off < 8 {
			t.Errorf("found %d, %t, %v", off, ok, err)
		}
		if _, ok, err := r.Next(t.Context(), 10); ok || err != nil {
			t.Errorf("behind the damage: %t, %v", ok, err)
		}
		if counts, err := s.Of(p).Subjects(t.Context(), ">", 10); len(counts) != 2 || err != nil {
			t.Errorf("subjects %v, %v", counts, err)
		}
		s.Close()
	}
	l.repair()
	s := newTestSet(dir)
	if n, err := s.Of(p).NewReader([]string{"b"}).Count(t.Context(), 0); n != 12 || err != nil {
		t.Errorf("after a repair: %d records, %v", n, err)
	}
}

// Only the offline repair of a log removes records from its middle.
func TestCursorContinuesAfterRecordsRemovedByRepair(t *testing.T) {
	l := &memoryLog{}
	p := openPartition(t, l)
	for range 6 {
		publish(t, p, "a")
	}
	r := newTestSet(t.TempDir()).Of(p).NewReader([]string{"a"})
	if n, err := r.Count(t.Context(), 0); n != 6 || err != nil {
		t.Fatal(n, err)
	}
	for _, off := range []record.Offset{1, 2, 5} {
		l.batches[off] = record.Emptied(off, off+1, 0)
	}
	cur := cursor.New(p, 0)
	cur.Select(r)
	var got []record.Offset
	for {
		var rec record.Record
		off, ok, err := cur.Record(t.Context(), 6, &rec)
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			break
		}
		got = append(got, off)
	}
	if !slices.Equal(got, []record.Offset{0, 3, 4}) {
		t.Errorf("read %v", got)
	}
	if n, err := r.Count(t.Context(), 0); n != 3 || err != nil {
		t.Errorf("counted %d, %v", n, err)
	}
}

func TestIndexOfAnEmptyLogIsClosedWithoutError(t *testing.T) {
	p := openPartition(t, &memoryLog{})
	x := newTestSet(t.TempDir()).Of(p)
	if _, ok, err := x.Last(t.Context(), "a"); ok || err != nil {
		t.Errorf("%t, %v", ok, err)
	}
	if err := x.release(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestUnreadableLogIsReportedAndReadLater(t *testing.T) {
	l := &memoryLog{}
	p := openPartition(t, l)
	publish(t, p, "a")
	l.fail(logio.ErrNoStore)
	r := newTestSet(t.TempDir()).Of(p).NewReader([]string{"a"})
	if _, err := r.Count(t.Context(), 0); !errors.Is(err, logio.ErrNoStore) {
		t.Errorf("offline: %v", err)
	}
	l.fail(nil)
	if n, err := r.Count(t.Context(), 0); n != 1 || err != nil {
		t.Errorf("online: %d, %v", n, err)
	}
}

// Consumers call Next and Count for each record.
func TestRepeatedCallsAllocateNothing(t *testing.T) {
	p := openPartition(t, &memoryLog{})
	publish(t, p, "a", "b", "a", "b", "a", "b", "a")
	r := newTestSet(t.TempDir()).Of(p).NewReader([]string{"b"})
	from := record.Offset(0)
	if n := testing.AllocsPerRun(100, func() {
		off, _, err := r.Next(t.Context(), from)
		n, err2 := r.Count(t.Context(), from)
		if off != 1 || n != 3 || err != nil || err2 != nil {
			t.Fatal(off, n, err, err2)
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
