package streams

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

func TestResetMovesAConsumerThatHasDeliveries(t *testing.T) {
	for name, row := range map[string]struct {
		stream, consumer string
		seq              uint64
		want             string // error code, reset_seq, and the next messages
	}{
		"ack floor":        {want: "0 2 234"},
		"back":             {seq: 1, want: "0 1 1234"},
		"forward":          {seq: 4, want: "0 4 4"},
		"end":              {seq: 5, want: "0 5 "},
		"beyond the end":   {seq: 6, want: "10204 0 "},
		"before the start": {consumer: `"deliver_policy":"by_start_sequence","opt_start_seq":2`, seq: 1, want: "10204 0 "},
		"before the time":  {consumer: `"deliver_policy":"by_start_time","opt_start_time":"2100-01-01T00:00:02Z"`, seq: 1, want: "10204 0 "},
		"at the time":      {consumer: `"deliver_policy":"by_start_time","opt_start_time":"2100-01-01T00:00:02Z"`, seq: 2, want: "0 2 234"},
		"other policy":     {consumer: `"deliver_policy":"last"`, seq: 4, want: "10204 0 "},
		"finished jobs":    {stream: workQueue, seq: 1, want: "0 1 24"},
		"skipped jobs":     {stream: workQueue, seq: 3, want: "10204 0 "},
		"partitions":       {stream: twoPartitions, seq: 1, want: "10052 0 "},
	} {
		f := withStream(t, row.stream, "abab")
		f.must(f.putConsumer(f.local, "c", row.consumer))
		f.consume("c", "13")
		reset, fault := f.s.ResetConsumer(t.Context(), f.local, "S", "c", row.seq)
		expect(t, name+": deliveries", fmt.Sprint(reset.Delivered.Consumer, reset.AckPending), "0 0")
		expect(t, name, fmt.Sprintf("%d %d %s", codeOf(fault), reset.Seq, f.consume("c", "")), row.want)
	}
}

func TestHeartbeatAfterAResetHasTheSequenceOfTheLastMessage(t *testing.T) {
	f := withStream(t, "", "a")
	f.must(f.putConsumer(f.local, "c", ""))
	f.must(faultIn(f.s.ResetConsumer(t.Context(), f.local, "S", "c", 1)))
	c, fault := f.s.courierOf(t.Context(), f.topic(), consumerID{"S", "c"})
	f.must(fault)
	f.consume("c", "")
	c.mu.Lock()
	defer c.mu.Unlock()
	expect(t, "consumer sequence", c.newest.Consumer, uint64(1<<40+1))
}

// fencedStore has only the link of a fenced primary.
type fencedStore struct{ metadata.Store }

func (fencedStore) List(_ context.Context, prefix string) (metadata.Snapshot, error) {
	return metadata.Snapshot{Entries: []metadata.Entry{{Key: prefix + "links", Value: fmt.Appendf(nil, `{"m":{"role":%q}}`, switchover.Fenced)}}}, nil
}

func (fencedStore) Get(context.Context, string) (metadata.Entry, error) {
	return metadata.Entry{}, metadata.ErrNotFound
}

func TestFenceRefusesResetAndUnpin(t *testing.T) {
	f := withStream(t, "", "a")
	f.must(f.putConsumer(f.local, "c", `"priority_policy":"pinned_client","priority_groups":["g"]`))
	_, err := f.s.broker.Links().Load(t.Context(), fencedStore{})
	expect(t, "error of the links", err, nil)
	for name, fault := range map[string]*Fault{
		"reset": faultIn(f.s.ResetConsumer(t.Context(), f.local, "S", "c", 1)), "unpin": f.s.UnpinConsumer(t.Context(), f.local, "S", "c", "g"),
	} {
		if fault == nil || !strings.HasPrefix(fault.Description, string(errcode.TopicMirrored)) {
			t.Errorf("%s: %v", name, fault)
		}
	}
}

func TestConsumerWithoutPositionsStartsWhereItsPolicySays(t *testing.T) {
	f := withStream(t, "", "abab")
	f.must(f.putConsumer(f.local, "model", `"deliver_policy":"by_start_sequence","opt_start_seq":3`))
	model, fault := f.s.consumer(t.Context(), consumerID{"S", "model"})
	f.must(fault)
	refused := coordinator.StreamConsumer{Topic: "S", Name: "c", Settings: model.Settings, Config: model.Config}
	f.must(faultOf(f.s.groups.CreateConsumer(t.Context(), refused, nil)))
	f.s.loadConsumers()
	expect(t, "messages", f.consume("c", ""), "34")
}
