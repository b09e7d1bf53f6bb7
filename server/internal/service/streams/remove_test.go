package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func TestPurgeDeletesExactlyTheSelectedMessages(t *testing.T) {
	for name, row := range map[string]struct {
		stream  string
		request PurgeRequest
		left    string
		code    int
	}{
		"all":                     {},
		"below the first":         {request: PurgeRequest{Seq: 1}, left: "12345"},
		"below a sequence":        {request: PurgeRequest{Seq: 3}, left: "345"},
		"after the end":           {request: PurgeRequest{Seq: 9}},
		"keep":                    {request: PurgeRequest{Keep: 2}, left: "45"},
		"keep more than exist":    {request: PurgeRequest{Keep: 9}, left: "12345"},
		"subject":                 {request: PurgeRequest{Filter: "s.a"}, left: "24"},
		"subject and sequence":    {request: PurgeRequest{Filter: "s.a", Seq: 3}, left: "2345"},
		"subject and keep":        {request: PurgeRequest{Filter: "s.a", Keep: 1}, left: "245"},
		"sequence and keep":       {"", PurgeRequest{Seq: 3, Keep: 1}, "12345", codeBadRequest},
		"forbidden":               {`"deny_purge":true`, PurgeRequest{}, "12345", 10110},
		"partitions and keep":     {twoPartitions, PurgeRequest{Keep: 1}, "12345", codeInvalidConfig},
		"partitions and sequence": {twoPartitions, PurgeRequest{Seq: 2}, "12345", codeInvalidConfig},
	} {
		f := withStream(t, row.stream, "ababa")
		purged, fault := f.s.Purge(t.Context(), f.local, "S", row.request)
		expect(t, name, []any{f.left(), purged, codeOf(fault)}, []any{row.left, 5 - len(row.left), row.code})
	}
}

func TestDeleteMessageRemovesOneSequenceFromTheState(t *testing.T) {
	for name, row := range map[string]struct {
		stream      string
		seq         uint64
		code        int
		left, state string
	}{
		"first":     {"", 1, 0, "23", "2 in 2-3 without 0 []"},
		"middle":    {"", 2, 0, "13", "2 in 1-3 without 1 [2]"},
		"last":      {"", 3, 0, "12", "2 in 1-3 without 1 [3]"},
		"missing":   {"", 4, codeNoSequence, "123", "3 in 1-3 without 0 []"},
		"forbidden": {`"deny_delete":true`, 2, codeDeleteFailed, "123", "3 in 1-3 without 0 []"},
	} {
		f := withStream(t, row.stream, "aaa")
		expect(t, name, codeOf(f.s.DeleteMessage(t.Context(), f.local, "S", row.seq)), row.code)
		expect(t, name, f.left(), row.left)
		info, fault := f.s.describe(t.Context(), f.topic())
		f.must(fault)
		deleted, fault := f.s.Deleted(t.Context(), f.local, "S")
		f.must(fault)
		s := info.State
		expect(t, name, fmt.Sprintf("%d in %d-%d without %d %v", s.Messages, s.FirstSeq, s.LastSeq, s.NumDeleted, deleted), row.state)
	}
}

func TestPurgeDependsOnDelayedMessagesOnlyIfItCouldDeleteMore(t *testing.T) {
	log, _ := withStream(t, "", "aaa").topic().Partition(0)
	for r, want := range map[PurgeRequest]bool{{}: true, {Seq: 4}: false, {Seq: 5}: true, {Keep: 4}: true, {Keep: 5}: false} {
		expect(t, fmt.Sprintf("%+v", r), r.dependsOnDelayed(extent{log: log, end: 3}, 2), want)
	}
}

func TestCopyOfAMirrorRefusesDeletions(t *testing.T) {
	f := withStream(t, "", "")
	topic := mirroring.Topic{Name: "M", Partitions: 1, State: mirroring.State{Mirror: "m", Source: "id"}}
	if _, err := f.s.broker.Mirrors().Put(t.Context(), &topic, setting.Defaults()); err != nil {
		t.Fatal(err)
	}
	for name, fault := range map[string]*Fault{
		"purge":  faultIn(f.s.Purge(t.Context(), f.local, "M", PurgeRequest{})),
		"delete": f.s.DeleteMessage(t.Context(), f.local, "M", 1),
	} {
		code, _, _ := strings.Cut(fmt.Sprint(fault), ":")
		expect(t, name, code, errcode.TopicMirrored)
	}
}

func TestAddsNoLimitIgnoresOnlyThePresentRetention(t *testing.T) {
	topic := &broker.Topic{Meta: catalog.Topic{Partitions: 1}, Set: setting.Topic{RetentionBytes: 9}}
	for fields, want := range map[string]bool{
		"": true, `"max_bytes":9`: true, `"max_bytes":8`: false, `"max_bytes":9,"discard":"new"`: false, `"max_age":3600000000000`: false,
	} {
		c := streamOf(t, fields)
		c.setDefaults()
		expect(t, fields, addsNoLimit(topic, c), want)
	}
}

// openTransaction writes a message to S, and leaves its transaction open.
func (f fixture) openTransaction() {
	ctx := f.Context()
	by, err := f.local.InitTransactions(ctx, service.KafkaTransaction{Name: "x"}, time.Minute)
	f.must(faultOf(err))
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte("x")})
	b := builder.Finish(0, -1)
	b.SetProducer(by.ID, by.Epoch, 0)
	b.SetTransactional(true)
	led, err := f.local.Lead(ctx, service.Produce, service.At{Topic: "S", Epoch: service.AnyEpoch})
	f.must(faultOf(err))
	admitted, err := led.Admit(ctx, b)
	f.must(faultOf(err))
	all := []service.TransactionalBatch{{Target: led, Batches: admitted}}
	f.local.Enlist(ctx, "x", false, all)
	f.must(faultOf(all[0].Err))
	done := fencedOutcomes{make(commitlog.Outcomes, 1), all[0].Target.Since}
	f.must(faultOf(all[0].Target.Produce(nil, all[0].Batches, done)))
	f.must(faultOf((<-done.Outcomes).Err))
}

type fencedOutcomes struct {
	commitlog.Outcomes
	since record.Epoch
}

func (o fencedOutcomes) LeaderEpoch() record.Epoch { return o.since }

func TestPurgeStopsAtAnOpenTransactionAndReportsIt(t *testing.T) {
	for name, row := range map[string]struct {
		request PurgeRequest
		fails   bool
		left    string
	}{
		"all":                   {PurgeRequest{}, true, ""},
		"up to the transaction": {PurgeRequest{Seq: 4}, false, ""},
		"into the transaction":  {PurgeRequest{Seq: 5}, true, ""},
		"keep one":              {PurgeRequest{Keep: 1}, true, "3"},
		"keep the readable":     {PurgeRequest{Keep: 3}, true, "123"},
		"keep all":              {PurgeRequest{Keep: 4}, false, "123"},
		"subject":               {PurgeRequest{Filter: "s.a"}, true, "2"},
	} {
		f := withStream(t, "", "aba")
		f.openTransaction()
		purged, fault := f.s.Purge(t.Context(), f.local, "S", row.request)
		expect(t, name, []any{purged, fault != nil, f.left()}, []any{3 - len(row.left), row.fails, row.left})
	}
}

func TestDeleteMessageDistinguishesDelayedFromMissingMessages(t *testing.T) {
	f := withStream(t, "", "aaa")
	f.openTransaction()
	f.must(faultIn(f.s.Purge(t.Context(), f.local, "S", PurgeRequest{Seq: 2})))
	f.must(f.s.DeleteMessage(t.Context(), f.local, "S", 3))
	for seq, want := range map[uint64]int{1: codeNoSequence, 3: codeNoSequence, 4: codeOf(delayedFault("S/0")), 5: codeNoSequence} {
		expect(t, fmt.Sprint("sequence ", seq), codeOf(f.s.DeleteMessage(t.Context(), f.local, "S", seq)), want)
	}
}

func TestStateRemembersTheTimesOfItsFirstAndLastMessage(t *testing.T) {
	f := withStream(t, "", "abc")
	check := func(name string, first, last, remembered int) {
		t.Helper()
		for range 2 {
			info, fault := f.s.describe(t.Context(), f.topic())
			f.must(fault)
			expect(t, name, []int{info.State.FirstTime.Second(), info.State.LastTime.Second(), f.s.role.tallies.times.Len()}, []int{first, last, remembered})
		}
	}
	check("at first", 1, 3, 2)
	f.publish("d")
	check("after a publish", 1, 4, 3)
	f.must(f.s.DeleteMessage(t.Context(), f.local, "S", 1))
	check("after a deletion", 2, 4, 4)
}
