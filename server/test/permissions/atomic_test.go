package permissions

import (
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func init() { scenarios["each message of an atomic batch needs its permissions"] = atomicBatches }

func atomicBatches(w *world) {
	w.do(stream("atomic", `,"allow_atomic":true,"allow_rollup_hdrs":true`))
	writer, _ := w.nats(w.with("produce topic:atomic.a"))
	owner, _ := w.nats(w.with("produce topic:atomic.*", "delete topic:atomic"))
	subjects := scenario.AtomicBatch("x", "atomic.a", "atomic.b", "atomic.a")
	rollup := scenario.AtomicBatch("y", "atomic.a Rollup:all", "atomic.a")
	const incomplete = "error 10176"
	for i, step := range []struct {
		from    *nats.Conn
		message *nats.Msg
		want    string
	}{
		{writer, subjects[0], "staged"}, {writer, subjects[1], "error"}, {writer, subjects[2], incomplete},
		{writer, rollup[0], "error"}, {writer, rollup[1], incomplete},
		// Another user can neither commit nor end a batch.
		{owner, rollup[0], "staged"}, {writer, rollup[1], incomplete}, {owner, rollup[1], "y: 2 to 2"},
	} {
		if got := scenario.SendBatch(step.from, step.message); !strings.HasPrefix(got, step.want) {
			w.Errorf("step %d: %s, want %s", i, got, step.want)
		}
	}
}
