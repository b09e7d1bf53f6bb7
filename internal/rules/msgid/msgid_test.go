package msgid

import (
	"encoding/binary"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

var start = time.Unix(1e9, 0)

// filled returns an index with a window of 8 s, in which the record at each offset was stored at that second.
func filled(records int) *Index {
	x := &Index{Window: 8 * time.Second}
	for i := range records {
		x.Add(number(i), record.Offset(i), start.Add(time.Duration(i)*time.Second))
	}
	return x
}

func number(i int) ID { return Of([]byte(strconv.Itoa(i))) }

func found(x *Index, records int, now time.Time) (all []int) {
	for i := range records {
		if off, ok := x.Find(number(i), now); ok && off == record.Offset(i) {
			all = append(all, i)
		}
	}
	return all
}

func TestFindReturnsRecordsWithinTheWindow(t *testing.T) {
	x := filled(100)
	for _, c := range []struct {
		name        string
		now         time.Time
		first, size int
	}{
		{"now", start.Add(99 * time.Second), 92, 8},
		{"later", start.Add(103*time.Second + 999*time.Millisecond), 96, 4},
		{"much later", start.Add(107 * time.Second), 0, 0},
	} {
		if got := found(x, 100, c.now); len(got) != c.size || c.size > 0 && got[0] != c.first {
			t.Errorf("%s: %v", c.name, got)
		}
	}
	if _, ok := x.Find(Of([]byte("other")), start); ok {
		t.Error("an unknown id is found")
	}
}

func TestExpireFreesMemoryAfterTheLastID(t *testing.T) {
	x := filled(10)
	due := x.Due()
	if x.Expire(due.Add(-1)); x.table(number(9)).slots == nil || len(found(x, 10, due.Add(-1))) != 1 {
		t.Error("the last id is missing before it is due")
	}
	if x.Expire(due); x.table(number(9)).slots != nil || !x.Due().IsZero() {
		t.Errorf("memory is in use after the last id, due %s", x.Due())
	}
}

func TestIndexReusesMemoryOfOldIDs(t *testing.T) {
	const window = 1000
	x, slots := &Index{Window: window * time.Second}, 0
	for i := range 50 * window {
		x.Add(number(i), record.Offset(i), start.Add(time.Duration(i)*time.Second))
	}
	for i := range x.tables {
		slots += len(x.tables[i].slots)
	}
	now := start.Add((50*window - 1) * time.Second)
	if got := found(x, 50*window, now); len(got) < window || len(got) > window*102/100 || slots > 5*window {
		t.Errorf("%d ids in %d slots, for %d within the window", len(got), slots, window)
	}
}

func TestDecodeRestoresIDsAndTheirTimes(t *testing.T) {
	x := filled(500)
	x.Forget(number(498))
	encoded := x.Encode(nil)
	var y Index
	if y.Decode(encoded[:len(encoded)-1]) == nil || y.Decode(encoded[:entryBytes]) == nil {
		t.Error("a cut index was decoded")
	}
	if err := y.Decode(encoded); err != nil {
		t.Fatal(err)
	}
	for _, later := range []time.Duration{0, x.Window / 2, x.Window} {
		now := start.Add(499*time.Second + later)
		if got, want := found(&y, 500, now), found(x, 500, now); !slices.Equal(got, want) {
			t.Errorf("%v later: got %v, want %v", later, got, want)
		}
	}
}

func TestForgetRemovesOneID(t *testing.T) {
	x := filled(8)
	x.Forget(number(3))
	if got := found(x, 8, start); len(got) != 7 || slices.Contains(got, 3) {
		t.Errorf("found %v", got)
	}
	x.Add(number(3), 8, start)
	if off, ok := x.Find(number(3), start); !ok || off != 8 {
		t.Errorf("added again: %d, %v", off, ok)
	}
}

func TestAddAcceptsAnEarlierTime(t *testing.T) {
	x := filled(8)
	x.Add(number(8), 8, start.Add(-time.Hour)) // the clock was set back
	if got := found(x, 9, start.Add(7*time.Second)); len(got) != 9 {
		t.Errorf("found %v", got)
	}
}

func TestPartitionIsInRangeAndStable(t *testing.T) {
	seen := map[partition.ID]bool{}
	for i := range 100 {
		p := number(i).Partition(7)
		if p < 0 || p >= 7 {
			t.Fatal(p)
		}
		seen[p] = true
	}
	if len(seen) != 7 {
		t.Errorf("100 ids reach %d of 7 partitions", len(seen))
	}
	if p := Of([]byte("order-17")).Partition(12); p != 8 {
		t.Errorf("order-17 moved to partition %d: clients in use would miss their duplicates", p)
	}
	if Of(nil) != (ID{}) || Of([]byte{}) != (ID{}) {
		t.Error("an empty text has an id")
	}
}

func BenchmarkOf(b *testing.B) {
	b.ReportAllocs()
	text := []byte("order-1234567890")
	for b.Loop() {
		Of(text)
	}
}

// BenchmarkIndex looks for an id and adds it, while the index has the ids of a full window: a million.
func BenchmarkIndex(b *testing.B) {
	b.ReportAllocs()
	const full = 1 << 20
	x, now, n := Index{Window: full * time.Microsecond}, start, 0
	random := rand.New(rand.NewPCG(1, 2))
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	add := func() {
		now = now.Add(time.Microsecond)
		var id ID
		binary.LittleEndian.PutUint64(id[:], random.Uint64())
		binary.LittleEndian.PutUint64(id[8:], random.Uint64())
		if _, ok := x.Find(id, now); ok {
			b.Fatal("found")
		}
		x.Add(id, record.Offset(n), now)
		n++
	}
	for range 3 * full {
		add()
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	for b.Loop() {
		add()
	}
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/float64(full), "B/id")
}

func TestRewindEndsTheWindowOfIDsFromTheFuture(t *testing.T) {
	now := time.Unix(1e9, 0)
	id := Of([]byte("a"))
	x := Index{Window: time.Minute}
	x.Add(id, 0, now.AddDate(1, 0, 0))
	x.Rewind(now)
	_, within := x.Find(id, now.Add(time.Second))
	_, after := x.Find(id, now.Add(time.Minute))
	if !within || after {
		t.Errorf("found within the window: %t; after it: %t", within, after)
	}
}
