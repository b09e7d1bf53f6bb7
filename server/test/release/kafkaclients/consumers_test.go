package kafkaclients

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// printed is the output of a consumer, with one value in a line.
type printed struct {
	mu   sync.Mutex
	text strings.Builder
}

func (p *printed) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *printed) lines(prefix string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(strings.Split(p.text.String(), "\n"), func(line string) bool { return !strings.HasPrefix(line, prefix) })
}

const sharedPartitions = 12

// sharedGroup is the group billing, which reads the topic orders.
type sharedGroup struct {
	*testing.T
	broker   *testcluster.Broker // one that runs
	producer *kgo.Client
	outputs  map[string]*printed // by consumer
}

func (g *sharedGroup) start(name string, cmd *exec.Cmd) {
	g.outputs[name] = &printed{}
	cmd.Stdout = g.outputs[name]
	startProgram(g.T, cmd)
}

func (g *sharedGroup) await(what string, ok func() bool) {
	g.Helper()
	ctx, cancel := context.WithTimeout(g.Context(), kafkad.Patience)
	defer cancel()
	for !ok() {
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			g.Fatalf("waited until %s: %s", what, scenario.Query(g.broker, "GROUP INFO billing"))
		}
	}
}

func (g *sharedGroup) awaitSettled() (info answer.GroupInfo) {
	g.Helper()
	g.await("all consumers have their partitions", func() bool {
		return g.broker.Query("GROUP INFO billing", &info) == nil && info.Settled && info.Members == len(g.outputs)
	})
	return info
}

// pass writes a round of records, calls meanwhile, and waits until each was read. It returns the number of duplicates.
func (g *sharedGroup) pass(round string, meanwhile func()) (duplicates int) {
	g.Helper()
	const records = 50 * sharedPartitions
	for i := range records {
		g.producer.Produce(g.Context(), &kgo.Record{Topic: "orders", Partition: int32(i % sharedPartitions), Value: fmt.Append(nil, round, i)}, nil)
		if i == records/2 {
			scenario.Must(g.T, g.producer.Flush(g.Context()))
			meanwhile()
		}
	}
	g.await("all is read of "+round, func() bool {
		var all []string
		for _, output := range g.outputs {
			all = append(all, output.lines(round)...)
		}
		duplicates = len(all) - records
		slices.Sort(all)
		return len(slices.Compact(all)) == records
	})
	for name, output := range g.outputs {
		if len(output.lines(round)) == 0 {
			g.Errorf("%s has read nothing of %s", name, round)
		}
	}
	return duplicates
}

func (g *sharedGroup) startFranz(seeds []string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.ServerSideBalancer())
	scenario.Must(g.T, err)
	output := &printed{}
	g.outputs["franz-go"] = output
	var reader sync.WaitGroup
	reader.Go(func() {
		defer client.Close()
		for g.Context().Err() == nil {
			client.PollFetches(g.Context()).EachRecord(func(r *kgo.Record) { fmt.Fprintf(output, "%s\n", r.Value) })
		}
	})
	g.Cleanup(reader.Wait)
}

func TestConsumersShareAGroupAcrossTheKillOfItsCoordinator(t *testing.T) {
	java := kafkad.Find(t)
	options := scenario.Options(3)
	options.Kafka = true
	c := testcluster.Start(t, options)
	c.CreateTopic("orders", fmt.Sprint("partitions=", sharedPartitions))
	var seeds []string
	for _, b := range c.Brokers {
		seeds = append(seeds, b.Kafka)
	}
	producer, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))
	scenario.Must(t, err)
	defer producer.Close()
	g := &sharedGroup{T: t, broker: c.Brokers[0], producer: producer, outputs: map[string]*printed{}}
	g.pass("joining", func() {
		g.start("Java", java.Command(t.Context(), tools+"consumer.ConsoleConsumer", "--bootstrap-server", strings.Join(seeds, ","),
			"--topic", "orders", "--group", "billing", "--from-beginning", "--command-property", "group.protocol=consumer"))
		g.start("librdkafka", python(t, "testdata/reader.py", strings.Join(seeds, ",")))
		g.startFranz(seeds)
		g.awaitSettled()
	})
	var dead *testcluster.Broker
	killCoordinator := func() {
		c.WaitReplicated()
		dead = scenario.Coordinator(t, c.Brokers, "billing")
		g.broker = c.Others(dead)[0]
		dead.Kill()
		g.awaitSettled()
	}
	awaitCommits := func() {
		g.await("all is committed", func() bool {
			info := g.awaitSettled()
			return info.Lag == 0 && info.Partitions == sharedPartitions && info.UnknownPartitions == 0
		})
	}
	before := g.awaitSettled().Generation
	duplicates := g.pass("failover", killCoordinator)
	awaitCommits()
	if after := g.awaitSettled().Generation; duplicates > 0 || after != before {
		t.Errorf("the failover has caused %d duplicates and %d generations", duplicates, after-before)
	}
	dead.Start()

	g.start("the Go client", exec.CommandContext(t.Context(), harness.Binary("trunkline"), "sub", "orders", "--group", "billing", "--server", c.URL()))
	g.awaitSettled()
	g.pass("mixed", killCoordinator)
	awaitCommits()
	out, errs := java.Run(t, "", tools+"consumer.group.ConsumerGroupCommand", "--bootstrap-server",
		g.broker.Kafka, "--describe", "--group", "billing", "--members", "--verbose")
	if strings.Count(out, " orders:") != 2*len(g.outputs) { // the assignment and the target of each
		t.Errorf("Kafka's tool shows:\n%s%s", out, errs)
	}
}
