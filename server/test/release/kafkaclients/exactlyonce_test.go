package kafkaclients

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// copierEnv makes this binary run copyWithFranz for the brokers in its value.
const copierEnv = "TRUNKLINE_TEST_COPIER"

func copyWithFranz(seeds string) error {
	ctx := context.Background()
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(strings.Split(seeds, ",")...), kgo.TransactionalID("copier"),
		kgo.ConsumerGroup("copier"), kgo.ConsumeTopics("in"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.TransactionTimeout(15*time.Second))
	for err == nil {
		records := session.PollRecords(ctx, 100).Records()
		if err := session.Begin(); err != nil {
			return err
		}
		outcome := kgo.AbortingFirstErrPromise(session.Client())
		for _, r := range records {
			session.Produce(ctx, &kgo.Record{Topic: "out", Key: r.Key, Value: r.Value}, outcome.Promise())
		}
		_, err = session.End(ctx, outcome.Err() == nil)
	}
	return err
}

// In the topic "in", the values of each key count up from 1. Each program copies or counts the records, so the values
// in the topic "out" must also count up from 1.
func TestProgramsProcessExactlyOnceAcrossKills(t *testing.T) {
	for name, command := range map[string]func(t *testing.T, seeds string) *exec.Cmd{
		"Streams": func(t *testing.T, seeds string) *exec.Cmd {
			return kafkad.Find(t).Command(t.Context(), "testdata/Counter.java", seeds, t.TempDir())
		},
		"Java with the consumer protocol": func(t *testing.T, seeds string) *exec.Cmd {
			return kafkad.Find(t).Command(t.Context(), "testdata/Copier.java", seeds)
		},
		"franz-go": func(t *testing.T, seeds string) *exec.Cmd {
			cmd := exec.CommandContext(t.Context(), os.Args[0])
			cmd.Env = append(os.Environ(), copierEnv+"="+seeds)
			return cmd
		},
		"confluent-kafka": func(t *testing.T, seeds string) *exec.Cmd {
			return python(t, "testdata/copier.py", seeds)
		},
	} {
		t.Run(name, func(t *testing.T) {
			options := scenario.Options(3)
			options.Kafka = true
			c := testcluster.Start(t, options)
			c.CreateTopic("in", fmt.Sprint("partitions=", pipelinePartitions))
			c.CreateTopic("out", fmt.Sprint("partitions=", pipelinePartitions))
			p := newPipeline(t, seedsOf(c), 0)
			kill := startProgram(t, command(t, p.seeds))
			for _, b := range c.Brokers { // each coordinator and each leader is among them
				p.awaitOutput(int(p.received.Load()) + 500)
				b.Kill()
				p.awaitOutput(p.sent() + 100)
				b.Start()
				kill()
				kill = startProgram(t, command(t, p.seeds))
				c.WaitReplicated()
			}
			p.awaitOutput(p.sent() + 100)
			p.stopInput()
			p.awaitOutput(p.sent())
			scenario.AwaitAnswer(t, c.Brokers[0], "GROUP LAG copier", `"name":"copier","lag":0,`)
			scenario.AwaitAnswer(t, c.Brokers[0], "TXN LIST", `"transactions":[]`)
			stored := 0
			for id := range pipelinePartitions {
				stored += len(c.Brokers[0].ReadAll("out", id))
			}
			if stored != p.sent() {
				t.Errorf("GET returns %d records for %d", stored, p.sent())
			}
			t.Logf("%d records were processed once", stored)
		})
	}
}

func python(t *testing.T, args ...string) *exec.Cmd {
	const program = "../../../../bin/tools/python/bin/python3"
	if _, err := os.Stat(program); err != nil {
		harness.Missing(t, "make python-tools installs confluent-kafka: %v", err)
	}
	return exec.CommandContext(t.Context(), program, args...)
}

// startProgram returns a function that kills the program, which must not end by itself.
func startProgram(t *testing.T, cmd *exec.Cmd) (kill func()) {
	var output bytes.Buffer
	if cmd.Stdout == nil {
		cmd.Stdout = &output
	}
	cmd.Stderr = &output
	scenario.Must(t, cmd.Start())
	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		err := cmd.Wait()
		if cmd.ProcessState.Exited() || t.Failed() {
			t.Errorf("the program has ended with %v:\n%s", err, output.Bytes()[max(output.Len()-6000, 0):])
		}
	})
	t.Cleanup(kill)
	return kill
}

const pipelinePartitions, pipelineKeys = 3, 10

// pipelineLagMax pauses the input, because on a loaded machine a program could fall further and further behind.
const pipelineLagMax = 10_000

// pipeline writes the topic in, and checks the topic out with read_committed.
type pipeline struct {
	t         *testing.T
	seeds     string
	client    *kgo.Client
	stopInput func()
	rounds    atomic.Int64 // of one record for each key
	received  atomic.Int64
	inputLoss atomic.Pointer[error] // why the client first gave up a record
	counts    map[string]int        // by key
}

func seedsOf(c *testcluster.Cluster) (seeds []string) {
	for _, b := range c.Brokers {
		seeds = append(seeds, b.Kafka)
	}
	return seeds
}

// newPipeline continues the input after some earlier rounds, and checks the output from its start.
func newPipeline(t *testing.T, seeds []string, rounds int64) *pipeline {
	client, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.MetadataMinAge(100*time.Millisecond))
	scenario.Must(t, err)
	t.Cleanup(client.Close)
	p := &pipeline{t: t, seeds: strings.Join(seeds, ","), client: client, counts: make(map[string]int)}
	p.rounds.Store(rounds)
	ctx, cancel := context.WithCancel(t.Context())
	var input sync.WaitGroup
	noteLoss := func(_ *kgo.Record, err error) {
		if err != nil {
			p.inputLoss.CompareAndSwap(nil, &err)
		}
	}
	input.Go(func() {
		for backoff.Sleep(ctx, 20*time.Millisecond) == nil {
			if p.sent()-int(p.received.Load()) >= pipelineLagMax {
				continue
			}
			value := fmt.Append(nil, p.rounds.Add(1))
			for key := range pipelineKeys {
				client.Produce(t.Context(), &kgo.Record{Topic: "in", Key: fmt.Append(nil, key), Value: value}, noteLoss)
			}
		}
	})
	p.stopInput = func() { cancel(); input.Wait() }
	t.Cleanup(p.stopInput)
	return p
}

func (p *pipeline) sent() int { return int(p.rounds.Load()) * pipelineKeys }

// awaitOutput fails only if the output stops. On a loaded machine, a program needs minutes for the backlog of an outage.
func (p *pipeline) awaitOutput(records int) {
	p.t.Helper()
	for deadline := time.Now().Add(kafkad.Patience); int(p.received.Load()) < records; {
		ctx, cancel := context.WithDeadline(p.t.Context(), deadline)
		fetches := p.client.PollFetches(ctx)
		cancel()
		if err := p.inputLoss.Load(); err != nil {
			p.t.Fatalf("the input at %s has lost a record: %v", p.seeds, *err)
		}
		if err := fetches.Err(); err != nil {
			p.t.Logf("read the output at %s: %v", p.seeds, err)
		}
		fetched := fetches.Records()
		for _, r := range fetched {
			p.received.Add(1)
			p.counts[string(r.Key)]++
			if want := fmt.Sprint(p.counts[string(r.Key)]); string(r.Value) != want {
				p.t.Fatalf("out/%d@%d has %s for key %s, want %s", r.Partition, r.Offset, r.Value, r.Key, want)
			}
		}
		if len(fetched) > 0 {
			deadline = time.Now().Add(kafkad.Patience)
		} else if time.Now().After(deadline) {
			p.t.Fatalf("the output at %s has stopped after %d of %d records", p.seeds, p.received.Load(), records)
		}
	}
}
