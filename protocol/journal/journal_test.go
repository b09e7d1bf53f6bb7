package journal

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var generation = Generation{1, 2, 3, 4, 5, 6, 7, 8}

// sample returns a journal with three entries, and where each ends. The last two belong to one sync.
func sample() (file []byte, entries []Entry, ends []int) {
	file = Header(generation, 0)
	for i, dir := range []string{"a-0", "b-1", strings.Repeat("c", 255)} {
		e := Entry{Dir: dir, Segment: 7, Position: int64(100 * i), Anchor: Anchor{byte(i)}, Batches: []byte("batches")}
		synced := HeaderBytes
		if i > 0 {
			synced = ends[0]
		}
		file = e.Append(file, generation, synced)
		entries, ends = append(entries, e), append(ends, len(file))
	}
	return file, entries, ends
}

func TestParseReturnsTheWholeEntriesOfAnyPrefix(t *testing.T) {
	file, entries, ends := sample()
	for n := HeaderBytes; n <= len(file); n++ {
		whole, _ := slices.BinarySearch(ends, n+1)
		if got, err := Parse(file[:n]); err != nil || len(got) != whole || whole > 0 && !reflect.DeepEqual(got, entries[:whole]) {
			t.Fatalf("%d bytes: %d entries, %v", n, len(got), err)
		}
	}
}

func TestParseDistinguishesDamageFromTornSync(t *testing.T) {
	file, _, ends := sample()
	for at := range file {
		damaged := slices.Clone(file)
		damaged[at] ^= 0x40
		got, err := Parse(damaged)
		if errors.Is(err, ErrDamaged) != (HeaderBytes <= at && at < ends[0]) || len(got) != 2 && at >= HeaderBytes || len(got) != 3 && at < HeaderBytes {
			t.Fatalf("byte %d: %d entries, %v", at, len(got), err)
		}
	}
}

func TestParseIgnoresEarlierGenerations(t *testing.T) {
	file, _, _ := sample()
	next := Generation{9}
	copy(file, Header(next, 0))
	copy(file[HeaderBytes:], next[:]) // all that a power loss has left of a new entry
	if got, err := Parse(file); err != nil || len(got) != 0 {
		t.Errorf("%d entries, %v", len(got), err)
	}
}

func TestParseSkipsNamesOutsideTheDirectory(t *testing.T) {
	e := Entry{Dir: "../a-0"}
	if got, _ := Parse(e.Append(Header(generation, 0), generation, HeaderBytes)); len(got) != 0 {
		t.Errorf("%+v", got)
	}
}

func FuzzParse(f *testing.F) {
	file, _, _ := sample()
	f.Add(file[HeaderBytes:])
	f.Fuzz(func(t *testing.T, rest []byte) {
		entries, _ := Parse(append(Header(generation, 0), rest...))
		size := 0
		for _, e := range entries {
			size += e.Size()
		}
		if size > len(rest) {
			t.Errorf("entries of %d bytes in %d", size, len(rest))
		}
	})
}

func TestParseJoinsBothHalvesInOrder(t *testing.T) {
	const halfBytes = 200
	older := Entry{Dir: "a-0", Position: 100, Batches: []byte("older")}
	newer := Entry{Dir: "a-0", Position: 105, Batches: []byte("newer")}
	file := make([]byte, 2*halfBytes)
	for i, e := range []Entry{newer, older} {
		g := Generation{byte(i), 9, 9, 9}
		copy(file[i*halfBytes:], e.Append(HalfHeader(g, halfBytes), g, HeaderBytes))
	}
	if got, err := Parse(file); err != nil || !reflect.DeepEqual(got, []Entry{older, newer}) {
		t.Errorf("%+v, %v", got, err)
	}
	for n := range len(file) {
		if _, err := Parse(file[:n]); !errors.Is(err, ErrDamaged) {
			t.Fatalf("%d bytes: %v", n, err)
		}
	}
	copy(file, Header(generation, len(file)))
	if got, err := Parse(file); err != nil || len(got) > 0 {
		t.Errorf("after a replay: %+v, %v", got, err)
	}
}

func TestMendedHeaderRestoresEitherCopy(t *testing.T) {
	whole := HalfHeader(generation, 200)
	for at := range whole {
		torn := slices.Clone(whole)
		torn[at]++
		if got, err := MendedHeader(torn); err != nil || !slices.Equal(got, whole) {
			t.Fatalf("byte %d: %x, %v", at, got, err)
		}
	}
}
