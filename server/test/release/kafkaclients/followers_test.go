package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const rackPartitions = 2

// A value has its partition, one of these words and a number.
const plain, committed, aborted = "plain", "committed", "aborted"

// rackReader is a consumer of the topic orders.
type rackReader struct {
	printed
	name        string
	getsAborted bool
}

// rackTest has consumers that are all in the rack of one broker.
type rackTest struct {
	*testing.T
	cluster            *testcluster.Cluster
	near               *testcluster.Broker
	readers            []*rackReader
	producer, transact *kgo.Client

	mu      sync.Mutex
	written int
	acked   [rackPartitions]map[int64]string // values by offset
}

func TestConsumersReadFromTheFollowerInTheirRack(t *testing.T) {
	java, kcat := kafkad.Find(t), testenv.Program(t, "kcat")
	options := scenario.Options(4)
	options.Kafka = true
	options.Racks = true
	c := testcluster.Start(t, options)
	c.CreateTopic("orders", fmt.Sprint("replicas=3 partitions=", rackPartitions))
	r := &rackTest{T: t, cluster: c, near: c.Broker(2), acked: [rackPartitions]map[int64]string{{}, {}}}
	r.producer = r.connect()
	r.transact = r.connect(kgo.TransactionalID("writer"))
	seeds := strings.Join(seedsOf(c), ",")
	withKcat := func(ctx context.Context, flags ...string) *exec.Cmd {
		return exec.CommandContext(ctx, kcat, append(flags, "-C", "-q", "-b", seeds, "-t", "orders", "-X", "client.rack="+r.near.Rack())...)
	}
	r.place(1, 3, 2)
	r.start("Java", false, java.Command(t.Context(), "testdata/RackReader.java", seeds, r.near.Rack()))
	r.start("librdkafka", false, python(t, "testdata/rackreader.py", seeds, r.near.Rack(), "read_committed"))
	r.start("librdkafka with read_uncommitted", true, python(t, "testdata/rackreader.py", seeds, r.near.Rack(), "read_uncommitted"))
	// franz-go waits for a stopped follower until this interval has passed, which by default is 30 minutes.
	recheck := kgo.RecheckPreferredReplicaInterval(5 * time.Second)
	r.startFranz("franz-go", false, recheck, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	r.startFranz("franz-go with read_uncommitted", true, recheck)
	r.awaitLocalReads()

	for _, victim := range []*testcluster.Broker{r.near, c.Broker(1)} { // the follower, and then the leader
		r.writeDuring(fmt.Sprint("the kill of broker ", victim.ID), victim.Kill)
		r.writeDuring("its return", func() {
			victim.Start()
			c.WaitReplicated()
			r.place(1, 3, 2)
		})
		r.awaitLocalReads()
	}
	// These clients would wait for a stopped follower. Debian's kcat has librdkafka 2.0, which does so for five minutes.
	r.startFranz("franz-go with its defaults", true)
	r.start("kcat", false, withKcat(t.Context(), "-u", "-E"))
	r.awaitLocalReads()
	r.writeDuring("a move out of the rack", func() { r.place(1, 3, 4) }) // the leader stays, so the follower must redirect kcat
	r.writeDuring("a move into the rack", func() { r.place(4, 3, 2) })
	r.awaitLocalReads()

	// The log ends with an aborted transaction, which a consumer must pass to find the end.
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	late := &rackReader{name: "kcat -e"}
	cmd := withKcat(ctx, "-e")
	cmd.Stdout = late
	if err := cmd.Run(); err != nil {
		t.Errorf("kcat has not reached the end: %v", err)
	}
	scenario.Must(t, r.check(late))
}

func (r *rackTest) connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(seedsOf(r.cluster)...), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	scenario.Must(r.T, err)
	r.Cleanup(client.Close)
	return client
}

func (r *rackTest) start(name string, getsAborted bool, cmd *exec.Cmd) {
	reader := &rackReader{name: name, getsAborted: getsAborted}
	r.readers = append(r.readers, reader)
	cmd.Stdout = reader
	startProgram(r.T, cmd)
}

func (r *rackTest) startFranz(name string, getsAborted bool, options ...kgo.Opt) {
	reader := &rackReader{name: name, getsAborted: getsAborted}
	r.readers = append(r.readers, reader)
	client := r.connect(append(options, kgo.ConsumeTopics("orders"), kgo.Rack(r.near.Rack()), kgo.FetchMaxWait(500*time.Millisecond))...)
	var polling sync.WaitGroup
	polling.Go(func() {
		for r.Context().Err() == nil {
			client.PollFetches(r.Context()).EachRecord(func(record *kgo.Record) { fmt.Fprintf(reader, "%s\n", record.Value) })
		}
	})
	r.Cleanup(polling.Wait)
}

// place gives all partitions these replicas, of which the first leads.
func (r *rackTest) place(leader, second, third int) {
	asked := r.cluster.Broker(3) // it is never killed
	for partition := range rackPartitions {
		move := fmt.Sprintf("CLUSTER MOVE orders/%d to=%d,%d,%d", partition, leader, second, third)
		testcluster.Await(r.T, move, func() error { return asked.Query(move, new(any)) })
	}
	for _, b := range r.cluster.Brokers {
		b.WaitFor("orders", "the move has ended", func(p testcluster.Partition) bool {
			return p.Leader == leader && len(p.ISR) == 3 && slices.Equal(p.Replicas, []int{leader, second, third})
		})
	}
}

// write sends some records to each partition, and returns the size of their values.
func (r *rackTest) write(client *kgo.Client, kind string, count int) (bytes int) {
	var records []*kgo.Record
	r.mu.Lock()
	for i := range count * rackPartitions {
		r.written++
		value := fmt.Appendf(nil, "%d %s %0200d", i%rackPartitions, kind, r.written)
		records = append(records, &kgo.Record{Topic: "orders", Partition: int32(i % rackPartitions), Value: value})
		bytes += len(value)
	}
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(r.Context(), harness.Patience)
	defer cancel()
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		r.Errorf("write %s records: %v", kind, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, record := range records {
		r.acked[record.Partition][record.Offset] = string(record.Value)
	}
	return bytes
}

// writeTransactions commits one transaction and aborts another. It returns the size of the committed values.
func (r *rackTest) writeTransactions() (bytes int) {
	scenario.Must(r.T, r.transact.BeginTransaction())
	bytes = r.write(r.transact, committed, 100)
	scenario.Must(r.T, r.transact.EndTransaction(r.Context(), kgo.TryCommit))
	scenario.Must(r.T, r.transact.BeginTransaction())
	r.write(r.transact, aborted, 5)
	scenario.Must(r.T, r.transact.EndTransaction(r.Context(), kgo.TryAbort))
	return bytes
}

// writeDuring keeps records in flight during a change, and waits until all consumers have read them.
func (r *rackTest) writeDuring(what string, change func()) {
	began := time.Now()
	ctx, cancel := context.WithCancel(r.Context())
	var writer sync.WaitGroup
	stop := func() { cancel(); writer.Wait() }
	defer stop()
	writer.Go(func() {
		for backoff.Sleep(ctx, 20*time.Millisecond) == nil {
			r.write(r.producer, plain, 2)
		}
	})
	r.writeTransactions()
	change()
	r.writeTransactions()
	stop()
	r.awaitReaders(what)
	r.Logf("%s: %s", what, time.Since(began).Round(time.Second))
}

func (r *rackTest) awaitReaders(what string) {
	testcluster.Await(r.T, "all records are read after "+what, func() (err error) {
		for _, reader := range r.readers {
			err = errors.Join(err, r.check(reader))
		}
		return err
	})
}

// check returns an error if a consumer lags. Any other difference from the acknowledged records ends the test.
func (r *rackTest) check(reader *rackReader) error {
	for partition, acked := range r.acked {
		var want []string
		for _, offset := range slices.Sorted(maps.Keys(acked)) {
			if reader.getsAborted || !strings.Contains(acked[offset], aborted) {
				want = append(want, acked[offset])
			}
		}
		got := reader.lines(fmt.Sprint(partition, " "))
		for i, value := range got {
			if i >= len(want) || !strings.HasPrefix(want[i], value) { // the last line may be incomplete
				r.Fatalf("%s has %q instead of %q", reader.name, value, want[min(i, len(want)):min(i+1, len(want))])
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("%s has %d of %d records of partition %d", reader.name, len(got), len(want), partition)
		}
	}
	return nil
}

// readBytes returns the bytes that the broker in the rack has read from its replicas, and those of all other reads.
func (r *rackTest) readBytes() (local, other float64) {
	for _, b := range r.cluster.Brokers {
		for line := range strings.Lines(scenario.Metrics(r.T, b)) {
			rest, isWanted := strings.CutPrefix(line, "trunkline_read_bytes_total")
			if !isWanted {
				continue
			}
			source, number, _ := strings.Cut(strings.TrimSpace(rest), " ")
			bytes, err := strconv.ParseFloat(number, 64)
			scenario.Must(r.T, err)
			if b == r.near && source == `{source="local"}` {
				local += bytes
			} else {
				other += bytes
			}
		}
	}
	return local, other
}

// awaitLocalReads writes records until all consumers get them from the replicas in their rack.
func (r *rackTest) awaitLocalReads() {
	testcluster.Await(r.T, "the follower serves all consumers", func() error {
		localBefore, otherBefore := r.readBytes()
		written := float64(r.writeTransactions())
		r.awaitReaders("a quiet moment")
		local, other := r.readBytes()
		local -= localBefore
		other -= otherBefore
		if local < written*float64(len(r.readers)) || other > written/10 {
			return fmt.Errorf("for %.0f written bytes, the follower has read %.0f locally, and %.0f were read in other ways", written, local, other)
		}
		return nil
	})
}
