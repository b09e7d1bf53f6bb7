package removal

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// compare checks a set against the removed offsets from base on. All below base are removed.
func compare(t *testing.T, s *Set, base record.Offset, removed []bool, random *rand.Rand) {
	t.Helper()
	for range 20 {
		lo := random.IntN(len(removed))
		hi := lo + random.IntN(len(removed)-lo)
		live, next := int64(0), lo
		for _, gone := range removed[lo:hi] {
			if !gone {
				live++
			}
		}
		for next < len(removed) && removed[next] {
			next++
		}
		from, to := base+record.Offset(lo), base+record.Offset(hi)
		if s.Has(from) != removed[lo] || s.Live(from, to) != live || s.Next(from) != base+record.Offset(next) {
			t.Fatalf("[%d, %d): has %t, live %d, next %d; want %t, %d, %d", lo, hi, s.Has(from), s.Live(from, to), s.Next(from)-base, removed[lo], live, next)
		}
		if last := s.Last(from, to, 3); live >= 3 && (s.Has(last) || s.Live(last, to) != 3) || live < 3 && last != from {
			t.Fatalf("the third last offset of [%d, %d) is not %d", lo, hi, last-base)
		}
	}
}

func TestCopiesAndStoresEqualTheModel(t *testing.T) {
	for seed, base := range []record.Offset{0, 1<<32 - 70_000} {
		random := rand.New(rand.NewPCG(uint64(seed), 1))
		removed, leader := make([]bool, 200_000), new(Feed).Fork(0)
		var mirror Feed
		store := &Store{FS: vfs.OS(), Path: filepath.Join(t.TempDir(), "topic", "0")}
		leader.Add([]Range{{From: 0, To: base}}, nil)
		for round := range 40 {
			var ranges []Range
			for range random.IntN(3000) {
				from := random.IntN(min(len(removed), 5000*(round+1)))
				to := min(from+1+random.IntN(2)*random.IntN(1+round*round/10), len(removed))
				ranges = Append(ranges, Range{From: base + record.Offset(from), To: base + record.Offset(to)})
				copy(removed[from:to], slices.Repeat([]bool{true}, to-from))
			}
			leader.Add(append(ranges, Range{}), nil)
			if round%13 == 12 {
				end := random.IntN(len(removed))
				leader = leader.Fork(base + record.Offset(end))
				clear(removed[end:])
			}
			update := leader.Since(nil, mirror.Position())
			if err := errors.Join(mirror.Apply(update), mirror.Apply(update),
				store.Save(leader.Since(Change([]byte{byte(round)}), store.Position()))); err != nil {
				t.Fatal(err)
			}
			if round%7 == 6 {
				store = &Store{FS: vfs.OS(), Path: store.Path}
				if exists, err := store.Load(); !exists || err != nil || store.Note()[0] != byte(round) || store.Position() != leader.Position() {
					t.Fatal(exists, err, store.Note())
				}
			}
			for _, s := range []*Set{&leader.Set, &mirror.Set, &store.Set} {
				compare(t, s, base, removed, random)
			}
		}
	}
}

func TestFeedRefusesGapsAndSendsAllToOldCopies(t *testing.T) {
	leader, copied := new(Feed).Fork(0), new(Feed)
	if err := copied.Apply(leader.Since(nil, Position{})); err != nil {
		t.Fatal(err)
	}
	leader.Add([]Range{{From: 1, To: 2}}, nil)
	later := leader.Position()
	leader.Add([]Range{{From: 3, To: 4}}, nil)
	if err := copied.Apply(leader.Since(nil, later)); !errors.Is(err, ErrGap) {
		t.Errorf("got %v", err)
	}
	leader.Add(make([]Range, RecentMax), nil)
	if err := copied.Apply(leader.Since(nil, copied.Position())); err != nil || copied.Live(0, 10) != 8 {
		t.Errorf("%v, %d live", err, copied.Live(0, 10))
	}
	whole := leader.Whole(nil)
	for n := range len(whole) {
		if err := new(Feed).Apply(whole[:n]); !errors.Is(err, ErrMalformed) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}

func TestLoadDropsATornEndAndRefusesDamage(t *testing.T) {
	leader, store := new(Feed).Fork(0), &Store{FS: vfs.OS(), Path: filepath.Join(t.TempDir(), "topic", "0")}
	var ends []int
	for off := range record.Offset(3) {
		leader.Add([]Range{{From: 2 * off, To: 2*off + 1}}, nil)
		if err := store.Save(leader.Since(Change(nil), store.Position())); err != nil {
			t.Fatal(err)
		}
		ends = append(ends, store.size)
	}
	good, _ := os.ReadFile(store.Path)
	load := func(content []byte) (*Store, error) {
		if err := os.WriteFile(store.Path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		s := &Store{FS: vfs.OS(), Path: store.Path}
		_, err := s.Load()
		return s, err
	}
	for at := range good {
		if _, err := load(good[:at]); at > 0 && !errors.Is(err, ErrDamaged) {
			t.Errorf("it ends at byte %d: %v", at, err)
		}
		flipped := slices.Clone(good)
		flipped[at] ^= 4
		if _, err := load(flipped); !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d is flipped: %v", at, err)
		}
	}
	for size := ends[1]; size < ends[2]; size += 5 {
		s, err := load(append(sizeFrame(ends[1]), good[sizeFrameBytes:size]...))
		if err != nil || s.Live(0, 6) != 4 {
			t.Fatalf("%d bytes: %v, %d live", size, err, s.Live(0, 6))
		}
		err = s.Save(store.Export(s.Position()))
		s = &Store{FS: vfs.OS(), Path: store.Path}
		if _, again := s.Load(); err != nil || again != nil || s.Live(0, 6) != 3 {
			t.Fatalf("after %d bytes: %v, %v, %d live", size, err, again, s.Live(0, 6))
		}
	}
}
