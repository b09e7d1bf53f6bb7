package kafkalog

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// written is a log of segments, and where each batch lies.
type written struct {
	bases    []record.Offset
	segments [][]byte
	batches  []place
	end      record.Offset
}

type place struct {
	segment, from, to int
	offset            record.Offset
}

// writeLog makes one of up to four segments, whose records hold whatever looks like a batch.
func writeLog(r *rand.Rand) *written {
	w := &written{end: record.Offset(r.IntN(3) * 1000)}
	for s := range 1 + r.IntN(4) {
		var segment []byte
		w.bases = append(w.bases, w.end)
		for range 1 + r.IntN(12) {
			var b record.Builder
			b.Reset(nil)
			for n := range 1 + r.IntN(4) {
				value := fmt.Appendf(nil, "%d.%d %s", w.end, n, bytes.Repeat([]byte{byte(r.IntN(3))}, r.IntN(200)))
				if r.IntN(20) == 0 && len(segment) > 0 {
					value = segment // as a mirror's
				}
				b.Append(&record.Record{Value: value})
			}
			batch := b.Finish(w.end, 0)
			w.batches = append(w.batches, place{s, len(segment), len(segment) + len(batch), w.end})
			segment, w.end = append(segment, batch...), batch.NextOffset()
		}
		w.segments = append(w.segments, segment)
	}
	return w
}

// TestSalvageKeepsUndamagedBatches damages logs at random. Every undamaged batch must be returned unchanged at its
// original offset, and every offset must be reported exactly once, as salvaged or as lost.
func TestSalvageKeepsUndamagedBatches(t *testing.T) {
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := writeLog(r)
		damaged := make([][]byte, len(w.segments))
		for i, s := range w.segments {
			damaged[i] = bytes.Clone(s)
		}
		touched := map[record.Offset]bool{}
		for range 1 + r.IntN(3) {
			s := r.IntN(len(damaged))
			from := r.IntN(len(damaged[s]))
			to := from + 1
			switch r.IntN(3) {
			case 0:
				damaged[s][from] ^= 1 << r.IntN(8)
			case 1:
				to = min(len(damaged[s]), from+r.IntN(1000))
				clear(damaged[s][from:to])
			default: // the first field of a batch, which no checksum covers
				b := w.batches[r.IntN(len(w.batches))]
				s, from, to = b.segment, b.from, b.from+8
				damaged[s][from+r.IntN(8)] ^= 1 << r.IntN(8)
			}
			for _, b := range w.batches {
				if b.segment == s && b.from < to && b.to > from {
					touched[b.offset] = true
				}
			}
		}
		sound, next := map[record.Offset]string{}, w.bases[0]
		s := Salvager{End: w.end}
		for i, segment := range damaged {
			d := DamagedSegment{Log: bytes.NewReader(segment), Base: w.bases[i], Size: int64(len(segment)), Next: -1}
			if i+1 < len(damaged) {
				d.Next = w.bases[i+1]
			}
			s.Take = func(b *Walked) error {
				if b.Header.BaseOffset() != next {
					t.Errorf("seed %d: offset %d is taken, where %d comes next", seed, b.Header.BaseOffset(), next)
				}
				next = b.Header.NextOffset()
				sound[b.Header.BaseOffset()] = string(b.Header) + string(segment[b.Position+record.HeaderBytes:b.Position+b.Size])
				return nil
			}
			s.Lose = func(l Lost) error {
				if l.From != next || l.To < next {
					t.Errorf("seed %d: offsets %d to %d are lost, where %d comes next", seed, l.From, l.To, next)
				}
				next = l.To
				return nil
			}
			if err := s.Segment(d); err != nil {
				t.Fatal(err)
			}
		}
		last := w.batches[len(w.batches)-1].offset
		if next != w.end && !(touched[last] && next > w.end) { // its offset cannot always be told
			t.Errorf("seed %d: it ends at %d, and not at %d", seed, next, w.end)
		}
		for _, b := range w.batches {
			if got := sound[b.offset]; got != string(w.segments[b.segment][b.from:b.to]) && !touched[b.offset] {
				t.Errorf("seed %d: the batch of offset %d is lost or another: %d bytes", seed, b.offset, len(got))
			}
		}
		if t.Failed() {
			return
		}
	}
}

// salvaged goes through one segment, the last of its log, and returns the offsets of what is sound and how often something is lost.
func salvaged(t *testing.T, s Salvager, log io.ReaderAt, size int64) (sound []record.Offset, lost int) {
	t.Helper()
	s.Take = func(b *Walked) error { sound = append(sound, b.Header.BaseOffset()); return nil }
	s.Lose = func(Lost) error { lost++; return nil }
	if err := s.Segment(DamagedSegment{Log: log, Size: size, Next: -1}); err != nil {
		t.Fatal(err)
	}
	return sound, lost
}

// In a log with gaps, a damaged base offset cannot be derived from the neighbouring batches, so the batch must be
// reported as lost.
func TestSalvageMovesNoRecordOfACompactedLog(t *testing.T) {
	var log []byte
	var want []record.Offset
	for o := record.Offset(0); o < 100_000; o += 1000 {
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{Value: []byte("x")})
		batch := b.Finish(o, 0)
		if o == 50_000 {
			batch.SetBase(o ^ 1<<14)
		} else {
			want = append(want, o)
		}
		log = append(log, batch...)
	}
	sound, lost := salvaged(t, Salvager{GapsBelow: 100_000}, bytes.NewReader(log), int64(len(log)))
	if !slices.Equal(sound, want) || lost != 1 {
		t.Errorf("sound are %d of %d, lost ranges %d: %v", len(sound), len(want), lost, sound)
	}
}

// counted counts the bytes that are read.
type counted struct {
	io.ReaderAt
	bytes int64
}

func (c *counted) ReadAt(p []byte, off int64) (int, error) {
	c.bytes += int64(len(p))
	return c.ReaderAt.ReadAt(p, off)
}

// The damaged batch has a value that consists of 5000 batch headers, each of which claims a length of 1 MiB. The test
// limits the number of bytes that the salvager reads.
func TestSalvageIsNotSlowedByFalseBatchHeaders(t *testing.T) {
	var value []byte
	for range 5000 {
		h := record.Emptied(1, 2, 0)
		binary.BigEndian.PutUint32(h[8:], 1<<20)
		value = append(value, h...)
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: value})
	log := slices.Clone(b.Finish(0, 0))
	log[9] ^= 0x40 // of its length
	b.Reset(nil)
	b.Append(&record.Record{Value: make([]byte, 2<<20)})
	log = append(log, b.Finish(1, 0)...)
	in := &counted{ReaderAt: bytes.NewReader(log)}
	sound, lost := salvaged(t, Salvager{}, in, int64(len(log)))
	if most := int64(batchBytesMost + 16*len(log)); in.bytes > most || lost != 1 {
		t.Errorf("read %d bytes, at most %d are bearable; sound %v, lost ranges %d", in.bytes, most, sound, lost)
	}
}

func TestEpochVotes(t *testing.T) {
	at := func(epochs ...record.Epoch) (v EpochVotes) {
		for i, e := range epochs {
			v.Add(record.Emptied(record.Offset(10*i), record.Offset(10*i+10), e))
		}
		return v
	}
	for name, c := range map[string]struct {
		votes      EpochVotes
		checkpoint Epochs
		want       Epochs
	}{
		"agreed":                       {at(1, 1, 3, 3), Epochs{{1, 0}, {3, 20}}, Epochs{{1, 0}, {3, 20}}},
		"without a checkpoint":         {at(1, 1, 3, 3), nil, Epochs{{1, 0}, {3, 20}}},
		"one too high":                 {at(1, 9, 1, 1), nil, Epochs{{1, 0}}},
		"one too low":                  {at(2, 2, 0, 2), nil, Epochs{{2, 0}}},
		"the last one, too high":       {at(1, 1, 1, 9), Epochs{{1, 0}}, Epochs{{1, 0}}},
		"the first one of an epoch":    {at(1, 1, 9, 3, 3), Epochs{{1, 0}, {3, 20}}, Epochs{{1, 0}, {3, 20}}},
		"a checkpoint that lies":       {at(0, 0, 0), Epochs{{1, 0}}, Epochs{{0, 0}}},
		"negative":                     {at(-1, 2, 2), nil, Epochs{{2, 10}}},
		"more of them against than by": {at(4, 4, 4, 1, 1, 1, 1), nil, Epochs{{1, 0}}},
	} {
		if got := c.votes.Epochs(c.checkpoint); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
