package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// beginImport gives the import f into the topic t a new producer.
func beginImport(t *testing.T, b *testcluster.Broker) int64 {
	t.Helper()
	var state bridging.State
	scenario.Must(t, b.Query("BRIDGE STATE t f", &state))
	scenario.Must(t, b.Query(fmt.Sprintf(`BRIDGE STORE t {"name":"f","topic_id":%q,"replaces":%d,"import":{}}`, state.TopicID, state.Producer()), &state))
	return state.Producer()
}

func importRequest(producer int64, from, to uint64) string {
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Key: []byte("k"), Value: []byte("imported")})
	b := builder.Finish(0, -1)
	sequence.SetPosition(b, producer, sequence.Position{Count: from}, sequence.Position{Count: to, Milli: 1800000000123})
	return fmt.Sprintf("PRODUCE t/0 %d\r\n%s\r\n", len(b), b)
}

func TestLeaderAcceptsOnlyTheBatchThatContinuesAnImport(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("t", "replicas=3")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		other := c.Others(leader)[0]
		id := beginImport(t, other)
		scenario.Pipeline(t, other, "0 PRODUCER_FENCED PRODUCER_FENCED 1",
			importRequest(id, 0, 3), importRequest(id, 0, 4), importRequest(id, 5, 6), importRequest(id, 3, 1<<28))
		leader.Kill()
		scenario.AwaitAnswer(t, other, "BRIDGE STATE t f", fmt.Sprintf(`"positions":[{"n":%d,"ms":1800000000123}]`, 1<<28))
		next := beginImport(t, other)
		scenario.Pipeline(t, other, "PRODUCER_FENCED 2", importRequest(id, 1<<28, 1<<29), importRequest(next, 0, 1))
	})
}

func TestImportPositionOutlastsItsRecordsInAMovedReplica(t *testing.T) {
	for _, removal := range []string{"TOPIC TRIM t/0@2", "TOPIC COMPACT t"} {
		sim.Run(t, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{DiskBytes: 256 << 20, Env: []string{"TRUNKLINE_CLUSTER_BALANCE=off"}})
			c.CreateTopic("t", "replicas=1 cleanup=compact")
			from := c.Broker(c.WaitInSync("t")[0].Leader)
			id := beginImport(t, from)
			scenario.Pipeline(t, from, "0 1", importRequest(id, 0, 7), "SEND t#k newer\r\n")
			scenario.Ask(t, from, removal, "+OK")
			<-time.After(5 * time.Second) // for the cleaner, on the fake clock
			to := c.Others(from)[0]
			scenario.Must(t, to.Query(fmt.Sprint("CLUSTER MOVE t/0 to=", to.ID), new(any)))
			to.WaitFor("t", "it has moved", func(p testcluster.Partition) bool { return slices.Equal(p.Replicas, []int{to.ID}) })
			sim.LoseAllUnsynced(c)
			testcluster.PowerLoss(to)
			to.Start()
			scenario.AwaitAnswer(t, from, "BRIDGE STATE t f", `"positions":[{"n":7,"ms":1800000000123}]`)
		})
	}
}

func TestImportPositionOutlastsATrimOnAFullDisk(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		scenario.Ask(t, b, "TOPIC CREATE t", "+OK")
		scenario.Pipeline(t, b, "0", importRequest(beginImport(t, b), 0, 7))
		free := b.FillDisk(0)
		scenario.Ask(t, b, "TOPIC TRIM t/0@1", "+OK")
		b.Kill()
		free()
		b.Start()
		scenario.AwaitAnswer(t, b, "BRIDGE STATE t f", `"positions":[{"n":7,"ms":1800000000123}]`)
	})
}

func TestImportResumesWithoutTheMetadataStore(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		id := beginImport(t, c.Follower)
		c.Stores[0].Kill()
		<-time.After(2 * c.Options.Session)
		scenario.Ask(t, c.Follower, strings.TrimSuffix(importRequest(id, 0, 7), "\r\n"), "+OK")
		scenario.AwaitAnswer(t, c.Follower, "BRIDGE RESTORED f", `"topics":[]`)
		scenario.AwaitAnswer(t, c.Follower, "BRIDGE STATE t f", `"positions":[{"n":7,"ms":1800000000123}]`)
	})
}
