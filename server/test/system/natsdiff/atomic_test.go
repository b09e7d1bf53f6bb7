package natsdiff

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// batchScripts are batches for scenario.AtomicBatch, with commas between the messages. None has two faults.
var batchScripts = []string{
	"a Expected-Last-Sequence:1, b", "a=1 Expected-Last-Sequence:0, b=2", "a, b Expected-Last-Sequence:2", "a, b Expected-Last-Sequence:3",
	"a Expected-Last-Subject-Sequence:1, b Expected-Last-Subject-Sequence:1", "a, a Expected-Last-Subject-Sequence:3",
	"c, a Expected-Last-Subject-Sequence:0 Expected-Last-Subject-Sequence-Subject:c",
	"a Expected-Last-Subject-Sequence:1, c Expected-Last-Subject-Sequence:0",
	"a Msg-Id:1, b Msg-Id:1", "a Msg-Id:1, b Msg-Id:2", "a Msg-Id:3, b Msg-Id:1", "a Msg-Id:2 Expected-Last-Sequence:0", "c Msg-Id:3",
	"a Expected-Last-Msg-Id:3, b", "a, b Expected-Stream:other, c", "a, b TTL:soon, c", "a Incr:1, b", "a, b Rollup:some",
	"a, a Rollup:sub", "a, b Rollup:all", "a Batch-Commit:eob", "a, b Batch-Commit:yes", "a, b Batch-Commit:",
	"a Batch-Sequence:2", "a Batch-Sequence:0", "a Batch-Sequence:1001", "a, b Batch-Sequence:1, c", "a, b Batch-Sequence:x, c",
	"a Batch-Id:" + strings.Repeat("x", 65), "a, b Required-Api-Level:99, c", "a, b=" + strings.Repeat("x", 600) + ", c",
	"a=3, b=4, c=5, a=6", "a=7, b=8, c=unused Batch-Commit:eob", "a Required-Api-Level:2", "a Batch-Id:", "a Batch-Id:\"é",
	"a TTL:1h, b", "a Rollup:sub, b Rollup:sub, a", "c Rollup:all, a",
}

func TestAtomicBatchesBehaveAlike(t *testing.T) {
	t.Parallel()
	theirs, ours := startNATSWith(t, &natsd.Options{JetStream: true, StoreDir: t.TempDir()}), harness.Start(t, "--nats").Client
	for name, more := range map[string]object{
		"plain": {}, "off": {"allow_atomic": false}, "old": {"max_msgs": 3}, "new": {"max_msgs": 10, "discard": "new"},
		"bucket":   {"max_msgs_per_subject": 1, "discard": "new", "allow_rollup_hdrs": true, "allow_msg_ttl": true},
		"subjects": {"max_msgs_per_subject": 4, "discard": "new", "discard_new_per_subject": true},
		"queue":    {"retention": "workqueue"},
	} {
		t.Run(name, func(t *testing.T) {
			r := &run{t: t, stream: name, sides: [2]*side{newSide(t, theirs, name), newSide(t, ours, name)}}
			config := object{"name": name, "subjects": []string{"a", "b", "c"}, "allow_atomic": true, "max_msg_size": 500}
			maps.Copy(config, more)
			r.api("STREAM.CREATE."+name, config, "config.allow_atomic")
			defer r.api("STREAM.DELETE."+name, nil, "success")
			for i, script := range batchScripts {
				if name == "off" && i > 1 {
					return
				}
				for _, m := range scenario.AtomicBatch(fmt.Sprint(i), strings.Split(script, ",")...) {
					r.sendBatch(script, m)
				}
				r.compareLastMessages()
			}
			if name == "plain" {
				r.compareBatchLimits()
				config["sealed"] = true
				r.api("STREAM.UPDATE."+name, config, "config.allow_atomic")
				r.sendBatch("sealed", scenario.AtomicBatch("sealed", "a", "b")[0])
			}
		})
	}
}

func (r *run) sendBatch(what string, messages ...*nats.Msg) {
	r.t.Helper()
	r.both(what, func(s *side) string { return scenario.SendBatch(s.nc, messages...) })
}

func (r *run) compareLastMessages() {
	r.t.Helper()
	for _, s := range r.sides {
		var err error
		s.js, err = jetstream.New(s.nc)
		s.check(err)
	}
	r.call("state", func(ctx context.Context, b *buckets) (any, error) {
		stream, err := b.js.Stream(ctx, r.stream)
		if err != nil {
			return nil, err
		}
		all := []any{stream.CachedInfo().State.Msgs, stream.CachedInfo().State.LastSeq}
		for _, subject := range []string{"a", "b", "c"} {
			if m, err := stream.GetLastMsgForSubject(ctx, subject); err == nil {
				all = append(all, m.Sequence, string(m.Data), m.Header)
			}
		}
		return all, nil
	})
}

func (r *run) compareBatchLimits() {
	for _, n := range []int{999, 1000, 1001} {
		for _, end := range []string{"b", "b Batch-Commit:eob"} {
			r.sendBatch(fmt.Sprint(n, " and ", end), scenario.AtomicBatch("long", append(slices.Repeat([]string{"a"}, n), end)...)...)
		}
	}
	r.compareLastMessages()
}
