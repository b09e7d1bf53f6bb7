//go:build linux || darwin

package flowtest

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

func batchOf(values ...string) []byte {
	var b record.Builder
	b.Reset(nil)
	for _, value := range values {
		b.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(value)})
	}
	return b.Finish(0, -1)
}

func (w *world) produce(topic string, batches []byte) commitlog.Outcome {
	done := make(outcomes, 1)
	accept := func(*handle.Partition) (commitlog.Completion, commitlog.Owner) { return done, nil }
	if err := w.client.Produce(w.Context(), &request.Produce{Topic: []byte(topic), Batches: batches, Plan: -1}, commitlog.Link{}, accept); err != nil {
		return commitlog.Outcome{Err: err}
	}
	return <-done
}

func fetchAt(topic string, offset int64, wait time.Duration) request.Fetch {
	return request.Fetch{
		Max: 1 << 20, Min: 1, Wait: wait,
		Items: []request.FetchItem{{Topic: topic, Position: address.Position{Kind: address.Offset, N: offset}}},
	}
}

func TestPublishedAndProducedRecordsAreReadAndFetched(t *testing.T) {
	w := start(t)
	w.publish("orders", "a")
	batch := batchOf("b", "c")
	if o := w.produce("orders", batch); o.Err != nil || o.Base != 1 || o.Durability != "disk" {
		t.Fatalf("%+v", o)
	}
	if got := w.read("orders@-2"); got != "b c" {
		t.Errorf("read %q", got)
	}
	f := w.client.Fetch(fetchAt("orders", 1, 0), 0)
	f.Run(nil, nil)
	p := f.Parts[0]
	if p.Batches == nil {
		t.Fatalf("%+v", p)
	}
	defer p.Batches.Release()
	if base, size := p.Batches.Place(); base != 1 || size != int64(len(batch)) || p.HighWatermark != 3 || p.LogStart != 0 {
		t.Errorf("%d bytes at %d in %+v", size, base, p)
	}
}

func TestFetchWaitsForRecordsAndReportsFaultsAtOnce(t *testing.T) {
	w := start(t)
	w.createTopic("orders")
	f, done := w.client.Fetch(fetchAt("orders", 0, time.Hour), 0), make(chan struct{})
	go func() { f.Run(nil, nil); close(done) }()
	w.publish("orders", "a")
	if <-done; f.Parts[0].Batches == nil {
		t.Fatalf("%+v", f.Parts[0])
	}
	f.Parts[0].Batches.Release()

	recreated := fetchAt("orders", 0, time.Hour)
	recreated.Items[0].TopicID = "of an earlier topic"
	for _, test := range []struct {
		request request.Fetch
		want    errcode.Code
	}{
		{fetchAt("missing", 0, time.Hour), errcode.UnknownTopic},
		{fetchAt("orders", 9, time.Hour), errcode.OffsetOutOfRange}, {recreated, errcode.TopicDeleted},
	} {
		f := w.client.Fetch(test.request, 0)
		if f.Run(nil, nil); f.Parts[0].Fault != test.want || f.Parts[0].Batches != nil {
			t.Errorf("got %+v, want %s", f.Parts[0], test.want)
		}
	}
}

func TestRefusedRequestsCreateNoTopic(t *testing.T) {
	w := start(t)
	w.refuses(w.produce("a", []byte("no batch")).Err, errcode.BadBatch)
	w.refuses(w.tryPublish(w.client, "b", "x", "Nats-Expected-Stream", "b").Err, errcode.UnknownTopic)
	w.refuses(w.tryPublish(w.client, "live.c", "x").Err, errcode.BadName)
	mayOnlyProduce, _ := w.allow("produce topic:>")
	w.refuses(w.tryPublish(mayOnlyProduce, "d", "x").Err, errcode.NotAllowed)
	for name, settings := range map[string][]string{"live.e": nil, "g": {"subjects=live.g"}} {
		r, err := request.ParseCreateTopic(name, settings)
		if w.must(err); w.change(r) == nil {
			t.Errorf("%s was created with %s", name, settings)
		}
	}
	if all := w.client.TopicNames(); len(all) > 0 {
		t.Errorf("there are the topics %+v", all)
	}
}

func TestRecordWithTheSameIDIsStoredOnce(t *testing.T) {
	w := start(t)
	w.createTopic("orders", "partitions=4")
	for _, wantDuplicate := range []bool{false, true} {
		if o := w.tryPublish(w.svc.NewClient("admin", nil), "orders", "a", "Nats-Msg-Id", "1"); o.Err != nil || o.Duplicate != wantDuplicate {
			t.Errorf("%+v", o)
		}
	}
	if got := w.read("orders"); got != "a" {
		t.Errorf("read %q", got)
	}
}

func TestRecordedSubjectIsLiveAndStored(t *testing.T) {
	w := start(t)
	w.createTopic("sensors", "subjects=sensor.*")
	now := w.subscribe("sensor.attic")
	w.publish("sensor.cellar", "8")
	w.publish("sensor.attic", "31")
	now.expect("31")
	w.subscribe("sensor.attic@earliest").expect("31")
	if got := w.read("sensors"); got != "8 31" {
		t.Errorf("read %q", got)
	}
}

func TestSubscriptionFollowsTopicsThatAreCreatedAndDeleted(t *testing.T) {
	w := start(t)
	w.publish("shop.old", "before")
	in := w.subscribe("shop.*")
	w.publish("shop.new", "first")
	in.expect("first")
	w.publish("shop.old", "after")
	in.expect("after")
	w.must(w.change(request.DeleteTopic{Name: "shop.new"}))
	in.expect(string(errcode.TopicDeleted))
	w.publish("shop.new", "again")
	in.expect("again")
}
