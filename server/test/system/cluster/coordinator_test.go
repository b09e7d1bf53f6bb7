package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// worker is the only consumer of a group.
type worker struct {
	t     *testing.T
	name  string
	at    *testcluster.Broker
	tasks sync.WaitGroup

	mu   sync.Mutex
	done map[string]bool // values
}

// process notes a record. confirm returns when the server has stored that it is done; nil: it does not report that.
func (w *worker) process(value string, confirm func(context.Context) error) {
	if confirm != nil {
		if w.has(value) && strings.HasPrefix(value, "calm") { // no failure was in progress, so it was in flight only once
			w.t.Errorf("%s gets %s again after its confirmation", w.name, value)
		}
		ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Second)
		defer cancel()
		if confirm(ctx) != nil && strings.HasPrefix(value, "calm") {
			return
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done[value] = true
}

func (w *worker) has(value string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done[value]
}

func (w *worker) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatalf("%s: %v", w.name, err)
	}
}

func (w *worker) client() *trunkline.Client {
	c, err := trunkline.Dial(w.t.Context(), w.at.Address)
	w.check(err)
	w.t.Cleanup(func() { _ = c.Close() })
	return c
}

// library connects a NATS library that stays with its broker.
func (w *worker) library() *nats.Conn {
	return dialReconnecting(w.t, w.at, nats.ReconnectWait(100*time.Millisecond), nats.IgnoreDiscoveredServers(),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
}

func (w *worker) startMember() {
	m, err := w.client().NewGroupConsumer(w.t.Context(), w.name, []string{"orders"})
	w.check(err)
	w.tasks.Go(func() {
		defer func() { _ = m.Close() }()
		for r, err := range m.Records(w.t.Context()) {
			if err == nil {
				w.process(string(r.Value), func(context.Context) error { return m.Commit(w.t.Context(), r) })
			}
		}
	})
}

func (w *worker) startCommand() {
	cmd := exec.CommandContext(w.t.Context(), harness.Binary("trunkline"), "sub", "orders", "--group", w.name, "-s", w.at.Address)
	out, err := cmd.StdoutPipe()
	w.check(err)
	w.check(cmd.Start())
	w.tasks.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			w.process(lines.Text(), nil)
		}
		_ = cmd.Wait() // it is killed
	})
}

func (w *worker) startQueueConsumer() {
	scenario.Ask(w.t, w.at, "GROUP CREATE orders:"+w.name+" share=records ack=explicit", "+OK")
	m, err := w.client().NewQueueConsumer(w.t.Context(), "orders:"+w.name)
	w.check(err)
	w.tasks.Go(func() {
		defer func() { _ = m.Close() }()
		for r, err := range m.Records(w.t.Context()) {
			if err == nil {
				w.process(string(r.Value), func(context.Context) error { return r.AckSync(w.t.Context()) })
			} else {
				w.t.Logf("%s: %v", w.name, err)
			}
		}
	})
}

func (w *worker) startQueueSubscription() {
	nc := w.library()
	_, err := nc.QueueSubscribe("orders", w.name, func(m *nats.Msg) { w.process(string(m.Data), nil) })
	w.check(err)
	w.check(nc.Flush())
}

func (w *worker) startPull() {
	js, err := jetstream.New(w.library(), jetstream.WithDefaultTimeout(harness.Patience))
	w.check(err)
	c, err := js.CreateConsumer(w.t.Context(), "orders", jetstream.ConsumerConfig{Durable: w.name, AckWait: 10 * time.Second})
	w.check(err)
	stalled := jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) {
		if errors.Is(err, jetstream.ErrNoHeartbeat) { // after a minute
			w.t.Errorf("%s: its request was lost without a status", w.name)
		}
	})
	run, err := c.Consume(func(m jetstream.Msg) {
		w.process(string(m.Data()), m.DoubleAck)
	}, jetstream.PullExpiry(time.Hour), jetstream.PullHeartbeat(30*time.Second), stalled)
	w.check(err)
	w.t.Cleanup(run.Stop)
}

func (w *worker) startPush() {
	js, err := w.library().JetStream()
	w.check(err)
	_, err = js.Subscribe("", func(m *nats.Msg) {
		w.process(string(m.Data), func(ctx context.Context) error { return m.AckSync(nats.Context(ctx)) })
	}, nats.BindStream("orders"), nats.Durable(w.name), nats.ManualAck(), nats.AckWait(10*time.Second))
	w.check(err)
}

// startWorkers starts a consumer of each kind at each broker.
func startWorkers(t *testing.T, c *testcluster.Cluster) (all []*worker) {
	for kind, start := range map[string]func(*worker){
		"member": (*worker).startMember, "command": (*worker).startCommand, "queue": (*worker).startQueueConsumer,
		"library": (*worker).startQueueSubscription, "pull": (*worker).startPull, "push": (*worker).startPush,
	} {
		for i, b := range c.Brokers {
			w := &worker{t: t, name: fmt.Sprint(kind, i+1), at: b, done: make(map[string]bool)}
			start(w)
			t.Cleanup(w.tasks.Wait)
			all = append(all, w)
		}
	}
	return all
}

// awaitWorkers waits until the workers have processed values, except those at one broker.
func awaitWorkers(t *testing.T, all []*worker, values []string, except *testcluster.Broker) {
	t.Helper()
	for _, w := range all {
		for _, v := range values {
			harness.Eventually(t, w.name+" has processed "+v, func() bool { return w.at == except || w.has(v) })
		}
	}
}

func TestConsumersContinueAtTheNextCoordinator(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*testing.T, *testcluster.Broker) (repair func()){
		"kill": func(_ *testing.T, s *testcluster.Broker) func() { s.Kill(); return s.Start },
		"stop": func(t *testing.T, s *testcluster.Broker) func() {
			if code := s.Stop(); code != 0 {
				t.Errorf("exit code %d", code)
			}
			return s.Start
		},
		"pause": func(_ *testing.T, s *testcluster.Broker) func() { s.Pause(); return s.Resume },
	} {
		t.Run(name, func(t *testing.T) {
			c := testcluster.Start(t, scenario.Options(3))
			scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders partitions=3", "+OK")
			workers := startWorkers(t, c)
			had := make(map[*testcluster.Broker]bool)
			for round := 0; ; round++ { // until a broker has the role again
				scenario.AwaitHealth(t, c)
				now := scenario.Coordinator(t, c.Brokers, "orders:pull1")
				awaitWorkers(t, workers, scenario.SendToEach(t, now, fmt.Sprint("calm", round)), nil)
				if had[now] {
					return
				}
				had[now] = true
				begin := time.Now()
				repair := fail(t, now)
				values := scenario.SendToEach(t, scenario.Coordinator(t, c.Others(now), "orders:pull1"), fmt.Sprint("failover", round))
				awaitWorkers(t, workers, values, now)
				t.Logf("the consumers continue after %s", time.Since(begin).Round(time.Millisecond))
				repair()
				awaitWorkers(t, workers, values, nil)
			}
		})
	}
}

func TestPausedCoordinatorChangesNothing(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders", "+OK")
	scenario.Ask(t, c.Brokers[0], "GROUP CREATE billing", "+OK")
	for _, name := range []string{"second", "third", "audit", "fifth", "sixth"} { // audit and orders:people get the home of billing
		scenario.Ask(t, c.Brokers[0], "GROUP CREATE "+name, "+OK")
	}
	for range 3 {
		scenario.Ask(t, c.Brokers[0], "SEND orders x", "+OK")
	}
	scenario.AwaitHealth(t, c)
	old := scenario.Coordinator(t, c.Brokers, "billing")
	member, generation := scenario.JoinBilling(t, old, "orders/0@0")
	reader, remover, person := old.Line(), old.Line(), old.Line()
	if got := person.Ask("SUB orders people 1"); got != "+OK" {
		t.Fatal(got)
	}
	scenario.AwaitAnswer(t, old, "GROUP ALTER audit start=latest", "+OK") // the start of the queue group is stored, too
	old.Pause()
	next := scenario.Coordinator(t, c.Others(old), "billing")
	scenario.CommitBilling(t, next, "orders/0@0", "orders/0@3")
	if got := next.Line().Ask("JOIN audit orders"); !strings.HasPrefix(got, "+OK") {
		t.Fatal(got)
	}
	member.Send("COMMIT billing " + generation + " orders/0@1\n")
	reader.Send("COMMITTED billing\n")
	remover.Send("GROUP DELETE audit\n")
	old.Resume()
	if got := member.Read() + member.Read(); strings.Contains(got, "+OK") || !strings.Contains(got, "-ERR ASYNC STALE_GENERATION") {
		t.Errorf("the member of the former coordinator gets %q", got)
	}
	if strings.HasPrefix(reader.Read(), "DATA ") {
		if got := reader.Read(); !strings.Contains(got, `"offset":3`) {
			t.Errorf("the former coordinator answers %s", got)
		}
	}
	if got := remover.Read(); !strings.HasPrefix(got, "-ERR ") {
		t.Errorf("the deletion of a group with a member: %s", got)
	}
	scenario.AwaitHealth(t, c)
	next.Kill() // so that the log is read again
	scenario.AwaitAnswer(t, old, "COMMITTED billing", `"offset":3`)
	scenario.AwaitAnswer(t, old, "SEND orders new", "+OK")
	for person.Read() != "new" { // its subscription has moved twice
	}
}

// The consumer is created while the former coordinator is paused. In that broker's stale state the stream has no
// consumer, so interest retention would delete the message.
func TestPausedCoordinatorDeletesNoMessages(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	request := func(s *testcluster.Broker, subject, body string) string {
		t.Helper()
		m, err := scenario.DialNATS(t, s).Request("$JS.API."+subject, []byte(body), harness.Patience)
		if err != nil || strings.Contains(string(m.Data), `"error"`) {
			t.Fatalf("%s: %v, %v", subject, m, err)
		}
		return string(m.Data)
	}
	scenario.Ask(t, c.Brokers[0], "GROUP CREATE JOBS:any ack=none", "+OK")
	request(c.Brokers[0], "STREAM.CREATE.JOBS", `{"name":"JOBS","subjects":["job"],"retention":"interest"}`)
	scenario.AwaitHealth(t, c)
	old := scenario.Coordinator(t, c.Brokers, "JOBS:any")
	old.Pause()
	next := scenario.Coordinator(t, c.Others(old), "JOBS:any")
	request(next, "CONSUMER.DURABLE.CREATE.JOBS.w", `{"stream_name":"JOBS","config":{"durable_name":"w","ack_policy":"explicit"}}`)
	scenario.AwaitAnswer(t, next, "SEND job x", "+OK")
	old.Resume()
	scenario.AwaitHealth(t, c)
	scenario.Coordinator(t, c.Brokers, "JOBS:any")
	m, err := scenario.DialNATS(t, old).Request("$JS.API.CONSUMER.MSG.NEXT.JOBS.w", nil, harness.Patience)
	if err != nil || string(m.Data) != "x" || m.AckSync() != nil {
		t.Fatalf("got %v, %v", m, err)
	}
	scenario.AwaitAnswer(t, old, "TOPIC INFO JOBS", `"log_start":1,`)
}

// Commits are in flight when the coordinator receives SIGKILL or SIGTERM.
func TestAcknowledgedCommitsNeverRollBack(t *testing.T) {
	t.Parallel()
	const commits = 3000
	c := testcluster.Start(t, scenario.Options(3))
	shellAt(t, c.Brokers[0])(fmt.Sprintf("trunkline group create billing && seq %d | trunkline pub orders --lines", 2*commits), true, "…")
	position := 0
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		scenario.AwaitHealth(t, c)
		old := scenario.Coordinator(t, c.Brokers, "billing")
		at := c.Others(old)[0]
		member, generation := scenario.JoinBilling(t, at, fmt.Sprint("orders/0@", position))
		acknowledged := position
		for i := 1; i <= commits && member.Ask(fmt.Sprintf("COMMIT billing %s orders/0@%d", generation, position+i)) == "+OK"; i++ {
			if acknowledged++; i == 20 {
				_ = testenv.Signal(old.Server.PID(), signal) // Wait notices a failure
			}
		}
		old.Wait()
		scenario.AwaitAnswer(t, at, "COMMITTED billing", `"offset":`)
		_, text, _ := strings.Cut(scenario.Query(at, "COMMITTED billing"), `"offset":`)
		if _, err := fmt.Sscanf(text, "%d", &position); err != nil || position < acknowledged || position > acknowledged+1 {
			t.Fatalf("after %v: position %d, acknowledged %d, %v", signal, position, acknowledged, err)
		}
		old.Start()
	}
}
