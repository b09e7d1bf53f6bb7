package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// trio is three brokers that keep their addresses across restarts.
type trio struct {
	t       *testing.T
	brokers []*harness.Server
}

func startTrio(t *testing.T) *trio {
	t.Helper()
	zk, c := zookeepertest.Start(t), &trio{t: t}
	for range 3 {
		c.brokers = append(c.brokers, harness.StartIn(t, []string{"TRUNKLINE_ZOOKEEPER_SESSION=4s", "TRUNKLINE_REPLICA_LAG_MAX=2s"},
			"--zookeeper", zk.Address, "--listen", harness.FreeAddress(t)))
	}
	connected(t, c.brokers...)
	t.Cleanup(func() { noPanic(t, c.brokers...) })
	return c
}

// query returns the JSON that answers a request, or the answer if it has none.
func query(s *harness.Server, request string) string {
	c := s.Dial()
	defer func() { _ = c.Conn().Close() }()
	if head := c.Ask(request); !strings.HasPrefix(head, "DATA ") {
		return head
	}
	return c.Read()
}

// awaitAnswer repeats a request until its answer contains want.
func awaitAnswer(t *testing.T, s *harness.Server, request, want string) {
	t.Helper()
	got := ""
	defer func() {
		if !strings.Contains(got, want) {
			t.Log("the last answer:", got)
		}
	}()
	harness.Eventually(t, request+" has "+want, func() bool {
		got = query(s, request)
		return strings.Contains(got, want)
	})
}

// awaitHealth waits until all replicas are in sync.
func (c *trio) awaitHealth() {
	c.t.Helper()
	connected(c.t, c.brokers...)
	for _, b := range c.brokers {
		awaitAnswer(c.t, b, "CLUSTER INFO", `"offline":[]}`)
	}
}

func (c *trio) except(s *harness.Server) []*harness.Server {
	return slices.DeleteFunc(slices.Clone(c.brokers), func(b *harness.Server) bool { return b == s })
}

// coordinator waits until exactly one of the brokers runs a group.
func coordinator(t *testing.T, brokers []*harness.Server, group string) *harness.Server {
	t.Helper()
	var found []*harness.Server
	harness.Eventually(t, "one broker runs "+group, func() bool {
		found = slices.DeleteFunc(slices.Clone(brokers), func(b *harness.Server) bool {
			return !strings.Contains(metrics(t, b), `trunkline_group_members{group="`+group+`"}`)
		})
		return len(found) == 1
	})
	return found[0]
}

// suspend stops the processes of a broker, and returns the function that continues them.
func suspend(t *testing.T, s *harness.Server) (resume func()) {
	all := append(descendants(t, s.PID()), s.PID())
	send := func(signal syscall.Signal) {
		for _, pid := range all {
			_ = testenv.Signal(pid, signal) // a plugin may have ended
		}
	}
	send(syscall.SIGSTOP)
	resume = sync.OnceFunc(func() { send(syscall.SIGCONT) })
	t.Cleanup(resume)
	return resume
}

// worker is the only consumer of a group.
type worker struct {
	t     *testing.T
	name  string
	at    *harness.Server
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
	c, err := trunkline.Dial(w.t.Context(), w.at.Client)
	w.check(err)
	w.t.Cleanup(func() { _ = c.Close() })
	return c
}

// library connects a NATS library that stays with its broker.
func (w *worker) library() *nats.Conn {
	return dial(w.t, w.at, nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond), nats.IgnoreDiscoveredServers(),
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
	cmd := exec.CommandContext(w.t.Context(), harness.Binary("trunkline"), "sub", "orders", "--group", w.name, "-s", w.at.Client)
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
	ask(w.t, w.at, "GROUP CREATE orders:"+w.name+" share=records ack=explicit", "+OK")
	m, err := w.client().NewQueueConsumer(w.t.Context(), "orders:"+w.name)
	w.check(err)
	w.tasks.Go(func() {
		defer func() { _ = m.Close() }()
		for r, err := range m.Records(w.t.Context()) {
			if err == nil {
				w.process(string(r.Value), func(context.Context) error { return r.AckSync(w.t.Context()) })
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
	js, err := jetstream.New(w.library())
	w.check(err)
	c, err := js.CreateConsumer(w.t.Context(), "orders", jetstream.ConsumerConfig{Durable: w.name, AckWait: 10 * time.Second})
	w.check(err)
	stalled := jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) {
		if errors.Is(err, jetstream.ErrNoHeartbeat) { // after a minute
			w.t.Errorf("%s: its request was lost without a status", w.name)
		}
	})
	run, err := c.Consume(func(m jetstream.Msg) { w.process(string(m.Data()), m.DoubleAck) }, jetstream.PullExpiry(time.Hour), jetstream.PullHeartbeat(30*time.Second), stalled)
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
func (c *trio) startWorkers() (all []*worker) {
	for kind, start := range map[string]func(*worker){
		"member": (*worker).startMember, "command": (*worker).startCommand, "queue": (*worker).startQueueConsumer,
		"library": (*worker).startQueueSubscription, "pull": (*worker).startPull, "push": (*worker).startPush,
	} {
		for i, b := range c.brokers {
			w := &worker{t: c.t, name: fmt.Sprint(kind, i+1), at: b, done: make(map[string]bool)}
			start(w)
			c.t.Cleanup(w.tasks.Wait)
			all = append(all, w)
		}
	}
	return all
}

// sendToEach publishes a record to each partition of orders.
func sendToEach(t *testing.T, s *harness.Server, prefix string) (values []string) {
	t.Helper()
	for id := range 3 {
		values = append(values, fmt.Sprint(prefix, "-", id))
		awaitAnswer(t, s, fmt.Sprintf("SEND orders/%d %s", id, values[id]), "+OK")
	}
	return values
}

// awaitWorkers waits until the workers have processed values, except those at one broker.
func awaitWorkers(t *testing.T, all []*worker, values []string, except *harness.Server) {
	t.Helper()
	for _, w := range all {
		for _, v := range values {
			harness.Eventually(t, w.name+" has processed "+v, func() bool { return w.at == except || w.has(v) })
		}
	}
}

func TestConsumersContinueAtTheNextCoordinator(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*testing.T, *harness.Server) (repair func()){
		"kill": func(_ *testing.T, s *harness.Server) func() { s.Kill(); return s.Restart },
		"stop": func(t *testing.T, s *harness.Server) func() {
			if code := s.Term(); code != 0 {
				t.Errorf("exit code %d", code)
			}
			return s.Restart
		},
		"pause": suspend,
	} {
		t.Run(name, func(t *testing.T) {
			c := startTrio(t)
			ask(t, c.brokers[0], "TOPIC CREATE orders partitions=3", "+OK")
			workers := c.startWorkers()
			had := make(map[*harness.Server]bool)
			for round := 0; ; round++ { // until a broker has the role again
				c.awaitHealth()
				now := coordinator(t, c.brokers, "orders:pull1")
				awaitWorkers(t, workers, sendToEach(t, now, fmt.Sprint("calm", round)), nil)
				if had[now] {
					return
				}
				had[now] = true
				begin := time.Now()
				repair := fail(t, now)
				values := sendToEach(t, coordinator(t, c.except(now), "orders:pull1"), fmt.Sprint("failover", round))
				awaitWorkers(t, workers, values, now)
				t.Logf("the consumers continue after %s", time.Since(begin).Round(time.Millisecond))
				repair()
				awaitWorkers(t, workers, values, nil)
			}
		})
	}
}

// joinBilling joins the group billing, and returns the connection and the generation of its assignment.
func joinBilling(t *testing.T, s *harness.Server, positions string) (*harness.Line, string) {
	t.Helper()
	m := s.Dial()
	if got := m.Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
		t.Fatal(got)
	}
	got := m.Read()
	if !strings.HasPrefix(got, "ASSIGN ") || !strings.HasSuffix(got, " "+positions) {
		t.Fatalf("got %q, want %s", got, positions)
	}
	return m, strings.Fields(got)[2]
}

// commitBilling joins the group billing, which must be at some positions, and commits others.
func commitBilling(t *testing.T, s *harness.Server, from, to string) {
	t.Helper()
	m, generation := joinBilling(t, s, from)
	for _, request := range []string{"COMMIT billing " + generation + " " + to, "LEAVE billing"} {
		if got := m.Ask(request); got != "+OK" {
			t.Fatalf("%s: %s", request, got)
		}
	}
}

func TestPausedCoordinatorChangesNothing(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	ask(t, c.brokers[0], "TOPIC CREATE orders", "+OK")
	ask(t, c.brokers[0], "GROUP CREATE billing", "+OK")
	for _, name := range []string{"second", "third", "audit", "fifth", "sixth"} { // audit and orders:people get the home of billing
		ask(t, c.brokers[0], "GROUP CREATE "+name, "+OK")
	}
	for range 3 {
		ask(t, c.brokers[0], "SEND orders x", "+OK")
	}
	c.awaitHealth()
	old := coordinator(t, c.brokers, "billing")
	member, generation := joinBilling(t, old, "orders/0@0")
	reader, remover, person := old.Dial(), old.Dial(), old.Dial()
	if got := person.Ask("SUB orders people 1"); got != "+OK" {
		t.Fatal(got)
	}
	awaitAnswer(t, old, "GROUP ALTER audit start=latest", "+OK") // the start of the queue group is stored, too
	resume := suspend(t, old)
	next := coordinator(t, c.except(old), "billing")
	commitBilling(t, next, "orders/0@0", "orders/0@3")
	if got := next.Dial().Ask("JOIN audit orders"); !strings.HasPrefix(got, "+OK") {
		t.Fatal(got)
	}
	member.Send("COMMIT billing " + generation + " orders/0@1\n")
	reader.Send("COMMITTED billing\n")
	remover.Send("GROUP DELETE audit\n")
	resume()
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
	c.awaitHealth()
	next.Kill() // so that the log is read again
	awaitAnswer(t, old, "COMMITTED billing", `"offset":3`)
	awaitAnswer(t, old, "SEND orders new", "+OK")
	for person.Read() != "new" { // its subscription has moved twice
	}
}

func TestCommitWithoutReplicasIsAnsweredAndGroupsReturn(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	ask(t, c.brokers[0], "TOPIC CREATE orders", "+OK")
	for range 2 {
		ask(t, c.brokers[0], "SEND orders x", "+OK")
	}
	commitBilling(t, c.brokers[0], "orders/0@0", "orders/0@1")
	c.awaitHealth()
	last := coordinator(t, c.brokers, "billing")
	member, generation := joinBilling(t, last, "orders/0@1")
	for _, b := range c.except(last) {
		b.Kill()
	}
	got := member.Ask("COMMIT billing "+generation+" orders/0@1") + member.Read()
	if strings.Contains(got, "+OK") || !strings.Contains(got, "-ERR ASYNC STALE_GENERATION") {
		t.Errorf("the member gets %q", got)
	}
	ask(t, last, "GROUP RESTORE", "-ERR STORAGE_UNAVAILABLE 'the log of the consumer groups is not lost")
	awaitAnswer(t, last, "CLUSTER INFO", `"below_min_insync":[{"topic":"__groups",`)
	c.except(last)[0].Restart()
	awaitAnswer(t, last, "COMMITTED billing", `"offset":1`)
	commitBilling(t, last, "orders/0@1", "orders/0@2")
}

// The next coordinator has opened its logs when they were empty, and has seen the other logs empty.
func TestNextCoordinatorKeepsPositionsAndLateAcknowledgements(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	ask(t, c.brokers[0], "TOPIC CREATE orders partitions=3 replicas=1 sync=never", "+OK")
	for _, name := range []string{"orders:workers share=records ack=explicit", "second", "third"} { // billing gets the home of the first
		ask(t, c.brokers[0], "GROUP CREATE "+name, "+OK")
	}
	for _, b := range c.brokers {
		query(b, "TOPIC INFO orders")
	}
	c.awaitHealth()
	old := coordinator(t, c.brokers, "orders:workers")
	sendToEach(t, old, "x")
	const end = "orders/0@1 orders/1@1 orders/2@1"
	commitBilling(t, old, "orders/0@0 orders/1@0 orders/2@0", end)
	sub, err := dial(t, old, nats.NoReconnect()).QueueSubscribeSync("orders", "workers")
	if err != nil {
		t.Fatal(err)
	}
	var replies []string
	for range 3 {
		m, err := sub.NextMsg(harness.Patience)
		if err != nil {
			t.Fatal(err)
		}
		replies = append(replies, m.Reply)
	}
	old.Term()
	next := coordinator(t, c.except(old), "orders:workers")
	old.Restart()
	c.awaitHealth()
	for _, reply := range replies {
		if _, err := dial(t, next).Request(reply, []byte("+ACK"), harness.Patience); err != nil {
			t.Fatal(err)
		}
	}
	if got := query(next, "COMMITTED orders:workers"); strings.Count(got, `"offset":1`) != 3 {
		t.Errorf("after the acknowledgements: %s", got)
	}
	joinBilling(t, next, end)
}

func TestOrderedConsumerContinuesAtTheNextCoordinator(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	ask(t, c.brokers[0], "TOPIC CREATE orders", "+OK")
	ask(t, c.brokers[0], "GROUP CREATE orders:any", "+OK")
	c.awaitHealth()
	old := coordinator(t, c.brokers, "orders:any")
	at := c.except(old)[1]
	js, err := jetstream.New(dial(t, at))
	if err != nil {
		t.Fatal(err)
	}
	ordered, err := js.OrderedConsumer(t.Context(), "orders", jetstream.OrderedConsumerConfig{})
	if err != nil {
		t.Fatal(err)
	}
	messages, err := ordered.Messages()
	if err != nil {
		t.Fatal(err)
	}
	defer messages.Stop()
	for _, value := range []string{"before", "after"} {
		awaitAnswer(t, at, "SEND orders "+value, "+OK")
		if m, err := messages.Next(jetstream.NextMaxWait(harness.Patience)); err != nil || string(m.Data()) != value {
			t.Fatalf("got %v, %v, want %s", m, err, value)
		}
		old.Kill()
		coordinator(t, c.except(old), "orders:any")
	}
}

// To the former coordinator, the stream has no consumer, and so no message of interest.
func TestPausedCoordinatorDeletesNoMessages(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	request := func(s *harness.Server, subject, body string) string {
		t.Helper()
		m, err := dial(t, s).Request("$JS.API."+subject, []byte(body), harness.Patience)
		if err != nil || strings.Contains(string(m.Data), `"error"`) {
			t.Fatalf("%s: %v, %v", subject, m, err)
		}
		return string(m.Data)
	}
	ask(t, c.brokers[0], "GROUP CREATE JOBS:any", "+OK")
	request(c.brokers[0], "STREAM.CREATE.JOBS", `{"name":"JOBS","subjects":["job"],"retention":"interest"}`)
	c.awaitHealth()
	old := coordinator(t, c.brokers, "JOBS:any")
	resume := suspend(t, old)
	next := coordinator(t, c.except(old), "JOBS:any")
	request(next, "CONSUMER.DURABLE.CREATE.JOBS.w", `{"stream_name":"JOBS","config":{"durable_name":"w","ack_policy":"explicit"}}`)
	awaitAnswer(t, next, "SEND job x", "+OK")
	resume()
	c.awaitHealth()
	coordinator(t, c.brokers, "JOBS:any")
	m, err := dial(t, old).Request("$JS.API.CONSUMER.MSG.NEXT.JOBS.w", nil, harness.Patience)
	if err != nil || string(m.Data) != "x" || m.AckSync() != nil {
		t.Fatalf("got %v, %v", m, err)
	}
	awaitAnswer(t, old, "TOPIC INFO JOBS", `"log_start":1,`)
}

// Commits are in flight when the coordinator ends.
func TestNoAcknowledgedCommitGoesBack(t *testing.T) {
	t.Parallel()
	const commits = 3000
	c := startTrio(t)
	shellAt(t, c.brokers[0])(fmt.Sprintf("trunkline group create billing && seq %d | trunkline pub orders --lines", 2*commits), true, "…")
	position := 0
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		c.awaitHealth()
		old := coordinator(t, c.brokers, "billing")
		at := c.except(old)[0]
		member, generation := joinBilling(t, at, fmt.Sprint("orders/0@", position))
		acknowledged := position
		for i := 1; i <= commits && member.Ask(fmt.Sprintf("COMMIT billing %s orders/0@%d", generation, position+i)) == "+OK"; i++ {
			if acknowledged++; i == 20 {
				_ = testenv.Signal(old.PID(), signal) // Wait notices a failure
			}
		}
		old.Wait()
		awaitAnswer(t, at, "COMMITTED billing", `"offset":`)
		_, text, _ := strings.Cut(query(at, "COMMITTED billing"), `"offset":`)
		if _, err := fmt.Sscanf(text, "%d", &position); err != nil || position < acknowledged || position > acknowledged+1 {
			t.Fatalf("after %v: position %d, acknowledged %d, %v", signal, position, acknowledged, err)
		}
		old.Restart()
	}
}
