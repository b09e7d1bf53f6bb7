package subjectindex

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// world is a log with an index, and the subjects that the log should have.
type world struct {
	t        *testing.T
	rand     *rand.Rand
	log      *memoryLog
	part     *commitlog.Partition
	set      *Set
	dir      string
	subjects []string // by offset
	readers  map[string]*Reader
}

var patterns = []string{"sensors", "a.0", "a.1", "a.*", "b.>", "*.0", "a.0.x", "*.*.x", ">", "none", "none.*"}

func (w *world) open() {
	w.set = NewSet(vfs.OS(), w.dir, quiet)
	w.set.records = 64
	w.readers = make(map[string]*Reader)
}

func (w *world) index() *Index { return w.set.Of(w.part) }

// step changes something.
func (w *world) step() string {
	switch n := w.rand.IntN(100); {
	case n < 60:
		batch := make([]string, 1+w.rand.IntN(40))
		for i := range batch {
			batch[i] = []string{"", "a.0", "a.1", fmt.Sprintf("a.%d", w.rand.IntN(50)), "b.c.d", "a.0.x", "b.1.x"}[w.rand.IntN(7)]
		}
		publish(w.t, w.part, batch...)
		for _, s := range batch {
			if s == "" {
				s = "sensors"
			}
			w.subjects = append(w.subjects, s)
		}
		return fmt.Sprintf("publish %d", len(batch))
	case n < 65 && len(w.subjects) > 0:
		start := w.log.Stats().LogStart
		start += record.Offset(w.rand.Int64N(int64(len(w.subjects)) - int64(start) + 1))
		w.log.trim(start)
		return fmt.Sprintf("trim to %d", start)
	case n < 72 && int(w.log.Stats().LogStart) < len(w.subjects):
		start := w.log.Stats().LogStart
		w.log.truncate(max(start, record.Offset(len(w.subjects)-1-w.rand.IntN(200))))
		w.subjects = w.subjects[:w.log.End()]
		if w.rand.IntN(2) == 0 {
			w.part.Reopened()
			return fmt.Sprintf("truncate to %d", w.log.End())
		}
		w.restart(false)
		return fmt.Sprintf("truncate to %d during a restart", w.log.End())
	case n < 80:
		clean := w.rand.IntN(2) == 0
		w.restart(clean)
		return fmt.Sprintf("restart, clean: %t", clean)
	case n < 85:
		files, _ := filepath.Glob(filepath.Join(w.dir, "one/0/*"))
		if len(files) == 0 {
			return "nothing"
		}
		return w.harm(files[w.rand.IntN(len(files))])
	}
	return "read"
}

func (w *world) restart(clean bool) {
	if clean {
		w.set.Close()
	}
	w.part.Close(errcode.New(errcode.ShuttingDown, "", ""))
	w.part = openPartition(w.t, w.log)
	w.open()
}

// harm damages an index file.
func (w *world) harm(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		w.t.Fatal(err)
	}
	what := "remove"
	switch n := w.rand.IntN(3); {
	case n == 0 || len(b) == 0:
		err = os.Remove(path)
	case n == 1:
		what, err = "cut", os.WriteFile(path, b[:w.rand.IntN(len(b))], 0o600)
	default:
		b[w.rand.IntN(len(b))] ^= 1 << w.rand.IntN(8)
		what, err = "change", os.WriteFile(path, b, 0o600)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return what + " " + filepath.Base(path)
}

// check compares the index with the log for one pattern.
func (w *world) check() error {
	ctx, start := w.t.Context(), int(w.log.Stats().LogStart)
	pattern := patterns[w.rand.IntN(len(patterns))]
	var want []record.Offset
	counts := map[string]int64{}
	for off, subject := range w.subjects {
		if off >= start && address.Match(pattern, subject) {
			want = append(want, record.Offset(off))
			counts[subject]++
		}
	}
	r := w.readers[pattern]
	if r == nil {
		r = w.index().NewReader([]string{pattern, "a.0.0"})
		w.readers[pattern] = r
	}
	if len(want) > 0 {
		n := 1 + w.rand.IntN(len(want)+2)
		if off, err := r.Newest(ctx, int64(n)); err != nil || off != want[max(0, len(want)-n)] {
			return fmt.Errorf("%s: the last %d begin at %d, %v, want %d", pattern, n, off, err, want[max(0, len(want)-n)])
		}
	}
	from := record.Offset(w.rand.IntN(len(w.subjects) + 2))
	i, _ := slices.BinarySearch(want, from)
	if n, err := r.Count(ctx, from); err != nil || int(n) != len(want)-i {
		return fmt.Errorf("%s from %d: %d records, %v, want %d", pattern, from, n, err, len(want)-i)
	}
	if n, err := w.index().Count(ctx, []string{pattern}, nil, from); err != nil || int(n) != len(want)-i {
		return fmt.Errorf("%s from %d: %d records at the second count, %v, want %d", pattern, from, n, err, len(want)-i)
	}
	for {
		off, ok, err := r.Next(ctx, from)
		if err != nil || ok != (i < len(want)) || ok && off != want[i] {
			return fmt.Errorf("%s from %d: found %d, %t, %v, want %v", pattern, from, off, ok, err, want[i:])
		}
		if !ok {
			break
		}
		i, from = i+1, off+1
	}
	if got, err := w.index().Subjects(ctx, pattern, 1000); err != nil || fmt.Sprint(got) != fmt.Sprint(counts) {
		return fmt.Errorf("%s: subjects %v, %v, want %v", pattern, got, err, counts)
	}
	off, ok, err := w.index().Last(ctx, pattern)
	if err != nil || ok != (len(want) > 0) || ok && off != want[len(want)-1] {
		return fmt.Errorf("%s: last record %d, %t, %v, want the end of %v", pattern, off, ok, err, want)
	}
	if off := start + w.rand.IntN(len(w.subjects)-start+1); off < len(w.subjects) {
		if got, err := r.Selects(ctx, record.Offset(off)); err != nil || got != address.Match(pattern, w.subjects[off]) {
			return fmt.Errorf("%s selects %s: got %t, %v", pattern, w.subjects[off], got, err)
		}
	}
	distinct := len(slices.Compact(slices.Sorted(slices.Values(w.subjects[start:]))))
	if n, _, err := w.set.CountSubjects(ctx, []*commitlog.Partition{w.part}); err != nil || n != distinct {
		return fmt.Errorf("%d subjects, %v, want %d", n, err, distinct)
	}
	return w.checkLatest(pattern, want)
}

// checkLatest checks a reader of the last record of each subject. all are the records that the pattern selects.
func (w *world) checkLatest(pattern string, all []record.Offset) error {
	ctx, latest := w.t.Context(), NewLatest(record.Offset(w.rand.IntN(len(w.subjects)+1)))
	var want, got []record.Offset
	seen := make(map[string]bool)
	for _, off := range slices.Backward(all) {
		if off >= latest.End() || !seen[w.subjects[off]] {
			want, seen[w.subjects[off]] = append(want, off), off < latest.End()
		}
	}
	slices.Reverse(want)
	r := w.index().NewLatestReader([]string{pattern}, latest)
	for from := record.Offset(0); ; {
		if n, err := r.Count(ctx, from); err != nil || int(n) != len(want)-len(got) {
			return fmt.Errorf("%s, last ones below %d: %d records from %d, %v, want %v", pattern, latest.End(), n, from, err, want)
		}
		off, ok, err := r.Next(ctx, from)
		if err == nil && !ok && slices.Equal(got, want) {
			return nil
		} else if err != nil || !ok {
			return fmt.Errorf("%s, last ones below %d: %v, %v, want %v", pattern, latest.End(), got, err, want)
		}
		got, from = append(got, off), off+1
	}
}

func TestIndexLookupsMatchTheLog(t *testing.T) {
	for seed := range uint64(20) {
		w := &world{t: t, rand: rand.New(rand.NewPCG(seed, 0)), log: &memoryLog{}, dir: t.TempDir()}
		w.part = openPartition(t, w.log)
		w.open()
		var steps []string
		for range 200 {
			steps = append(steps, w.step())
			if err := w.check(); err != nil {
				t.Fatalf("seed %d, after %q: %v", seed, steps, err)
			}
		}
	}
}

func TestReadersFollowAWriter(t *testing.T) {
	const records = 6000
	p := openPartition(t, &memoryLog{})
	s := newTestSet(t.TempDir())
	s.records = 512
	var readers errgroup.Group
	for n := range 6 {
		readers.Go(func() error {
			subject := fmt.Sprintf("a.%d", n%3)
			r := s.Of(p).NewReader([]string{subject})
			for want := record.Offset(n % 3); want < records; {
				off, ok, err := r.Next(t.Context(), want-2)
				if err != nil || ok && off != want {
					return fmt.Errorf("%s: found %d, %w, want %d", subject, off, err, want)
				}
				if !ok {
					runtime.Gosched()
					continue
				}
				if left, err := r.Count(t.Context(), off); err != nil || left < 1 {
					return fmt.Errorf("%s: %d records from %d, %w", subject, left, off, err)
				}
				want += 3
			}
			return nil
		})
	}
	for range records / 60 {
		batch := make([]string, 60)
		for i := range batch {
			batch[i] = fmt.Sprintf("a.%d", i%3)
		}
		publish(t, p, batch...)
	}
	if err := readers.Wait(); err != nil {
		t.Error(err)
	}
}

func TestTailSelectsTheSameSubjectsBeforeAndAfterSorting(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	recent := &tail{numbers: make(map[string]int32)}
	for off := range record.Offset(300) {
		subject := []string{"a.%d", "a.0.%d", "ab.%d", "b.%d.x", "a%d"}[random.IntN(5)]
		if subject = fmt.Sprintf(subject, random.IntN(30)); off == 100 {
			subject = subjectlist.Damaged
		}
		recent.add([]byte(subject), off)
		f := subjectlist.NewFilter([]string{"a.*", "b.>", "a.0.*", "a1", "ab.1", "a.1", "c.*"}[random.IntN(3):][:1+random.IntN(5)])
		var want []int32
		for n, s := range recent.subjects {
			if subjectlist.Matches(f, s.name) {
				want = append(want, int32(n))
			}
		}
		if got := recent.selectLocked(f); !slices.Equal(got, want) {
			t.Fatalf("%v: got %v, want %v", f, got, want)
		}
	}
	if len(recent.sorted) == 0 {
		t.Error("the subjects were never sorted")
	}
}

func TestPageVisitsTheFirstSubjectsAndFewOthers(t *testing.T) {
	const subjects, most = 20_000, 10
	name := func(i int) string { return fmt.Sprintf("k.%05d.%040d", i, i) }
	part := openPartition(t, &memoryLog{})
	set := NewSet(vfs.OS(), t.TempDir(), quiet)
	set.records = 8192
	var all []string
	for numbers := range slices.Chunk(rand.New(rand.NewPCG(1, 1)).Perm(subjects), 2500) {
		for _, i := range numbers {
			all = append(all, name(i))
		}
		publish(t, part, all[len(all)-len(numbers):]...)
		slices.Sort(all)
		want := all[len(all)/2:][:most]
		var got []string
		err := set.Of(part).EachSubject(t.Context(), subjectlist.NewPage("k.", want[0], most), func(subject []byte, _ record.Offset) {
			got = append(got, string(subject))
		})
		slices.Sort(got)
		if err != nil || len(got) < most || len(got) > 1000 || !slices.Equal(got[:most], want) {
			t.Fatalf("of %d subjects, %d were visited: %v", len(all), len(got), err)
		}
	}
}
