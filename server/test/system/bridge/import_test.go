package bridge

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestImportCopiesStreamInOrder(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {stream: ORDERS, to: orders}")
	h.stream("ORDERS", "orders.>")
	h.publish("orders.eu", 0, 5000)
	c := h.dial()
	for i, r := range h.read(c, "orders", 5000) {
		if string(r.Value) != fmt.Sprint(i) || string(r.Key) != "orders.eu" {
			t.Fatalf("record %d is %+v", i, r)
		}
	}
	harness.Eventually(t, "all are counted", func() bool { return h.flow(c).Messages == 5000 })
}

// These streams keep a message only until it is acknowledged. The bridge is killed while it copies them.
func TestImportEmptiesWorkQueueAndInterestStreams(t *testing.T) {
	t.Parallel()
	for _, retention := range []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy} {
		t.Run(retention.String(), func(t *testing.T) {
			t.Parallel()
			h := start(t, "import:\n  - {stream: JOBS, to: jobs}")
			s, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs"}, Retention: retention})
			if err != nil {
				t.Fatal(err)
			}
			c := h.dial()
			harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
			const all = 6000
			h.publish("jobs", 0, all/2)
			h.trunkline.KillPlugin("bridge", "house", syscall.SIGKILL)
			h.publish("jobs", all/2, all)
			for i, r := range h.read(c, "jobs", all) {
				if string(r.Value) != fmt.Sprint(i) {
					t.Fatalf("record %d is %q", i, r.Value)
				}
			}
			harness.Eventually(t, "the stream is empty", func() bool {
				info, err := s.Info(t.Context())
				return err == nil && info.State.Msgs == 0
			})
		})
	}
}
