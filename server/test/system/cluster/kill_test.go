package cluster

import (
	"bufio"
	"flag"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var (
	kills    = flag.Int("kills", 2, "how often a broker is killed")
	interval = flag.Duration("interval", time.Second, "time between a restart and the next kill, and between kill and restart")
)

const loadPartitions = 12

// load publishes to all partitions through one broker, and notes what the server answers.
type load struct {
	t       *testing.T
	at      string // address of the broker
	name    string
	leaders []int
	killed  *atomic.Int32 // id of the broker that was killed last
	history *harness.History
	stop    atomic.Bool
	sent    [loadPartitions]atomic.Int64 // acknowledged records
	task    sync.WaitGroup
}

func (l *load) run() {
	var nc net.Conn
	var in *bufio.Reader
	tick := time.Tick(20 * time.Millisecond)
	for n := 0; !l.stop.Load(); n++ {
		if nc == nil {
			var err error
			if nc, err = net.Dial("tcp", l.at); err != nil { // it is down
				<-tick
				continue
			}
			in = bufio.NewReader(nc)
			_, _ = in.ReadString('\n') // INFO
		}
		id := n % loadPartitions
		body := fmt.Sprintf("record %d of %s", n, l.name)
		_ = nc.SetDeadline(time.Now().Add(harness.Patience))
		_, err := fmt.Fprintf(nc, "SEND load/%d %s\n", id, body)
		answer := ""
		if err == nil {
			answer, err = in.ReadString('\n')
		}
		fields := strings.Fields(answer)
		switch {
		case err != nil:
			l.history.Unknown++
			_ = nc.Close()
			nc = nil
		case fields[0] == "+OK":
			l.history.Acked[fields[1]] = body
			l.sent[id].Add(1)
		case strings.HasPrefix(answer, "-ERR STORAGE_UNKNOWN"), strings.HasPrefix(answer, "-ERR TIMEOUT"):
			l.history.Unknown++
		default:
			l.history.Refused[body] = answer
		}
		if err == nil && fields[0] != "+OK" && l.leaders[id] != int(l.killed.Load()) {
			l.t.Errorf("%s to partition %d of broker %d, while broker %d was killed: %s", l.name, id, l.leaders[id], l.killed.Load(), answer)
		}
	}
}

// The brokers are killed in turn while producers, a NATS service and a JetStream consumer are running.
func TestKilledBrokersDoNotAffectOthers(t *testing.T) {
	o := scenario.Options(3)
	o.Session = 6 * time.Second
	c := testcluster.Start(t, o)
	brokers, addresses := c.Brokers, strings.Split(c.URL(), ",")
	scenario.Ask(t, brokers[0], fmt.Sprintf("TOPIC CREATE load partitions=%d replicas=1", loadPartitions), "+OK load")
	var killed atomic.Int32
	leaders := scenario.LeadersOf(t, brokers[0], "load")
	loads := make([]*load, len(brokers))
	for i, at := range addresses {
		l := &load{t: t, at: at, name: fmt.Sprintf("p%d", i+1), leaders: leaders, killed: &killed, history: harness.NewHistory("load")}
		l.task.Go(l.run)
		loads[i] = l
	}
	work := startJobs(t, addresses)
	slowest := time.Duration(0)
	for n := range *kills {
		<-time.After(*interval)
		victim := n % len(brokers)
		killed.Store(int32(victim + 1))
		brokers[victim].Kill()
		<-time.After(*interval)
		brokers[victim].Start()
		begin := time.Now()
		for id, leader := range leaders { // through another broker
			if leader == victim+1 {
				l := loads[(victim+1)%len(loads)]
				before := l.sent[id].Load()
				harness.Eventually(t, "the partition is served again", func() bool { return l.sent[id].Load() > before })
			}
		}
		slowest = max(slowest, time.Since(begin))
	}
	all := harness.NewHistory("load")
	for _, l := range loads {
		l.stop.Store(true)
		l.task.Wait()
		all.Add(l.history)
	}
	all.Check(t, brokers[1], loadPartitions)
	work.finish()
	t.Logf("%d kills; %d records acknowledged, %d refused, %d without an outcome; served again after at most %s; %d jobs done, %d requests answered, %d lost",
		*kills, len(all.Acked), len(all.Refused), all.Unknown, slowest.Round(time.Millisecond), work.done.Load(), work.answered.Load(), work.lost.Load())
}

// jobs are a JetStream work queue and a NATS service, whose clients use all brokers.
type jobs struct {
	t                    *testing.T
	stop                 atomic.Bool
	published            atomic.Int64
	done, answered, lost atomic.Int64
	task                 sync.WaitGroup
	mu                   sync.Mutex
	seen                 map[string]bool
}

func startJobs(t *testing.T, addresses []string) *jobs {
	t.Helper()
	j := &jobs{t: t, seen: map[string]bool{}}
	connect := func() jetstream.JetStream {
		nc, err := nats.Connect("nats://"+strings.Join(addresses, ",nats://"), nats.MaxReconnects(-1),
			nats.ReconnectWait(50*time.Millisecond), nats.Timeout(harness.Patience))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		return js
	}
	worker, producer := connect(), connect()
	if _, err := worker.CreateStream(t.Context(), jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}}); err != nil {
		t.Fatal(err)
	}
	c, err := worker.CreateConsumer(t.Context(), "JOBS",
		jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, AckWait: 2 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	running, err := c.Consume(func(m jetstream.Msg) {
		j.mu.Lock()
		if !j.seen[string(m.Data())] {
			j.seen[string(m.Data())] = true
			j.done.Add(1)
		}
		j.mu.Unlock()
		_ = m.Ack()
	}, jetstream.PullHeartbeat(time.Second), jetstream.PullExpiry(5*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(running.Stop)
	if _, err := worker.Conn().QueueSubscribe("svc.echo", "q", func(m *nats.Msg) { _ = m.Respond(m.Data) }); err != nil {
		t.Fatal(err)
	}
	j.task.Go(func() {
		for n := 0; !j.stop.Load(); n++ {
			id := fmt.Sprint("job ", n)
			for !j.publish(producer, id) {
			}
			if _, err := producer.Conn().Request("svc.echo", []byte(id), time.Second); err != nil {
				j.lost.Add(1)
			} else {
				j.answered.Add(1)
			}
		}
	})
	return j
}

// publish publishes a job until its outcome is known. The id prevents a second copy.
func (j *jobs) publish(js jetstream.JetStream, id string) bool {
	if _, err := js.Publish(j.t.Context(), "jobs.new", []byte(id), jetstream.WithMsgID(id)); err != nil {
		return j.t.Context().Err() != nil
	}
	j.published.Add(1)
	return true
}

func (j *jobs) finish() {
	j.t.Helper()
	j.stop.Store(true)
	j.task.Wait()
	harness.Eventually(j.t, "all jobs are done", func() bool { return j.done.Load() == j.published.Load() })
}
