package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// statement is the topic to which a read-process-write stage copies all postings.
const statement = "statement"

// bank has the clients that move money in transactions, and those that read the postings.
type bank struct {
	*ledger
	t       *testing.T
	brokers []*testcluster.Broker // those at the start
	client  *trunkline.Client

	tellers, stage, readers crew
}

// crew is a set of clients that stop together.
type crew struct {
	tasks   sync.WaitGroup
	cancels []context.CancelFunc
}

func (c *crew) start(run func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	c.cancels = append(c.cancels, cancel)
	c.tasks.Go(func() { run(ctx) })
}

func (c *crew) stop() {
	for _, cancel := range c.cancels {
		cancel()
	}
	c.tasks.Wait()
}

func startBank(t *testing.T, c *testcluster.Cluster) *bank {
	sizes := map[string]int{statement: 1}
	for _, one := range books {
		sizes[one.topic]++
	}
	for name, size := range sizes {
		c.CreateTopic(name, fmt.Sprintf("partitions=%d replicas=3 min.insync=2 segment.bytes=64KiB %s", size, tieredTopics[name]))
	}
	client, err := trunkline.Dial(t.Context(), c.URL(), trunkline.WithBackoff(20*time.Millisecond, 500*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	b := &bank{ledger: newLedger(), t: t, brokers: slices.Clone(c.Brokers), client: client}
	t.Cleanup(func() {
		b.tellers.stop()
		b.stage.stop()
		b.readers.stop()
		_ = client.Close()
	})
	b.startReaders(c.URL())
	b.startTellers()
	return b
}

// finish reads the books again, and checks all readers. The tellers have stopped, after faults of the given length.
func (b *bank) finish(c *testcluster.Cluster, length time.Duration) {
	b.startKafkaReader("a final read_committed", exactlyOnce, "")
	b.awaitReaders()
	b.stage.stop()
	if err := testcluster.Retry(b.checkEnded); err != nil {
		b.t.Errorf("%s: %v", openTransaction, err)
	}
	for _, broker := range b.brokers {
		b.readAll(broker, "the books", books...)
		b.readAll(broker, "the statement", book{topic: statement})
	}
	for _, one := range books {
		if err := testcluster.Retry(func() error { return compareCopies(c, one.topic, one.partition) }); err != nil {
			b.t.Errorf("the copies have diverged: %v", err)
		}
	}
	b.readers.stop()
	b.report(b.t, length)
	failOn(b.t, b.check())
}

// awaitReaders waits until no posting is missing, or the readers are stuck. A fixed time would not do: a long run leaves
// hundreds of objects, each of which takes one poll, and each check blocks the readers.
func (b *bank) awaitReaders() {
	countMissing := func() int { return len(b.check()[missedPosting]) }
	for missing := countMissing(); missing > 0; {
		before := missing
		err := testcluster.Retry(func() error {
			<-time.After(time.Second)
			missing = countMissing()
			if missing >= before {
				return errors.New("no reader gets a missing posting")
			}
			return nil
		})
		if err != nil {
			return // the last check reports them
		}
	}
}

func (b *bank) readAll(broker *testcluster.Broker, what string, from ...book) {
	observe := b.addAuditor(fmt.Sprintf("a final GET of %s at broker %d", what, broker.ID), exactlyOnce)
	for _, one := range from {
		for _, r := range broker.ReadAll(one.topic, one.partition) {
			observe(r.Value)
		}
	}
}

// checkEnded returns an error if a coordinator or a partition has a transaction that has not ended.
func (b *bank) checkEnded() error {
	broker := b.brokers[0]
	var list answer.Transactions
	if err := broker.Query("TXN LIST", &list); err != nil {
		return err
	}
	if len(list.Transactions) > 0 {
		return fmt.Errorf("the coordinators have %+v", list.Transactions)
	}
	for _, one := range append([]book{{topic: statement}}, books...) {
		var offsets struct {
			Partitions [1]struct {
				Stable int64 `json:"high_watermark"`
			}
		}
		if err := broker.Query(fmt.Sprint("OFFSETS ", one), &offsets); err != nil {
			return err
		}
		_, stored := broker.Copy(one.topic, one.partition)
		stable := offsets.Partitions[0].Stable
		if len(stored) == 0 && stable > 0 && one.topic != untiered {
			continue // only decided records are evicted
		}
		if len(stored) == 0 || stable <= stored[len(stored)-1].Offset {
			return fmt.Errorf("%s has %d records, and its readers stop at %d", one, len(stored), stable)
		}
	}
	return nil
}
