package bridge

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestMessagesOfAtomicBatchesAreCopiedOneByOne(t *testing.T) {
	t.Parallel()
	h := start(t, "import: [{stream: IN, to: in}]\nexport: [{topic: out, subject: OUT, jetstream: true}]")
	_, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "IN", AllowAtomicPublish: true})
	scenario.Must(t, err)
	out, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUT", AllowAtomicPublish: true})
	scenario.Must(t, err)
	if got := scenario.SendBatch(h.js.Conn(), scenario.AtomicBatch("x", "IN=a", "IN=b")...); got != "x: 2 to 2" {
		t.Fatal(got)
	}
	c := h.dial()
	h.read(c, "in", 2)
	store(t, c, "out",
		&trunkline.Message{Headers: []trunkline.Header{{Name: "Nats-Batch-Id", Value: []byte("x")}, {Name: "Nats-Batch-Sequence", Value: []byte("1")}}})
	if got := fetch(t, out, 1)[0].Headers(); got.Get("Nats-Batch-Id") != "" {
		t.Errorf("exported with %v", got)
	}
}
