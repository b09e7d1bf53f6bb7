package service

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func fetchAt(topic string, offsets ...int64) request.Fetch {
	r := request.Fetch{Max: 1 << 20, Min: 1}
	for _, n := range offsets {
		r.Items = append(r.Items, request.FetchItem{Topic: topic, Position: address.Position{Kind: address.Offset, N: n}, Epoch: AnyEpoch, Max: r.Max})
	}
	return r
}

// fetched runs a fetch, and describes each part by its fault and its half-open range of offsets.
func fetched(f *Fetch) string {
	f.Run(nil, nil)
	defer f.Release()
	var all []string
	for _, p := range f.Parts {
		text := string(p.Fault)
		if p.Batches != nil {
			base, _ := p.Batches.Place()
			text += fmt.Sprintf("%d-%d", base, p.Batches.End())
		}
		all = append(all, cmp.Or(text, "none")+strings.Repeat(" aborted", len(p.Aborted)))
	}
	return strings.Join(all, ", ")
}

// fetchFault runs a fetch, and returns the error of its first part.
func fetchFault(f *Fetch) *errcode.Error {
	fetched(f)
	return f.Parts[0].Err
}

func TestFetchStaysWithinTheLogAndItsLimit(t *testing.T) {
	f := withTopics(t, "t")
	f.publish("t", "a", "b", "c", "d")
	f.must(f.do(f.local, DeleteRecords{Name: "t", Below: 1}))
	size := int64(len(batchOf(recordOf("", "a", ""))))
	for name, row := range map[string]struct {
		offsets []int64
		bytes   int64
		want    any
	}{
		"before the start":            {[]int64{0}, size, errcode.OffsetOutOfRange},
		"at the start":                {[]int64{1}, 3 * size, "1-4"},
		"at the end":                  {[]int64{4}, size, "none"},
		"after the end":               {[]int64{5}, size, errcode.OffsetOutOfRange},
		"first batch above the limit": {[]int64{4, 1, 1}, 1, "none, 1-2, none"},
		"second part fits":            {[]int64{3, 1}, 2 * size, "3-4, 1-2"},
		"second part lacks one byte":  {[]int64{3, 1}, 2*size - 1, "3-4, none"},
	} {
		r := fetchAt("t", row.offsets...)
		r.Max = row.bytes
		expect(t, name, fetched(f.local.Fetch(r, 0)), row.want)
		if len(row.offsets) == 1 { // a FetchLed ignores a repeated partition
			expect(t, name+", at the leader", fetched(f.local.FetchLed(r, 1<<20)), row.want)
		}
	}
}

func TestFetchWithholdsOpenAndReportsAbortedTransactions(t *testing.T) {
	for commit, want := range map[bool]string{true: "0-3", false: "0-3 aborted"} {
		f := withTopics(t, "t")
		f.publish("t", "a")
		by := f.openTransaction("x", "t")
		expect(t, "open", fetched(f.local.Fetch(fetchAt("t", 0), 0)), "0-1")
		expect(t, "open, at the leader", fetched(f.local.FetchLed(fetchAt("t", 0, 2), 1<<20)), "0-1")
		expect(t, "after the open one", fetched(f.local.FetchLed(fetchAt("t", 2), 1<<20)), "none")
		uncommitted := f.local.FetchLed(fetchAt("t", 0), 1<<20)
		uncommitted.Uncommitted = true
		expect(t, "uncommitted", fetched(uncommitted), "0-2")
		l := f.lead("t")
		expect(t, "committed and uncommitted end", []any{l.End(false), l.End(true)}, "[1 2]")
		expect(t, "end for mirrors", fmt.Sprint(EndForMirrors(l.log)), "2 true")
		f.end(by, commit, "t")
		expect(t, "ended", fetched(f.local.FetchLed(fetchAt("t", 0), 1<<20)), want)
	}
}

func TestFetchNoticesChangesAfterItsNamesWereResolved(t *testing.T) {
	f := withTopics(t, "t")
	f.publish("t", "a")
	r := fetchAt("t", 0)
	r.Items[0].TopicID = f.svc.StreamTopic("t").Meta.ID
	revoked := f.allow("all").Fetch(r, 0)
	c := f.allow("describe topic:t")
	expect(t, "revoked", fetched(revoked), errcode.NotAllowed)
	expect(t, "high watermark after the revocation", revoked.Parts[0].HighWatermark, -1)
	expect(t, "with its id", fetched(f.local.Fetch(r, 0)), "0-1")
	r.Items[0].Topic = ""
	expect(t, "denied, by id alone", fetched(c.Fetch(r, 0)), errcode.NotAllowed)
	f.must(f.do(f.local, request.DeleteTopic{Name: "t"}))
	f.publish("t", "b")
	expect(t, "created again", fetched(f.local.Fetch(fetchAt("t", 0), 0)), errcode.TopicDeleted)
}

func TestFetchSendsNoRecordsBeforeTheClientKnowsTheTruncationEpoch(t *testing.T) {
	f := withTopics(t, "t")
	f.publish("t", "a")
	for known, want := range map[record.Epoch]any{-1: errcode.TruncationEpoch, f.lead("t").Epoch: "0-1"} {
		r := fetchAt("t", 0)
		r.Items[0].TruncationEpoch = &known
		expect(t, "named epoch", fetched(f.local.Fetch(r, 0)), want)
		expect(t, "remembered epoch", fetched(f.local.Fetch(fetchAt("t", 0), 0)), want)
	}
}
