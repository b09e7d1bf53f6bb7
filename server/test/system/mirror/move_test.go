package mirror

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// program is an application with a work queue. It stores the number of each finished job under one of some keys.
type program struct {
	client
	worker          jetstream.Consumer
	results         jetstream.KeyValue
	added, finished uint64
}

const resultKeys = 7

// start makes the same calls at the source and the target.
func (p *program) start(c client) {
	c.t.Helper()
	p.client = c
	_, err := c.CreateStream(c.t.Context(), jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"JOBS.>"}, Retention: jetstream.WorkQueuePolicy})
	scenario.Must(c.t, err)
	p.results, err = c.CreateKeyValue(c.t.Context(), jetstream.KeyValueConfig{Bucket: "results", History: 3})
	scenario.Must(c.t, err)
	p.worker = c.consumer("JOBS", jetstream.ConsumerConfig{Durable: "worker", AckWait: time.Hour})
}

// run checks that jobs arrive once and in order, and that sequences and revisions have no gaps.
func (p *program) run(add, finish int) {
	p.t.Helper()
	for range add {
		p.added++
		expect(p.t, "the sequence", p.put("JOBS", fmt.Sprint(p.added)).Sequence, p.added)
	}
	for range finish {
		p.finished++
		p.receive(p.worker, fmt.Sprint(p.finished))
		previous := max(p.finished, resultKeys) - resultKeys
		revision, err := p.results.Update(p.t.Context(), fmt.Sprint(p.finished%resultKeys), fmt.Append(nil, p.finished), previous)
		scenario.Must(p.t, err)
		expect(p.t, "the revision", revision, p.finished)
	}
}

func TestProgramMovesToThreeBrokersDespiteKills(t *testing.T) {
	t.Parallel()
	server, from := startSource(t)
	var p program
	p.start(from)
	p.run(100, 50)
	options := scenario.Options(3)
	options.Quorum = true
	cluster := testcluster.Start(t, options)
	cluster.SetConfig(cluster.Options.Config + "\n" + mirrorConfig(server.URL))
	for _, b := range cluster.Brokers {
		scenario.Must(t, syscall.Kill(b.Server.PID(), syscall.SIGHUP))
	}
	to := targetOf(t, cluster.Brokers[0])
	runner := cluster.Broker(int(to.awaitSynced().Broker))
	p.run(100, 80)
	runner.Server.KillPlugin("bridge", "mirror.old", syscall.SIGKILL)
	p.run(100, 80)

	runner = cluster.Broker(int(to.awaitSynced().Broker))
	cluster.WaitReplicated()
	p.run(100, 80)
	runner.Kill()
	to = targetOf(t, cluster.Others(runner)[0])
	p.run(100, 80)
	to.awaitSynced()

	p.run(50, 0)
	server.Kill()
	server.Restart()
	from = newClient(t, server.Connect())
	p.start(from)
	p.run(50, 80)

	to.promote()
	to.awaitSame(from, "JOBS", "KV_results")
	p.start(to.client)
	p.run(20, 170)
	to.awaitCount("JOBS", 0)
	to.awaitCount("KV_results", 3*resultKeys)
	from.awaitCount("JOBS", 150)
}
