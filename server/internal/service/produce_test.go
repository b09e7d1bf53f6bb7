package service

import (
	"fmt"
	"math"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

func batchOf(records ...*record.Record) record.Batch {
	var b record.Builder
	b.Reset(nil)
	for _, r := range records {
		b.Append(r)
	}
	return b.Finish(0, -1)
}

func (f fixture) produce(c *Client, r request.Produce) *errcode.Error {
	done := make(commitlog.Outcomes, 1)
	accept := func(*handle.Partition) (handle.Completion, handle.Owner) { return done, nil }
	if err := c.Produce(f.Context(), &r, handle.Link{}, accept); err != nil {
		return err
	}
	return (<-done).Err
}

func TestProduceChecksPlanProducerAndRecords(t *testing.T) {
	f := withTopics(t, "t", "rec subjects=s.*", "keyed cleanup=compact")
	c := f.allow("all")
	for name, row := range map[string]struct {
		topic          string
		plan, producer int64
		want           errcode.Code
	}{
		"plain":                   {"t", -1, 0, ""},
		"other plan":              {"t", 9, 0, errcode.PlanStale},
		"own producer":            {"t", -1, sequence.NewID("alice", 1), ""},
		"another user's producer": {"t", -1, sequence.NewID("bob", 1), errcode.NotAllowed},
		"subject":                 {"s.a", -1, 0, errcode.BadAddress},
		"missing key":             {"keyed", -1, 0, errcode.KeyRequired},
	} {
		for range 2 { // the second attempt uses the client's cache
			b := batchOf(recordOf("", "a", ""))
			if row.producer != 0 {
				b.SetProducer(row.producer, 0, 0)
			}
			expectCode(t, name, f.produce(c, request.Produce{Topic: []byte(row.topic), Batches: b, Plan: row.plan}), row.want)
		}
	}
}

func TestAdmitBatchesRewritesForeignSubjectsAndMarksDeniedRollups(t *testing.T) {
	f := withTopics(t, "t subjects=s.*")
	for rules, isDenied := range map[string]bool{"produce topic:>": true, "all": false} {
		sent := batchOf(recordOf("", "", "Nats-Rollup=all Nats-Subject=other"), recordOf("", "", "Nats-Subject=s.a"))
		b, err := f.allow(rules).admitBatches(t.Context(), f.svc.StreamTopic("t"), sent, request.BatchRules{BytesMax: 1000})
		f.must(err)
		var first record.Record
		records := record.NewIterator(b.Bytes)
		records.Next(&first)
		expect(t, rules, []any{string(jetstream.Subject(&first, "")), b.Records, b.RollupDenied}, []any{"t", 2, isDenied})
	}
}

func TestCheckImportAcceptsOnlyTheOwnersProducer(t *testing.T) {
	f := withoutTopics(t)
	f.allow("all")
	id := sequence.NewImportID(1)
	topic := f.bareTopic("t")
	topic.Meta.Bridging.Flows = []bridging.Flow{{Owner: "alice", Import: &bridging.Import{Producer: id}}}
	for user, want := range map[string]bool{"alice": true, "bob": false, "root": false} {
		c := f.svc.NewClient(user, nil)
		expect(t, user, c.checkImport(topic, id) == nil, want)
		expect(t, user+" with an unknown id", c.checkImport(topic, sequence.NewImportID(math.MaxUint64)) == nil, false)
	}
}

func TestJoinPartsNeedsExactlyTheHeldBytes(t *testing.T) {
	for held, want := range []any{"c", errcode.StorageUnavailable, "abc", errcode.StorageUnavailable} {
		c := Client{held: []byte("ab")}
		body, err := c.joinParts(held, []byte("c"))
		expect(t, fmt.Sprint(held, " bytes"), outcomeOf(string(body), err), want)
		expect(t, "bytes held afterwards", c.Held(), 0)
	}
}
