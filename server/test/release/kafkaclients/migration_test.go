package kafkaclients

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// awaitNoTransaction makes it safe to kill Kafka. If a single Kafka 4.3.1 broker aborts a transaction while it starts, it
// can store CompleteAbort without writing the markers. Its read_committed consumers then wait indefinitely.
func (s *side) awaitNoTransaction() {
	request := kmsg.NewPtrListTransactionsRequest()
	request.StateFilters = []string{"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"}
	testcluster.Await(s.t, "all transactions have ended", func() error {
		open := send(s, request, func(r *kmsg.ListTransactionsResponse) int16 { return r.ErrorCode }).TransactionStates
		if len(open) > 0 {
			return fmt.Errorf("%+v", open)
		}
		return nil
	})
}

// starts returns the first offset of each partition of the pipeline's topic.
func (s *side) starts(topic string) (offsets []int64) {
	for id := range int32(pipelinePartitions) {
		offsets = append(offsets, s.offsetAt(topic, id, logStart))
	}
	return offsets
}

// awaitStarts waits until the log starts are back at their earlier offsets. Kafka stores them only once a minute, so a kill
// revives deleted records. A promotion then waits, because the copy lacks them.
func (s *side) awaitStarts(topic string, earlier []int64) {
	testcluster.Await(s.t, "Kafka Streams has deleted the records again", func() error {
		for id, start := range s.starts(topic) {
			if start < earlier[id] {
				return fmt.Errorf("partition %d starts at %d instead of %d", id, start, earlier[id])
			}
		}
		return nil
	})
}

// The steps are those of docs/guides/from-kafka.md.
func TestMirrorMovesStreamsWithExactCountsAcrossKills(t *testing.T) {
	source := startSource(t, "transaction.abort.timed.out.transaction.cleanup.interval.ms=500")
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the output of Kafka ends with:\n%s", source.Output())
		}
	})
	source.create("in", pipelinePartitions)
	source.create("out", pipelinePartitions)
	settings := fileWith(t, "repartition.purge.interval.ms=1000\n")
	startCounter := func(p *pipeline) (kill func()) {
		return startProgram(t, source.Java.Command(t.Context(), "testdata/Counter.java", p.seeds, t.TempDir(), settings))
	}
	before := newPipeline(t, []string{source.Address}, 0)
	kill := startCounter(before)
	options := scenario.Options(3)
	options.Kafka = true
	c := testcluster.Start(t, options)
	before.awaitOutput(500)

	config := options.Config + fmt.Sprintf(`mirrors: [{name: old, kafka: %q, topics: [in, out, "copier-*"]}]`, source.Address)
	operator := &shell{console: harness.NewConsole(t, c.URL())}
	operator.play(t, "$ trunkline-server mirror check -c "+fileWith(t, config)+"\n…-changelog…-repartition…copier…")
	c.SetConfig(config)
	for _, b := range c.Brokers {
		scenario.Must(t, testenv.Signal(b.Server.PID(), syscall.SIGHUP))
	}
	awaitProgress := func(asked *testcluster.Broker) (runner *testcluster.Broker) {
		t.Helper()
		before.awaitOutput(before.sent() + 100)
		end := source.end("out")
		m := awaitCopy(t, asked, "out", func(out answer.MirrorTopic) bool { return len(out.Ends) > 0 && int64(out.Ends[0]) >= end })
		return c.Broker(int(m.Broker))
	}
	awaitProgress(c.Brokers[0]).Server.KillPlugin("bridge", "mirror.old", syscall.SIGKILL)
	runner := awaitProgress(c.Brokers[0])
	runner.Kill()
	awaitProgress(c.Others(runner)[0])
	runner.Start()
	kill()
	source.awaitNoTransaction()
	const repartition = "copier-KSTREAM-AGGREGATE-STATE-STORE-0000000002-repartition"
	starts := source.starts(repartition)
	source.Kill()
	source.Start(t, source.client.Ping)
	kill = startCounter(before)
	awaitProgress(runner)
	source.awaitStarts(repartition, starts)

	before.stopInput()
	scenario.Must(t, before.client.Flush(patient(t)))
	kill() // this leaves unprocessed records and usually an open transaction
	out, code := operator.console.Run(t, "trunkline mirror promote old")
	t.Log(out)
	if code != "0" {
		t.Fatalf("the promotion has exited with %s", code)
	}
	source.Kill()

	after := newPipeline(t, seedsOf(c), before.rounds.Load())
	startCounter(after)
	after.awaitOutput(after.sent() + 500)
	after.stopInput()
	after.awaitOutput(after.sent())
	scenario.AwaitAnswer(t, runner, "GROUP LAG copier", `"name":"copier","lag":0,`)
	scenario.AwaitAnswer(t, runner, "TXN LIST", `"transactions":[]`)
	stored := 0
	for id := range pipelinePartitions {
		stored += len(runner.ReadAll("out", id))
	}
	if stored != after.sent() {
		t.Errorf("the topic out has %d counts for %d records", stored, after.sent())
	}
	t.Logf("%d records were counted once, of which %d were sent to Kafka", stored, before.sent())
}
