package bench

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var (
	manyPartitions  = flag.Int("many", 5000, "partitions of the large cluster in the benchmarks that have one")
	topicPartitions = flag.Int("topic-partitions", 100, "partitions of each of its topics")
	kills           = flag.Int("kills", 5, "brokers that the failover benchmarks kill or freeze in turn")
	idleFor         = flag.Duration("idle", time.Minute, "for how long BenchmarkIdleCluster measures")
)

const (
	// fewPartitions is the size of the small cluster.
	fewPartitions = 12
	// probesMax is the number of partitions that get records after a kill.
	probesMax = 24
	// settleMax limits the wait for a healthy cluster.
	settleMax = 10 * time.Minute
)

// wideCluster is three brokers with default settings, and partitions with three replicas.
type wideCluster struct {
	b          *testing.B
	brokers    []*harness.Server
	client     *trunkline.Client
	partitions []string // addresses
}

func startWide(b *testing.B, partitions int) *wideCluster {
	c := startBrokers(b, "--zookeeper", zookeepertest.Start(b).Address)
	c.create(partitions)
	return c
}

// startBrokers starts a cluster without partitions on the metadata store that a flag names.
func startBrokers(b *testing.B, flag, store string) *wideCluster {
	var brokers []*harness.Server
	for range copies {
		brokers = append(brokers, harness.Start(b, flag, store, "--listen", harness.FreeAddress(b)))
	}
	return newWideCluster(b, brokers)
}

// startVoters starts a cluster without partitions whose brokers store the metadata.
func startVoters(b *testing.B) *wideCluster { return startVotersOn(b, tempDirs(b, copies)) }

// startVotersOn works like startVoters, on three data directories.
func startVotersOn(b *testing.B, dirs []string) *wideCluster {
	addresses := []string{harness.FreeAddress(b), harness.FreeAddress(b), harness.FreeAddress(b)}
	var brokers []*harness.Server
	var starts errgroup.Group
	for i, address := range addresses {
		s := harness.Prepare(b, dirs[i], "--voters", strings.Join(addresses, ","), "--listen", address, "--kafka", harness.FreeAddress(b))
		s.Setenv("TRUNKLINE_CLUSTER_SECRET=" + testcluster.Secret)
		starts.Go(s.Launch)
		b.Cleanup(s.Kill)
		brokers = append(brokers, s)
	}
	must(b, starts.Wait())
	return newWideCluster(b, brokers)
}

func newWideCluster(b *testing.B, brokers []*harness.Server) *wideCluster {
	c := &wideCluster{b: b, brokers: brokers}
	var addresses []string
	for _, s := range brokers {
		addresses = append(addresses, s.Client)
	}
	var err error
	if c.client, err = trunkline.Dial(b.Context(), strings.Join(addresses, ",")); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.client.Close() })
	return c
}

// streams returns the brokers for the loads of nats.go, without their processes.
func (c *wideCluster) streams() (s streamServers) {
	for _, broker := range c.brokers {
		s.addresses = append(s.addresses, broker.Client)
	}
	return s
}

func (c *wideCluster) create(partitions int) {
	line := c.brokers[0].Dial()
	for topic := 0; len(c.partitions) < partitions; topic++ {
		name, n := fmt.Sprint("w.", topic), min(*topicPartitions, partitions-len(c.partitions))
		c.await("the topic is created", func() bool {
			answer := line.Ask(fmt.Sprintf("TOPIC CREATE %s partitions=%d replicas=3 min.insync=2", name, n))
			return strings.HasPrefix(answer, "+OK") || strings.Contains(answer, "EXISTS")
		})
		for id := range n {
			c.partitions = append(c.partitions, name+"/"+strconv.Itoa(id))
		}
	}
}

func (c *wideCluster) await(what string, ok func() bool) {
	c.b.Helper()
	pause := time.Second * time.Duration(max(1, len(c.partitions)/5000)) // a check may fetch the metadata of all partitions
	for end := time.Now().Add(settleMax); !ok(); <-time.After(pause) {
		if time.Now().After(end) {
			c.b.Fatalf("not within %s: %s", settleMax, what)
		}
	}
}

// settle waits until all replicas are in sync, and the preferred ones lead.
func (c *wideCluster) settle() {
	c.await("the cluster is healthy", func() bool {
		m, err := c.client.Metadata(c.b.Context())
		if err != nil {
			return false
		}
		for _, t := range m.Topics {
			for _, p := range t.Partitions {
				if strings.HasPrefix(t.Name, "w.") && (len(p.ISR) < copies || p.Leader != p.Replicas[0]) {
					return false
				}
			}
		}
		return true
	})
}

// BenchmarkFailover kills each of three voters in turn, and at once sends a record to partitions from all over the cluster.
// It reports the median time from the kill until the last record
//
//   - of a Go Producer is acknowledged (ms-producer);
//   - of a publisher at a surviving broker is acknowledged (ms-forwarded);
//   - is read and committed by a member of a consumer group (ms-group).
func BenchmarkFailover(b *testing.B) {
	describe()
	for _, partitions := range []int{fewPartitions, *manyPartitions} {
		b.Run(fmt.Sprint("partitions=", partitions), func(b *testing.B) {
			c := startVoters(b)
			c.create(partitions)
			newFailover(c).measure(inTurn, killBroker)
		})
	}
}

func inTurn(round int) int { return round }

func killBroker(victim *harness.Server) (restart func()) {
	_ = syscall.Kill(victim.PID(), syscall.SIGKILL)
	return func() {
		victim.Kill()
		victim.Restart()
	}
}

// measure causes a fault at the chosen broker in each round, and reports the median pauses.
func (f *failover) measure(choose func(round int) int, fault func(victim *harness.Server) (end func())) {
	pauses := make(map[string][]float64)
	for round := range *kills {
		f.settle()
		at := choose(round)
		victim, survivor := f.brokers[at%copies], f.brokers[(at+1)%copies]
		f.probe(fmt.Sprint("before-", round), survivor, time.Now)
		var end func()
		begin := func() time.Time {
			end = fault(victim)
			return time.Now()
		}
		for unit, took := range f.probe(fmt.Sprint("after-", round), survivor, begin) {
			pauses[unit] = append(pauses[unit], float64(took.Milliseconds()))
		}
		end()
		<-time.After(thawTime)
	}
	for unit, all := range pauses {
		f.b.Logf("%s: %v", unit, all)
		f.b.ReportMetric(median(all), unit)
	}
	f.b.ReportMetric(0, "ns/op")
}

// failover has the clients of BenchmarkFailover.
type failover struct {
	*wideCluster
	probes   []string // addresses of partitions
	producer *trunkline.Producer
	member   *trunkline.GroupConsumer
}

func newFailover(c *wideCluster) *failover {
	f, n := &failover{wideCluster: c}, min(probesMax, len(c.partitions))
	var topics []string
	for i := range n {
		f.probes = append(f.probes, c.partitions[i*len(c.partitions)/n])
	}
	for _, address := range []string{f.probes[0], f.probes[n-1]} {
		topic, _, _ := strings.Cut(address, "/")
		topics = append(topics, topic)
	}
	var err error
	if f.producer, err = c.client.NewProducer(); err == nil {
		f.member, err = c.client.NewGroupConsumer(c.b.Context(), "g", slices.Compact(topics), trunkline.WithManualCommit())
	}
	if err != nil {
		c.b.Fatal(err)
	}
	return f
}

// probe causes a fault, which returns its time. It returns the pauses by unit.
func (f *failover) probe(value string, survivor *harness.Server, fault func() time.Time) map[string]time.Duration {
	ctx, cancel := context.WithTimeout(f.b.Context(), time.Minute)
	defer cancel()
	lines := make([]*harness.Line, len(f.probes))
	for i := range lines {
		lines[i] = survivor.Dial()
		defer func() { _ = lines[i].Conn().Close() }()
	}
	var mu sync.Mutex
	took := make(map[string]time.Duration)
	begin := fault()
	done := func(unit string, err error) {
		if err != nil {
			f.b.Errorf("%s: %v", unit, err)
		}
		mu.Lock()
		defer mu.Unlock()
		took[unit] = time.Since(begin)
	}
	var all sync.WaitGroup
	for i, to := range f.probes {
		all.Add(1)
		answered := func(_ trunkline.Ack, err error) { done("ms-producer", err); all.Done() }
		if err := f.producer.Produce(ctx, to, &trunkline.Message{Value: []byte(value)}, answered); err != nil {
			answered(trunkline.Ack{}, err)
		}
		all.Go(func() {
			for !strings.HasPrefix(lines[i].Ask("SEND "+to+" forwarded"), "+OK") && ctx.Err() == nil {
			}
			done("ms-forwarded", ctx.Err())
		})
	}
	done("ms-group", f.consume(ctx, value))
	all.Wait()
	return took
}

// consume returns when the member has committed a value in all probed partitions of its topics.
func (f *failover) consume(ctx context.Context, value string) error {
	first, _, _ := strings.Cut(f.probes[0], "/")
	last, _, _ := strings.Cut(f.probes[len(f.probes)-1], "/")
	missing := slices.DeleteFunc(slices.Clone(f.probes), func(to string) bool {
		return !strings.HasPrefix(to, first+"/") && !strings.HasPrefix(to, last+"/")
	})
	for {
		records, err := f.member.Poll(ctx, 100)
		if ctx.Err() != nil {
			return fmt.Errorf("%v are not committed: %w", missing, err)
		}
		if err != nil || f.member.Commit(ctx) != nil { // then the records come again
			continue
		}
		for _, r := range records {
			missing = slices.DeleteFunc(missing, func(to string) bool {
				return string(r.Value) == value && to == fmt.Sprintf("%s/%d", r.Topic, r.Partition)
			})
		}
		if len(missing) == 0 {
			return nil
		}
	}
}
