package service

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

func (f fixture) begin(h *Holder, c *Client, id string) *Staged {
	s, err := h.Begin(f.Context(), &c.Caller, request.Begin{ID: id, Timeout: time.Minute}, 1<<20)
	f.must(err)
	return s
}

func (f fixture) stage(s *Staged, c *Client, to, text string) *errcode.Error {
	addr := f.address(to)
	route, err := c.Resolve(addr.Topic)
	f.must(err)
	return errorOf(s.Publish(f.Context(), route, addr, messageTo(addr, text)))
}

func TestCommitStoresNothingIfItsPremisesHaveChanged(t *testing.T) {
	alter := func(name, key, value string) request.Admin {
		return request.AlterTopic{Name: name, AcceptDelete: true, Settings: request.Settings{{Key: key, Value: value}}}
	}
	for name, row := range map[string]struct {
		denied                string
		change                request.Admin
		isFenced, hasStaleAck bool
		want                  errcode.Code
	}{
		"no change":             {},
		"other topic denied":    {denied: "topic:other"},
		"topic denied":          {denied: "topic:t", want: errcode.NotAllowed},
		"subject denied":        {denied: "topic:s.a", want: errcode.NotAllowed},
		"id denied":             {denied: "transaction:x", want: errcode.NotAllowed},
		"topic deleted":         {change: request.DeleteTopic{Name: "keyed"}, want: errcode.TopicDeleted},
		"keys moved":            {change: AddPartitions{Name: "keyed", Partitions: 2}, want: errcode.PlanStale},
		"growth without keys":   {change: AddPartitions{Name: "t", Partitions: 2}},
		"keys required":         {change: alter("t", "cleanup", "compact"), want: errcode.KeyRequired},
		"subject dropped":       {change: alter("rec", "subjects", "r.*"), want: errcode.TransactionAborted},
		"fenced":                {isFenced: true, want: errcode.ProducerFenced},
		"stale acknowledgement": {hasStaleAck: true, want: errcode.StaleGeneration},
	} {
		f := withTopics(t, "t", "keyed", "rec subjects=s.*")
		in, err := f.subscribe(f.local, "s.a", "")
		f.must(err)
		c := f.allow("all")
		s := f.begin(new(Holder), c, "x")
		for _, to := range []string{"t", "keyed#k", "s.a"} {
			f.must(f.stage(s, c, to, "a"))
		}
		switch {
		case row.denied != "":
			f.allow("all, deny produce " + row.denied)
		case row.change != nil:
			f.must(f.do(f.local, row.change))
		case row.isFenced:
			f.begin(new(Holder), c, "x")
		case row.hasStaleAck:
			set := group.QueueSettings()
			set.Records.Explicit = true
			f.must(f.do(f.local, request.CreateGroup{Name: "t:q", Set: set}))
			f.must(s.AddAck([]byte("$JS.ACK.t.q.1.1.1.1.0"), nil))
		}
		expectCode(t, name, errorOf(s.Commit(t.Context(), Committer{Routes: c})), row.want)
		want := "[]"
		if row.want == "" {
			want = "[a]"
			c.BroadcastStaged(s, func(m RecordedMessage) *live.Message { return &live.Message{Subject: m.Subject, Payload: m.Payload} })
		}
		f.awaitDecided("t")
		expect(t, name+": stored", f.read("t"), want)
		expect(t, name+": live", in.drain(), want)
	}
}

func TestCommitWritesAllBatchesInOrderAndReportsTheFirstOffset(t *testing.T) {
	f := withTopics(t, "t message.bytes=1024")
	var h Holder
	var want []string
	for _, first := range []int{0, 16} {
		s := f.begin(&h, f.local, "")
		for range 15 {
			want = append(want, fmt.Sprintf("%0400d", len(want)))
			f.must(f.stage(s, f.local, "t", want[len(want)-1]))
		}
		all, err := s.Commit(t.Context(), Committer{Routes: f.local})
		f.must(err)
		expect(t, "first offset", all[0].Offset, first)
		f.awaitDecided("t")
	}
	expect(t, "records", f.read("t"), want)
	expectCode(t, "record with a condition", f.stage(f.begin(&h, f.local, ""), f.local, "t", "a Nats-Expected-Last-Sequence=1"), errcode.NotSupported)
}

func TestResolveReportsTheStoredOutcomeOfAFailedCommit(t *testing.T) {
	for name, row := range map[string]struct {
		isCommitted bool
		otherID     int64
		want        errcode.Code
	}{
		"committed": {true, 0, ""}, "still open": {false, 0, errcode.StorageUnavailable}, "id created again": {true, 1, errcode.StorageUnknown},
	} {
		f := withTopics(t, "t")
		by := f.openTransaction("x", "t")
		if row.isCommitted {
			f.end(by, true, "t")
		}
		by.Producer.ID += row.otherID
		s := Staged{caller: &f.local.Caller, holder: &Holder{id: "x", granted: txnrun.Holder{Producer: by.Producer, Serial: 1}}}
		expectCode(t, name, s.resolve(t.Context(), errcode.New(errcode.StorageUnknown, "", "")), row.want)
	}
}

func TestHolderReusesOnlyAConfirmedPrivateID(t *testing.T) {
	for name, row := range map[string]struct {
		user, id         string
		isEnding         bool
		age              time.Duration
		sameID, reusable bool
	}{
		"confirmed":    {user: "a", sameID: true, reusable: true},
		"old":          {user: "a", age: holdTime, sameID: true},
		"still ending": {user: "a", isEnding: true},
		"other user":   {user: "b"},
		"named":        {user: "a", id: "x", sameID: true},
	} {
		var h Holder
		h.choose("a", request.Begin{ID: row.id})
		h.confirm(txnrun.Holder{IsEnding: row.isEnding})
		h.confirmed = h.confirmed.Add(-row.age)
		before := h.id
		h.choose(row.user, request.Begin{ID: row.id})
		expect(t, name, []bool{h.id == before, h.isReusable()}, []bool{row.sameID, row.reusable})
	}
}

func TestRetryFailoverRepeatsOnlyErrorsThatAFailoverCures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for code, want := range map[errcode.Code]bool{
			errcode.StorageUnavailable: true, errcode.StorageFull: false, errcode.LimitExceeded: false, errcode.ProducerFenced: false,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			attempts := 0
			expectCode(t, "result", retryFailover(ctx, func() *errcode.Error { attempts++; return errcode.New(code, "", "") }), code)
			cancel()
			expect(t, string(code), attempts > 1, want)
		}
	})
}

func TestRunStepsReportsTheFailureOfAnyStep(t *testing.T) {
	pass := func(context.Context) *errcode.Error { return nil }
	fail := func(context.Context) *errcode.Error { return errcode.New(errcode.StorageFull, "", "") }
	for name, steps := range map[string][]commitStep{"only": {fail}, "first": {fail, pass}, "last": {pass, fail}} {
		expectCode(t, name, runSteps(t.Context(), steps), errcode.StorageFull)
	}
}

func TestPrivateTransactionBelongsToItsFirstUser(t *testing.T) {
	for name, row := range map[string]struct {
		owner, rules string
		want         errcode.Code
	}{
		"own":            {"alice", "", ""},
		"another user's": {"bob", "", errcode.NotAllowed},
		"denied":         {"alice", "deny produce transaction:>, deny describe transaction:>", errcode.NotAllowed},
	} {
		f := withTopics(t)
		f.allow("")
		id := request.Transaction{Name: "_TXN.a"}
		f.begin(new(Holder), f.svc.NewClient(row.owner, nil), id.Name)
		c := f.allow(row.rules)
		expectCode(t, name+": show", f.do(c, request.TransactionInfo{Transaction: id}), row.want)
		expectCode(t, name+": begin", errorOf(new(Holder).Begin(t.Context(), &c.Caller, request.Begin{ID: id.Name, Timeout: time.Minute}, 1)), row.want)
		id.Serial = 2
		expectCode(t, name+": abort", f.do(c, request.AbortTransaction{Transaction: id}), row.want)
	}
}

func TestCommitFailsWithThePositionsOfAFormerMember(t *testing.T) {
	f := withTopics(t, "t")
	f.publish("t", "a")
	f.commit("g", "t", 0)
	s := f.begin(new(Holder), f.local, "")
	f.must(f.stage(s, f.local, "t", "b"))
	f.must(s.AddPositions(MemberCommit{Group: "g", Member: "m", Generation: 1, Positions: []group.Position{offsetAt("t", 0, 1).Position}}))
	by := Committer{Routes: f.local, MemberID: func(string) string { return "m" }}
	expectCode(t, "commit", errorOf(s.Commit(t.Context(), by)), errcode.StaleGeneration)
	expect(t, "records", f.read("t"), "[a]")
}

func TestCommitReportsAnUnknownOutcomeUnlessTheAbortIsCertain(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*txn.Producer) // makes the coordinator refuse the last step
		want   errcode.Code
	}{
		"other epoch":      {func(p *txn.Producer) { p.Epoch += 5 }, errcode.ProducerFenced},
		"id created again": {func(p *txn.Producer) { p.ID++ }, errcode.StorageUnknown},
	} {
		f := withTopics(t, "t")
		var h Holder
		s := f.begin(&h, f.local, "x")
		f.must(f.stage(s, f.local, "t", "a"))
		duringWrite := func(*handle.Partition, record.Offset, int32) { row.change(&h.granted.Producer) }
		expectCode(t, name, errorOf(s.Commit(t.Context(), Committer{Routes: f.local, Own: duringWrite})), row.want)
		expect(t, name+": id in doubt", h.confirmed.IsZero(), true)
	}
}

// failingRoutes resolves every subject to an error.
type failingRoutes errcode.Code

func (r failingRoutes) Resolve([]byte) (Route, *errcode.Error) {
	return Route{}, errcode.New(errcode.Code(r), "", "")
}

func TestCommitReportsAFailedPreparationAsDefinite(t *testing.T) {
	for cause, want := range map[errcode.Code]errcode.Code{
		errcode.StorageUnknown: errcode.StorageUnavailable, errcode.StorageFull: errcode.StorageFull,
	} {
		f := withTopics(t, "rec subjects=s.*")
		c := f.allow("all")
		s := f.begin(new(Holder), c, "x")
		f.must(f.stage(s, c, "s.a", "a"))
		f.allow("all") // new rules make Commit resolve the subject again
		expectCode(t, string(cause), errorOf(s.Commit(t.Context(), Committer{Routes: failingRoutes(cause)})), want)
		expect(t, "records", f.read("rec"), "[]")
	}
}
