package simtest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestOpenTransactionLeavesMemoryForOtherTopics(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Env: []string{"TRUNKLINE_STORAGE_MEMORY=2MiB"}})
		b := c.Brokers[0]
		for _, name := range []string{"t", "other"} {
			scenario.Ask(t, b, "TOPIC CREATE "+name+" storage=memory retention.bytes=128KiB", "+OK")
		}
		open := newStepwise(t, c, "one").send("undecided")
		l := b.Line()
		value := strings.Repeat("x", 32<<10)
		for sent := 0; !strings.Contains(l.Ask("SEND t "+value), "STORAGE_FULL"); sent += len(value) {
			if sent > 2<<20 {
				t.Fatal("the topic exceeds storage.memory")
			}
		}
		for range 20 {
			scenario.Request(t, l, "SEND other "+value, "+OK…")
		}
		open.end(true)
		<-time.After(3 * time.Second)
		scenario.Request(t, l, "SEND t "+value, "+OK…")
	})
}

func TestStagedTransactionIsRefusedBeforeAConnectionIsClosed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(1, "limits: {pending: 1MiB, pending_total: 2MiB}")).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		large := "SEND t " + strings.Repeat("x", 100<<10)
		first, second, third := b.Line(), b.Line(), b.Line()
		stage(t, first, "BEGIN", slices.Repeat([]string{large}, 6)...)
		stage(t, second, "BEGIN", slices.Repeat([]string{large}, 6)...)
		got := third.Ask("BEGIN")
		for strings.HasPrefix(got, "+OK") {
			got = third.Ask(large)
		}
		if !strings.HasPrefix(got, "-ERR LIMIT_EXCEEDED") {
			t.Errorf("got %q", got)
		}
		scenario.Request(t, third, "COMMIT", "-ERR TRANSACTION_ABORTED…")
		scenario.Request(t, first, "COMMIT", "+OK…")
		scenario.Request(t, second, "COMMIT", "+OK…")
	})
}
