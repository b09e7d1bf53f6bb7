package compact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

var errCrash = errors.New("crash")

// model is a log in memory, with the state that the uncleaned log would give.
type model struct {
	LogState
	t               testing.TB
	batches         map[record.Offset][]record.Batch // by the base of their segment
	planner         Planner
	table           sequence.Table
	want            map[string]string
	steps           int // until a crash; negative: none
	written         int64
	keysMax         int
	hasTransactions bool
}

func newModel(t testing.TB, r Rules) *model {
	m := &model{t: t, batches: map[record.Offset][]record.Batch{}, want: map[string]string{}, steps: -1, keysMax: 1000}
	m.LogState = LogState{Rules: r, Now: time.Unix(1e9, 0), Segments: []Segment{{}}}
	return m
}

func (m *model) active() *Segment { return &m.Segments[len(m.Segments)-1] }

func (m *model) roll() {
	if s := m.active(); s.Next > s.Base {
		m.Segments = append(m.Segments, Segment{Base: s.Next, Next: s.Next})
	}
}

// add appends a batch of keys and values. The value "" stands for a tombstone, and the key "" for none.
func (m *model) add(c record.Codec, producer int64, pairs ...string) {
	var builder record.Builder
	builder.Reset(nil)
	for pair := range slices.Chunk(pairs, 2) {
		var r record.Record
		if pair[0] != "" {
			r.Key, m.want[pair[0]] = []byte(pair[0]), pair[1]
		}
		if pair[1] == "" {
			delete(m.want, pair[0])
		} else {
			r.Value = []byte(pair[1])
		}
		builder.Append(&r)
	}
	s := m.active()
	packer, _ := codec.NewPacker(c)
	b, _ := packer.Pack(builder.Finish(s.Next, 0))
	if producer >= 0 {
		b.SetProducer(producer, 0, int32(s.Next))
		m.table.Add(b, m.Now)
	}
	m.store(b)
}

func (m *model) store(b record.Batch) {
	s := m.active()
	if s.Next == s.Base {
		s.First = m.Now
	}
	m.batches[s.Base] = append(m.batches[s.Base], b)
	s.Next, s.Bytes, s.Last, m.Limit = b.NextOffset(), s.Bytes+int64(len(b)), m.Now, b.NextOffset()
}

func (m *model) step() error {
	m.steps--
	if m.steps == -1 {
		return errCrash
	}
	return nil
}

func (m *model) Scan(_ context.Context, from, end record.Offset, visit func(record.Batch) error) error {
	for _, s := range m.Segments {
		for _, b := range m.batches[s.Base] {
			if b.NextOffset() > from && b.BaseOffset() < end {
				if err := visit(b); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (m *model) Begin(reach, purged record.Offset) error {
	if reach > m.Limit || purged > m.PurgeLimit {
		m.t.Fatalf("Begin(%d, %d) exceeds the limits %d and %d", reach, purged, m.Limit, m.PurgeLimit)
	}
	m.Reach = max(m.Reach, reach)
	return m.step()
}

func (m *model) Replace(_ context.Context, base, next record.Offset, write func(io.Writer) error) error {
	var out bytes.Buffer
	if err := errors.Join(write(&out), m.step()); err != nil {
		return err
	}
	lo := slices.IndexFunc(m.Segments, func(s Segment) bool { return s.Base == base })
	hi := slices.IndexFunc(m.Segments, func(s Segment) bool { return s.Base == next })
	merged := Segment{base, next, int64(out.Len()), m.Segments[lo].First, m.Segments[hi-1].Last}
	m.Segments, m.batches[base], m.written = slices.Replace(slices.Clone(m.Segments), lo, hi, merged), nil, m.written+merged.Bytes
	for out.Len() > 0 {
		b := record.Batch(out.Next(record.Batch(out.Bytes()).Size()))
		if err := b.Check(); err != nil {
			m.t.Fatal(err)
		}
		m.batches[base] = append(m.batches[base], b)
	}
	return nil
}

func (m *model) Finish(cleaned record.Offset, horizons []TombstoneHorizon) error {
	if err := m.step(); err != nil {
		return err
	}
	m.Cleaned, m.Horizons = cleaned, horizons
	return nil
}

// clean runs the passes that are due, and reports whether there was one.
func (m *model) clean(force bool) bool {
	plan := m.planner.Plan(&m.LogState, force)
	if plan.Roll {
		m.roll()
	}
	for more := plan.Run; more; {
		p := &Pass{LogState: m.LogState, Log: m, KeysMax: m.keysMax, Thorough: plan.Thorough, Clock: func() time.Time { return m.Now }}
		p.Producers = Producers{Oldest: map[int64]record.Offset{}, End: m.active().Next}
		for id, r := range m.table.Remembered() {
			p.Producers.Oldest[id] = r.Oldest
		}
		if m.hasTransactions {
			p.IsAborted = m.outcomes().Aborted
		}
		var err error
		more, err = m.planner.Run(m.t.Context(), p)
		if err != nil {
			m.planner = Planner{}
		}
	}
	return plan.Run
}

// replay returns the state, the offsets and the producers that the log gives.
func (m *model) replay() (state map[string]string, offsets []record.Offset, table sequence.Table) {
	state = map[string]string{}
	var records codec.Reader
	var r record.Record
	outcomes := m.outcomes()
	_ = m.Scan(m.t.Context(), 0, m.active().Next, func(b record.Batch) error {
		if sequence.IsNumbered(b) {
			table.Add(b, m.Now)
		}
		if b.Control() || outcomes.Aborted(b.BaseOffset()) {
			return nil
		}
		records.Reset(b, 1<<20)
		for o, ok := records.Next(&r); ok; o, ok = records.Next(&r) {
			offsets = append(offsets, o)
			if r.Value == nil {
				delete(state, string(r.Key))
			} else if r.Key != nil {
				state[string(r.Key)] = string(r.Value)
			}
		}
		return nil
	})
	return state, offsets, table
}

func (m *model) expect(want ...record.Offset) {
	m.t.Helper()
	if _, got, _ := m.replay(); !slices.Equal(got, want) {
		m.t.Fatalf("the log has the offsets %v, want %v", got, want)
	}
}

func TestPassesKeepStateAndProducersThroughCrashes(t *testing.T) {
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := newModel(t, Rules{SegmentBytes: 600, Tombstones: time.Minute, Lag: time.Duration(seed%3) * 10 * time.Second})
		m.keysMax = 1 + random.IntN(30)
		for i := range 200 {
			var pairs []string
			for range 1 + random.IntN(4) {
				pairs = append(pairs, fmt.Sprint("k", random.IntN(20)), string(bytes.Repeat([]byte{'a' + byte(i%26)}, 40*random.IntN(3))))
			}
			m.add(record.Codec(random.IntN(2))*record.CodecSnappy, random.Int64N(5)-1, pairs...)
			if m.active().Bytes > m.SegmentBytes || random.IntN(8) == 0 {
				m.roll()
			}
			m.Now, m.steps = m.Now.Add(time.Duration(random.IntN(5))*time.Second), random.IntN(12)-1
			if random.IntN(3) == 0 {
				m.PurgeLimit = m.Cleaned
			}
			m.clean(random.IntN(10) == 0)
			state, _, table := m.replay()
			if !maps.Equal(state, m.want) || !maps.Equal(table.Remembered(), m.table.Remembered()) {
				t.Fatalf("seed %d, step %d:\n got %v, %v\nwant %v, %v", seed, i, state, table.Remembered(), m.want, m.table.Remembered())
			}
		}
		m.add(0, -1, "last", "v")
		m.steps = -1
		for range 8 { // a quiet log is cleaned completely
			m.Now, m.PurgeLimit = m.Now.Add(time.Hour), m.Cleaned
			m.clean(false)
		}
		if _, offsets, _ := m.replay(); len(offsets) != len(m.want) || len(m.Horizons) > 0 || m.clean(true) {
			t.Fatalf("seed %d: %d records remain for %d keys, and the horizons %v", seed, len(offsets), len(m.want), m.Horizons)
		}
	}
}

func TestTombstoneWaitsForItsTimeAndAllReplicas(t *testing.T) {
	m := newModel(t, Rules{SegmentBytes: 1 << 20, Tombstones: time.Hour})
	m.add(0, -1, "a", "1", "", "no key", "a", "", "b", "")
	m.Now = m.Now.Add(5 * time.Hour) // the time counts from the pass
	m.clean(true)
	m.expect(1, 2, 3)
	m.Now, m.PurgeLimit = m.Now.Add(time.Hour-1), 4
	m.clean(true)
	m.expect(1, 2, 3)
	m.Now, m.PurgeLimit = m.Now.Add(1), 2
	m.clean(true)
	m.expect(1, 2, 3)
	m.PurgeLimit = 4
	m.clean(true)
	m.expect(1, 3) // the last record stays
	if m.clean(true) {
		t.Error("the last tombstone starts another pass")
	}
}

func TestUncommittedAndYoungRecordsReplaceNothing(t *testing.T) {
	m := newModel(t, Rules{SegmentBytes: 1 << 20, Lag: time.Minute})
	for range 3 {
		m.add(0, -1, "a", "v")
		m.roll()
		m.Now = m.Now.Add(40 * time.Second)
	}
	m.Limit = 1
	m.clean(true)
	m.expect(0, 1, 2)
	m.Limit = 3
	m.clean(true)
	m.expect(1, 2)
}

func TestForgottenProducerLeavesNoOldSequence(t *testing.T) {
	m := newModel(t, Rules{SegmentBytes: 1 << 20})
	m.add(0, 7, "a", "stays")
	m.add(0, 7, "b", "goes")
	m.add(0, -1, "b", "v")
	m.table = sequence.Table{}
	m.clean(true)
	if _, _, table := m.replay(); len(table.Remembered()) > 0 {
		t.Errorf("the log has the producers %v", table.Remembered())
	}
	m.expect(0, 2)
}

func TestMergesKeepSegmentsOfOtherAgesApart(t *testing.T) {
	m := newModel(t, Rules{SegmentBytes: 1 << 20, Retention: 16 * time.Hour})
	for i := range 100 {
		m.add(0, -1, fmt.Sprint(i), "v")
		m.clean(true)
		m.Now = m.Now.Add(6 * time.Minute)
	}
	if n := len(m.Segments); n < 11 || n > 12 {
		t.Errorf("ten hours are in %d segments", n)
	}
}

func TestWritesStayInProportionToNewRecords(t *testing.T) {
	m, added := newModel(t, Rules{SegmentBytes: 4 << 10, Tombstones: time.Hour}), int64(0)
	for i := range 5000 {
		m.add(0, -1, fmt.Sprint(i%500), "0123456789")
		added += 80
		if m.active().Bytes > m.SegmentBytes {
			m.roll()
		}
		m.clean(false)
		if sizeOf(m.Segments) > 2*500*82 {
			t.Fatalf("the log has %d bytes", sizeOf(m.Segments))
		}
	}
	if m.written > 3*added/2 {
		t.Errorf("%d bytes were written for %d new ones", m.written, added)
	}
}

type removedSet map[record.Offset]bool

func (s removedSet) Has(o record.Offset) bool { return s[o] }

func (s removedSet) Live(lo, hi record.Offset) (n int64) {
	for o := lo; o < hi; o++ {
		if !s[o] {
			n++
		}
	}
	return n
}

func TestStreamLosesExactlyItsRemovedRecords(t *testing.T) {
	for seed := range uint64(30) {
		random, removed := rand.New(rand.NewPCG(seed, 0)), removedSet{}
		m := newModel(t, Rules{SegmentBytes: 1000, Removed: removed})
		for range 150 {
			m.add(0, -1, "k", "v", "k", "")
			if m.active().Bytes > m.SegmentBytes {
				m.roll()
			}
			removed[record.Offset(random.IntN(int(m.Limit)))], removed[m.Limit-1-record.Offset(random.IntN(2))] = true, true
			m.Now, m.steps = m.Now.Add(5*time.Second), random.IntN(8)-1
			m.clean(false)
		}
		m.steps = -1
		for range 3 {
			m.Now = m.Now.Add(time.Hour)
			m.clean(false)
		}
		var want []record.Offset
		for o := range m.Limit {
			if !removed[o] || o == m.Limit-1 {
				want = append(want, o)
			}
		}
		m.expect(want...)
		if m.Reach != m.Limit {
			t.Fatalf("seed %d: the log may be cut at %d", seed, m.Reach)
		}
		before := m.written
		m.planner = Planner{} // a restart
		m.clean(true)
		if m.written != before || m.clean(true) {
			t.Fatalf("seed %d: a clean log is rewritten", seed)
		}
	}
}

func TestTrimmedStartOfAStreamIsSealedAtOnceAndFreedLater(t *testing.T) {
	m := newModel(t, Rules{SegmentBytes: 1000, Removed: removedSet{}})
	for range 20 {
		m.add(0, -1, "k", "v")
	}
	m.Start = 18
	m.clean(false)
	if len(m.Segments) != 2 || m.written > 0 || m.clean(false) {
		t.Fatalf("there are %d segments, and %d bytes were written", len(m.Segments), m.written)
	}
	m.Now = m.Now.Add(time.Hour)
	m.clean(false)
	m.expect(18, 19)
	if m.clean(true) {
		t.Error("another pass is due")
	}
}

// BenchmarkPass has the steady state of a busy topic: ten new records for each of its keys.
func BenchmarkPass(b *testing.B) {
	const keys, updates, perBatch = 100_000, 1_000_000, 5000
	m, random := newModel(b, Rules{SegmentBytes: 1 << 30}), rand.New(rand.NewPCG(1, 1))
	for range updates / perBatch {
		var pairs []string
		for range perBatch {
			pairs = append(pairs, fmt.Sprint("key", random.IntN(keys)), string(make([]byte, 100)))
		}
		m.add(0, -1, pairs...)
	}
	m.keysMax = keys
	b.ReportAllocs()
	for b.Loop() {
		fresh := *m
		fresh.Segments, fresh.batches = slices.Clone(m.Segments), maps.Clone(m.batches)
		fresh.clean(true)
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*updates), "ns/record")
}

func TestManyKeysKeepTheirNewestRecordsAtAnyLimit(t *testing.T) {
	for _, keysMax := range []int{700, 2999, 3000, 100_000} {
		m := newModel(t, Rules{SegmentBytes: 1 << 20})
		m.add(0, -1, "", "no key")
		for i := range 30 {
			var pairs []string
			for j := range 300 {
				pairs = append(pairs, fmt.Sprint((i*300+j)*7%3000), fmt.Sprint(i))
			}
			m.add(0, -1, pairs...)
		}
		m.keysMax = keysMax
		m.clean(true)
		if state, offsets, _ := m.replay(); !maps.Equal(state, m.want) || len(offsets) != 3001 {
			t.Errorf("with room for %d keys, %d records remain", keysMax, len(offsets))
		}
	}
}
