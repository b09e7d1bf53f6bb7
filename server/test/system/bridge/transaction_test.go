package bridge

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestExportSendsOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "export: [{topic: out, subject: OUT, jetstream: true}]")
	out := h.stream("OUT")
	h.trunkline = harness.Start(t, "-c", h.file, "--kafka", "127.0.0.1:0")
	c := h.dial()
	produce(t, c, "out", 0, 1)
	w := kafkaconn.NewTransactor(t, h.trunkline.Kafka, "w").Write("out", "aborted")
	fetch(t, out, 1)
	w.Abort().Write("out", "committed").Commit().Write("out", "aborted").Abort()
	if got := string(fetch(t, out, 2)[1].Data()); got != "committed" {
		t.Errorf("exported %q", got)
	}
	harness.Eventually(t, "there is no lag", func() bool {
		flow := h.flow(c)
		return flow.Messages == 2 && flow.Lag == 0
	})
}

func TestImportStoresEachMessageOnceBesideAnOpenTransaction(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "import: [{stream: IN, to: in}]")
	h.stream("IN")
	h.trunkline = harness.Start(t, "-c", h.file, "--kafka", "127.0.0.1:0")
	h.publish("IN", 0, 1)
	h.read(h.dial(), "in", 1)
	kafkaconn.NewTransactor(t, h.trunkline.Kafka, "w").Write("in", "aborted")
	for n := 1; n < 3; n++ {
		h.publish("IN", n, n+1)
		c := h.dial()
		harness.Eventually(t, "the message is stored", func() bool {
			info, err := c.TopicInfo(t.Context(), "in")
			return err == nil && info.Partitions[0].Log != nil && int(info.Partitions[0].End) == n+2
		})
		h.trunkline.Kill()
		h.trunkline.Restart()
	}
	scenario.AwaitAnswer(t, h.trunkline, "TXN ABORT w", "aborted")
	h.publish("IN", 3, 4)
	for i, r := range h.read(h.dial(), "in", 4) {
		if string(r.Value) != fmt.Sprint(i) {
			t.Errorf("record %d is %q", i, r.Value)
		}
	}
}
