package plugins

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var swapsFlag = flag.Int("swaps", 24, "number of swaps and reloads in a cluster")

func dial(t *testing.T, url string, options ...trunkline.Option) *trunkline.Client {
	t.Helper()
	c, err := trunkline.Dial(t.Context(), url, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func newProducer(t *testing.T, c *trunkline.Client) *trunkline.Producer {
	t.Helper()
	p, err := c.NewProducer(trunkline.WithBufferBytes(64 << 10))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func produceOne(t *testing.T, s *harness.Server, address string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	if _, err := newProducer(t, dial(t, s.Client)).ProduceSync(ctx, address, &trunkline.Message{}); err != nil {
		t.Error(err)
	}
}

// ledger holds the outcomes of records by their values.
type ledger struct {
	mu    sync.Mutex
	acked map[string]bool // false: the outcome is unknown
	count atomic.Int64    // of the Go producers
	stop  atomic.Bool
	tasks sync.WaitGroup
}

func (l *ledger) note(value string, acked bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked[value] = acked
}

// produce runs a Go producer, none of whose records may fail or be refused by a partitioner.
func (l *ledger) produce(t *testing.T, id int, s *harness.Server) {
	p := newProducer(t, dial(t, s.Client, trunkline.WithHooks(trunkline.Hooks{Retried: func(r trunkline.Retried) {
		if e, ok := errors.AsType[*trunkline.ServerError](r.Err); ok && e.Code == "PARTITIONER_UNAVAILABLE" || r.Unknown && !r.Idempotent {
			t.Errorf("sent again: %+v", r)
		}
	}})))
	l.tasks.Go(func() {
		tick := time.Tick(10 * time.Millisecond)
		for n := 0; !l.stop.Load(); n++ {
			value := fmt.Sprint("producer ", id, " ", n)
			err := p.Produce(t.Context(), fmt.Sprintf("t#u%d/:%d", n%97, n%5), &trunkline.Message{Value: []byte(value)}, func(_ trunkline.Ack, err error) {
				if l.note(value, true); err != nil {
					t.Errorf("%s: %v", value, err)
				}
				l.count.Add(1)
			})
			if err != nil {
				t.Error(err)
				return
			}
			if n%8 == 0 {
				<-tick
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		defer cancel()
		if err := p.Close(ctx); err != nil {
			t.Error(err)
		}
	})
}

// send publishes by hand. Only the loss of a partition's leader excuses an error.
func (l *ledger) send(t *testing.T, id int, s *harness.Server) {
	nc, err := net.Dial("tcp", s.Client)
	if err != nil {
		t.Fatal(err)
	}
	l.tasks.Go(func() {
		defer func() { _ = nc.Close() }()
		in := bufio.NewReader(nc)
		_, err := in.ReadString('\n')
		tick := time.Tick(5 * time.Millisecond)
		for n := 0; err == nil && !l.stop.Load(); n++ {
			value, answer := fmt.Sprint("by hand ", id, " ", n), ""
			_ = nc.SetDeadline(time.Now().Add(harness.Patience))
			if _, err = fmt.Fprintf(nc, "SEND t#u%d/:x %s\n", n%97, value); err == nil {
				answer, err = in.ReadString('\n')
			}
			acked := strings.HasPrefix(answer, "+OK ")
			if l.note(value, acked); err == nil && !acked && !strings.HasPrefix(answer, "-ERR STORAGE_UN") && !strings.HasPrefix(answer, "-ERR TIMEOUT") {
				err = errors.New(answer)
			}
			<-tick
		}
		if err != nil {
			t.Errorf("publishing by hand at broker %d: %v", id, err)
		}
	})
}

func TestSwapsAndReloadsInAClusterRefuseLoseAndDuplicateNothing(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile(harness.PythonPartitioner(t, "snake", ""))
	if err != nil {
		t.Fatal(err)
	}
	b := startCluster(t, func(_ int, s *shelf) {
		s.put("partitioner", "prefix", built("prefix"), "")
		s.putText("partitioner", "snake", string(script), "")
	})
	b[0].ok("TOPIC CREATE t partitions=6 partitioner=prefix")
	l := &ledger{acked: make(map[string]bool)}
	defer l.tasks.Wait()
	defer l.stop.Store(true)
	victim, steady := b[1], []*member{b[0], b[2]}
	l.produce(t, 1, b[0].Server)
	l.produce(t, 2, victim.Server)
	l.send(t, 1, b[0].Server)
	l.send(t, 3, b[2].Server)
	names := []string{"snake", "jump", "prefix", "murmur2", "snake", "prefix", "jump"}
	for i := 0; i < *swapsFlag && !t.Failed(); i++ {
		name, at := names[i/2%len(names)], steady[i/2%2]
		switch i % 40 {
		case 10:
			victim.broker.Kill()
		case 20:
			victim.broker.Start()
			connected(t, b)
		}
		if i%2 == 0 {
			at.ok("TOPIC ALTER t partitioner=" + name + " accept_reorder=true")
		}
		for id := 1; id <= len(b) && i%2 == 1; id++ {
			if name == "snake" { // an upgrade with the same answers
				b[id-1].byName[name].write(t, fmt.Sprint(string(script), "# version ", i, "\n"))
				b[id-1].save()
			}
			if b[id-1] != victim || i%40 < 10 || i%40 >= 20 {
				at.ok(fmt.Sprintf("PLUGIN RELOAD partitioner/%s broker=%d", name, id))
			}
		}
		goal := l.count.Load() + 16
		harness.Eventually(t, "more records are acknowledged", func() bool { return l.count.Load() >= goal })
	}
	l.stop.Store(true)
	l.tasks.Wait()
	there, unknown := published(t, b[0].Server), 0 // it reports duplicates
	for value, acked := range l.acked {
		if !acked {
			unknown++
		} else if !there[value] {
			t.Fatalf("%q is lost", value)
		}
	}
	t.Logf("%d swaps and reloads, %d records; %d publishes by hand failed for want of a leader", *swapsFlag, len(there), unknown)
}

func TestProducerLeavesASilentBrokerForThePartitionsOfKeys(t *testing.T) {
	t.Parallel()
	b := startCluster(t, func(int, *shelf) {})
	b[0].ok("TOPIC CREATE t partitions=1 partitioner=jump replicas=1")
	silent := b[b[0].replicas("t")[0]%len(b)] // another one than the leader
	p := newProducer(t, dial(t, silent.Client))
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	for i := range 2 {
		if i == 1 {
			defer silent.Freeze()()
		}
		if ack, err := p.ProduceSync(ctx, "t#k", &trunkline.Message{}); err != nil || int(ack.Offset) != i {
			t.Fatalf("record %d: %+v, %v", i, ack, err)
		}
	}
}
