package share

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func describe(acks []Ack) string {
	var words []string
	for _, a := range acks {
		words = append(words, fmt.Sprintf("%d-%d:%d@%d", a.From, a.To, a.Type, a.Run))
	}
	return strings.Join(words, " ")
}

func TestParseAcksJoinsValidBatchesAndRefusesOthers(t *testing.T) {
	for name, row := range map[string]struct {
		batches     []AckBatch
		allowsRenew bool
		want        string // empty: an error
	}{
		"one type for all":  {[]AckBatch{{3, 5, []int8{1}}}, false, "3-6:1@0"},
		"a type for each":   {[]AckBatch{{0, 2, []int8{1, 1, 2}}, {3, 3, []int8{2}}, {5, 5, []int8{0}}}, false, "0-2:1@0 2-4:2@0 5-6:0@0"},
		"renewal":           {[]AckBatch{{0, 0, []int8{4}}}, true, "0-1:4@0"},
		"unflagged renewal": {[]AckBatch{{0, 0, []int8{4}}}, false, ""},
		"unknown type":      {[]AckBatch{{0, 0, []int8{5}}}, true, ""},
		"negative type":     {[]AckBatch{{0, 0, []int8{-1}}}, true, ""},
		"no type":           {[]AckBatch{{0, 0, nil}}, false, ""},
		"too few types":     {[]AckBatch{{0, 2, []int8{1, 1}}}, false, ""},
		"reversed":          {[]AckBatch{{2, 1, []int8{1}}}, false, ""},
		"overlapping":       {[]AckBatch{{0, 2, []int8{1}}, {1, 3, []int8{1}}}, false, ""},
		"overflowing":       {[]AckBatch{{0, math.MaxInt64, []int8{1}}}, false, ""},
	} {
		acks, err := ParseAcks(row.batches, row.allowsRenew)
		if got := describe(acks); got != row.want || (err != nil) != (row.want == "") {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func ackOf(from, to record.Offset, kind AckType) []Ack {
	return []Ack{{Range: group.Range{From: from, To: to}, Type: kind}}
}

func TestHeldResolvesOnlyRecordsThatTheClientHas(t *testing.T) {
	for name, row := range map[string]struct {
		step     func(*Held)
		from, to record.Offset
		want     string // empty: not held
	}{
		"two coordinators": {func(*Held) {}, 1, 7, "1-3:1@1 3-5:1@2 5-7:1@1"},
		"beyond the end":   {func(*Held) {}, 7, math.MaxInt64, ""},
		"finished":         {func(h *Held) { h.Finish(ackOf(2, 4, Release)) }, 1, 5, ""},
		"beside finished":  {func(h *Held) { h.Finish(ackOf(2, 4, Release)) }, 4, 6, "4-5:1@2 5-6:1@1"},
		"renewed":          {func(h *Held) { h.Finish(ackOf(0, 1, Renew)) }, 0, 1, "0-1:1@1"},
		"in doubt":         {func(h *Held) { h.Doubt(ackOf(1, 2, Accept)) }, 0, 2, "0-1:1@1 1-2:1@-1"},
		"too many": {func(h *Held) {
			for i := range record.Offset(spansMax) {
				h.Add(group.Range{From: 10 + 2*i, To: 11 + 2*i}, Origin{})
			}
		}, 7, 8, ""},
	} {
		var h Held
		h.Add(group.Range{To: 8}, Origin{Run: 1})
		h.Add(group.Range{From: 3, To: 5}, Origin{Run: 2})
		row.step(&h)
		if acks, ok := h.Resolve(ackOf(row.from, row.to, Accept)); describe(acks) != row.want || ok != (row.want != "") {
			t.Errorf("%s: got %q, %t", name, describe(acks), ok)
		}
	}
}

func TestBatchesKeepOffsetsAndSortThem(t *testing.T) {
	type added struct {
		offset     record.Offset
		deliveries int
	}
	for name, row := range map[string]struct {
		added         []added
		hasAppendTime bool
		want          string // the batches, and the acquired ranges
	}{
		"consecutive":  {[]added{{0, 1}, {1, 1}}, false, "[[0 1]] [{{0 2} 1}]"},
		"redelivered":  {[]added{{7, 1}, {2, 2}, {3, 3}, {6, 1}}, false, "[[2] [3] [6] [7]] [{{2 3} 2} {{3 4} 3} {{6 8} 1}]"},
		"append times": {[]added{{0, 1}, {1, 1}}, true, "[[0] [1]] [{{0 2} 1}]"},
	} {
		b := Batches{HasAppendTime: row.hasAppendTime}
		size := 0
		for _, a := range row.added {
			size += b.Add(a.offset, &record.Record{Timestamp: 100 + int64(a.offset)}, a.deliveries)
		}
		f := b.Finish()
		var batches [][]record.Offset
		for rest := record.Batch(f.Batches); len(rest) > 0; rest = rest[rest.Size():] {
			batch := rest[:rest.Size()]
			var offsets []record.Offset
			var r record.Record
			records := record.NewIterator(batch)
			for off, ok := records.Next(&r); ok && r.Timestamp == 100+int64(off); off, ok = records.Next(&r) {
				offsets = append(offsets, off)
			}
			batches = append(batches, offsets)
			if batch.Check() != nil || batch.AppendTime() != row.hasAppendTime {
				t.Errorf("%s: a batch has the attributes %d and the error %v", name, batch.Attributes(), batch.Check())
			}
		}
		if got := fmt.Sprint(batches, f.Acquired); got != row.want || size != f.Bytes {
			t.Errorf("%s: got %s in %d bytes, of which %d were counted", name, got, f.Bytes, size)
		}
	}
}

func TestReplyRefusesBytesAndIndexesThatDoNotFit(t *testing.T) {
	sent := Reply{Fetched: []Fetched{{Bytes: 1, Batches: []byte("a")}, {Index: 1, Bytes: 2, Batches: []byte("bc")}}}
	got := Reply{Fetched: []Fetched{{Bytes: 1}, {Index: 1, Bytes: 2}}}
	if err := got.Attach(bytes.Join(sent.Attachment(), nil)); err != nil || fmt.Sprint(got) != fmt.Sprint(sent) {
		t.Errorf("got %v, %v", got, err)
	}
	if got.Attach([]byte("ab")) == nil {
		t.Error("a short attachment is accepted")
	}
	if got.Check(&Request{Partitions: []Partition{{IsFetched: true}}}) == nil {
		t.Error("an index beyond the request is accepted")
	}
}
