package cluster

import (
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// requests counts the PRODUCE and FETCH requests of a client by partition and address.
type requests struct {
	t      *testing.T
	dialer func(ctx context.Context, network, address string) (net.Conn, error)
	mu     sync.Mutex
	all    map[request]int
}

type request struct {
	verb      line.Verb
	partition string // as in "orders/2"
	address   string
}

// dial opens a connection whose output is counted.
func (r *requests) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := r.dialer(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &countedConn{Conn: conn, requests: r, address: address, parser: line.NewParser(line.Limits{ControlLine: 4096, Payload: 8 << 20})}, nil
}

type countedConn struct {
	net.Conn
	requests *requests
	address  string
	mu       sync.Mutex // a FETCH can be interrupted while it is written
	parser   *line.Parser
}

func (c *countedConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.Conn.Write(b)
	for rest := b[:n]; len(rest) > 0; {
		k := copy(c.parser.Buffer(), rest)
		c.parser.Advance(k)
		rest = rest[k:]
		var cmd line.Command
		for {
			ok, err := c.parser.Next(&cmd)
			if err != nil {
				c.requests.t.Errorf("the client has sent %v", err)
			}
			if !ok || err != nil {
				break
			}
			c.requests.count(&cmd, c.address)
		}
	}
	return n, err
}

func (r *requests) count(cmd *line.Command, address string) {
	if cmd.Verb != line.Produce && cmd.Verb != line.Fetch {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, arg := range cmd.Args {
		if partition, _, _ := strings.Cut(string(arg), "@"); strings.Contains(partition, "/") {
			r.all[request{cmd.Verb, partition, address}]++
		}
	}
}

// reset returns the counts and begins again.
func (r *requests) reset() map[request]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.all
	r.all = make(map[request]int)
	return all
}

// split adds up the requests that went to the leaders of a topic's partitions, and the others.
func split(t *testing.T, c *trunkline.Client, topic string, all map[request]int) (direct, forwarded int) {
	t.Helper()
	m, err := c.Metadata(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	at := map[int32]string{}
	for _, b := range m.Brokers {
		at[b.ID] = net.JoinHostPort(b.Host, strconv.Itoa(b.Port))
	}
	for r, n := range all {
		id, _ := strconv.Atoi(strings.TrimPrefix(r.partition, topic+"/"))
		if r.address == at[m.Topics[0].Partitions[id].Leader] {
			direct += n
		} else {
			forwarded += n
		}
	}
	return direct, forwarded
}

// keyedLoad is a stream of numbered records with keys.
type keyedLoad struct {
	producer *trunkline.Producer
	acked    atomic.Int64
	sent     int
}

func (l *keyedLoad) produce(t *testing.T, n int) {
	for range n {
		m := &trunkline.Message{Key: []byte(strconv.Itoa(l.sent % 1009)), Value: []byte(strconv.Itoa(l.sent))}
		err := l.producer.Produce(t.Context(), "orders", m, func(_ trunkline.Ack, err error) {
			if err != nil {
				t.Error(err)
			}
			l.acked.Add(1)
		})
		if err != nil {
			t.Error(err)
			return
		}
		l.sent++
	}
}

// consumed checks the records that a consumer delivers.
type consumed struct {
	next  map[trunkline.PartitionID]trunkline.Offset
	last  map[string]int  // by key
	seen  map[string]bool // values
	twice int
}

// read reads until there are as many different records as total says. The records of a partition must arrive without
// gaps, and those of a key in the order in which they were produced.
func (c *consumed) read(t *testing.T, r *trunkline.Consumer, total *atomic.Int64) {
	for rec, err := range r.Records(t.Context()) {
		if err != nil {
			t.Errorf("after %d records: %v", len(c.seen), err)
			return
		}
		if rec.Offset != c.next[rec.Partition] {
			t.Errorf("partition %d: offset %d arrived, %d was expected", rec.Partition, rec.Offset, c.next[rec.Partition])
			return
		}
		c.next[rec.Partition]++
		if value := string(rec.Value); c.seen[value] {
			c.twice++
		} else {
			n, _ := strconv.Atoi(value)
			if last, ok := c.last[string(rec.Key)]; ok && last >= n {
				t.Errorf("key %s: record %d arrived after %d", rec.Key, n, last)
				return
			}
			c.seen[value], c.last[string(rec.Key)] = true, n
		}
		if int64(len(c.seen)) == total.Load() {
			return
		}
	}
}

func TestGoClientFollowsLeadersOfKilledBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=12 replicas=1", "+OK orders")
		count := &requests{t: t, dialer: brokers[0].DialContext, all: make(map[request]int)}
		var unknown atomic.Int64
		c, err := trunkline.Dial(t.Context(), brokers[0].Address+","+brokers[2].Address, trunkline.WithDialer(count.dial),
			trunkline.WithHooks(trunkline.Hooks{Retried: func(r trunkline.Retried) {
				if r.Unknown {
					unknown.Add(int64(r.Records))
				}
			}}))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		r, err := c.NewConsumer(t.Context(), []string{"orders@earliest"})
		if err != nil {
			t.Fatal(err)
		}
		p, err := c.NewProducer(trunkline.WithBatchBytes(4<<10), trunkline.WithBufferBytes(256<<10)) // many batches, and a short queue
		if err != nil {
			t.Fatal(err)
		}
		const records, quiet = 100_000, 20_000
		var total atomic.Int64 // 0: more will follow
		got := consumed{next: map[trunkline.PartitionID]trunkline.Offset{}, last: map[string]int{}, seen: map[string]bool{}}
		var tasks sync.WaitGroup
		defer tasks.Wait()
		tasks.Go(func() { got.read(t, r, &total) })

		l := &keyedLoad{producer: p}
		l.produce(t, quiet)
		if err := p.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		direct, forwarded := split(t, c, "orders", count.reset())
		t.Logf("before the faults: %d requests for partitions went to the leader, %d to others", direct, forwarded)
		if direct == 0 || forwarded > 0 {
			t.Errorf("%d requests were forwarded", forwarded)
		}

		var producing sync.WaitGroup
		producing.Go(func() { l.produce(t, records-quiet) })
		for i := range 2 {
			harness.Eventually(t, "records are written", func() bool { return l.acked.Load() > int64(quiet*(i+1)+quiet/2) })
			brokers[1].Kill()
			brokers[1].Start()
		}
		producing.Wait()
		if err := p.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		direct, forwarded = split(t, c, "orders", count.reset())
		t.Logf("during the faults: %d to the leader, %d to others", direct, forwarded)

		scenario.AwaitConnected(t, brokers...)
		harness.Eventually(t, "the producer sends everything to the leaders again", func() bool {
			count.reset()
			l.produce(t, 100)
			if err := p.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
			all := count.reset()
			maps.DeleteFunc(all, func(r request, _ int) bool { return r.verb != line.Produce })
			direct, forwarded = split(t, c, "orders", all)
			return direct > 0 && forwarded == 0
		})
		total.Store(int64(l.sent + quiet))
		l.produce(t, quiet)
		if err := p.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		tasks.Wait()
		direct, forwarded = split(t, c, "orders", count.reset())
		t.Logf("after the faults: %d to the leader, %d to others; %d records are there twice, %d had an unknown outcome",
			direct, forwarded, got.twice, unknown.Load())
		if len(got.seen) != l.sent || got.twice > 0 {
			t.Errorf("%d records, %d twice, %d had an unknown outcome", len(got.seen), got.twice, unknown.Load())
		}
		if ids := slices.Collect(maps.Keys(got.next)); len(ids) != 12 {
			t.Errorf("records came from %d partitions", len(ids))
		}
	})
}
