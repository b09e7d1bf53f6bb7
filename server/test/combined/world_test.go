package combined

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// All these times are those of the fake clock.
const (
	requestTimeout  = 6 * time.Second  // above the fixture's limit for a publish
	progressTimeout = 30 * time.Second // twice the longest failover in the manual
	faultTimeMax    = 40 * time.Second // keeps late requests within the window for duplicates
)

// world is a running scenario. Apart from a fuse, only the test's goroutine uses it.
type world struct {
	plan
	damage
	*journal
	t           *testing.T
	cluster     *testcluster.Cluster
	objects     *membucket.Bucket // nil without tiered topics; it outlasts the cluster
	nats        *natsServer       // nil without bridges
	standby     *standby          // may be nil
	bridges     string            // their section of the configuration
	tokens      map[*user]string
	rights      map[*user]rights
	pool        map[poolKey]pooled
	workload    *workload // nil unless concurrent clients run
	subscribers *subscribers
	lastID      int // the id of the newest record
	operated
	transactions []*transaction // since the last settle
	row          string         // the action that runs
}

// errAbandoned is the panic that ends a scenario after a finding.
var errAbandoned = errors.New("the scenario is abandoned")

func pause(d time.Duration) { <-time.After(d) }

func newWorld(t *testing.T, p plan, j *journal) *world {
	return &world{
		plan: p, journal: j, t: t, tokens: map[*user]string{}, rights: map[*user]rights{}, pool: map[poolKey]pooled{},
		subscribers: &subscribers{conns: map[*broker]net.Conn{}},
	}
}

// play runs a scenario in a bubble, up to its first finding.
func play(t *testing.T, p plan, j *journal) {
	w := newWorld(t, p, j)
	defer func() {
		cause := recover()
		if err, _ := cause.(error); cause != nil && !errors.Is(err, errAbandoned) {
			panic(cause)
		}
		w.close()
	}()
	w.setUp()
	if len(p.drills) > 0 {
		w.runDrills()
		w.switchOver()
		return
	}
	w.failOverQueues()
	for _, s := range p.steps {
		w.runStep(s)
	}
	w.endFaults()
	pause(5 * time.Second) // for retention, expiry and the cleaner
	w.audit(nil)
	w.rebuild()
	w.audit(readers)
	w.finishClients()
	w.auditStandby()
	w.finish()
	w.compareReplicas()
}

func (w *world) clusterOptions() testcluster.Options {
	setDefaults := func(b *testcluster.Broker) {
		for _, t := range w.topics {
			b.Setenv(t.kind.defaults...)
		}
	}
	return testcluster.Options{
		Brokers: w.brokers, Alone: w.brokers == 1, Kafka: true, WebSocket: true, Racks: true, Prepare: setDefaults,
		Auth: provider{}, Bucket: w.objects, Env: []string{"TRUNKLINE_TIER_DELETE_DELAY=12s"},
	}
}

func (w *world) startCluster() {
	if w.objects == nil && w.hasTiers() {
		w.objects = membucket.New()
	}
	w.cluster = sim.Start(w.t, w.clusterOptions())
	clear(w.tokens)
	clear(w.pool)
	for _, u := range users {
		if u == admin || slices.Contains(w.users, u) {
			w.addUser(u)
		}
	}
	w.connectStandby()
}

func (w *world) setUp() {
	w.startCluster()
	for _, t := range w.topics {
		w.insist(t, "create the topic", createTopic)
		w.equip(t)
	}
	for _, t := range w.origins() {
		w.insist(t, "create the stream with a source", createCollector)
		if w.chainOf(t) != nil {
			w.insist(t, "create the second stream with a source", createChain)
		}
	}
	if len(w.origins()) > 0 {
		pause(time.Second) // until the sources have chosen their starts
	}
	if slices.ContainsFunc(w.topics, func(t *topic) bool { return t.has(withBridges) }) {
		w.startNATS()
		w.startBridges()
	}
	w.startClients()
	w.settle()
}

// equip prepares a topic that was created or restored.
func (w *world) equip(t *topic) {
	w.insist(t, "read the retention", readRetention)
	if t.has(withWorkers) {
		w.insist(t, "create the workers", createWorkers)
	}
	if t.has(withShareGroup) {
		w.insist(t, "create the share group", createShareGroup)
	}
}

func (w *world) close() {
	if w.cluster == nil {
		return
	}
	w.awaitFault()
	if *showLogs {
		for _, b := range w.cluster.Brokers {
			fmt.Printf("log of broker %d:\n%s\n", b.ID, b.Log())
		}
	}
	w.repair()
	w.closeStandby()
	testcluster.Kill(w.cluster.Brokers...)
	w.stopClients()
	w.subscribers.reset()
	if w.nats != nil {
		w.nats.close()
	}
}

func (w *world) runStep(s step) {
	w.stepCount++
	pause(s.idle)
	s.topic.useKey(s.key)
	if s.strike != nil {
		w.arm(s)
	}
	if s.strike != nil || s.number%3 == 0 {
		w.wakeClients()
	}
	w.allowLossOfMemory(s.strike) // for what the step reads
	w.perform(s)
	w.disturbStandby(s)
	w.allowLossOfMemory(s.strike) // for what it has written
	switch {
	case s.ending == endFaultsAndAudit:
		w.audit(nil)
	case s.ending == endFaults || time.Since(w.since) > faultTimeMax:
		w.endFaults()
	}
}

func (w *world) allowLossOfMemory(s *strike) {
	for _, t := range w.topics {
		if s != nil && s.fault.kills && t.kind.volatile {
			t.AllowLoss()
		}
	}
}

// perform makes the request of a step. It retries as long as the request is promised to succeed.
func (w *world) perform(s step) {
	w.row = s.action.name
	if s.action.procedure != "" {
		w.upsets++
	}
	c := &call{world: w, step: s}
	err := c.attempt()
	waits := s.patient || len(w.active) == 0
	if err == nil || !waits || !c.isAllowed() || !w.mustProgress(s.action, s.topic) {
		return
	}
	if err := c.retry((*call).attempt); err != nil {
		w.report(s.topic, model.Violation{Symptom: model.Stalled, Detail: err.Error()})
	}
}

// applies reports whether the step still fits its topic and the cluster, which procedures change.
func (c *call) applies() bool {
	hasBrokers := c.action.brokers == 0 || c.action.brokers == c.brokers
	return hasBrokers && (c.topic.count == 1 || !c.action.narrow)
}

// attempt runs the action once, and reports the violations that this shows.
func (c *call) attempt() error {
	c.notes = nil
	c.producer = nil
	if c.key != "" {
		c.topic.useKey(c.key)
	}
	allowed := c.isAllowed()
	event := c.logf(c.topic, c.action.name, "as %s at broker %d", c.user.name, c.broker().ID)
	if c.action.global {
		event.topic = nil
	}
	pairs := c.duePairs()
	err := errNothingToDo
	if c.applies() {
		err = c.action.run(c)
	}
	c.awaitFault()
	if err == nil {
		c.keepConnections()
	}
	c.close()
	if c.shape != nil {
		event.rows = append(event.rows, c.shape.name)
	}
	if err != nil {
		c.notef("%.160v", err)
	}
	event.result = strings.Join(c.notes, ", ")
	switch {
	case errors.Is(err, errNothingToDo):
		event.isIdle = true
		err = nil
	case isMalformed(err):
		c.report(c.topic, model.Violation{Symptom: model.Changed, Detail: err.Error()})
	case err == nil && !allowed:
		c.report(c.topic, model.Violation{Symptom: model.Unauthorised, Detail: "a request of " + c.user.name + " has succeeded"})
	case err == nil && c.pinned: // only the steps of the plan count for their rows
	case err == nil:
		c.count(event.rows...)
		c.count(c.topic.kind.name, c.user.name)
		c.topic.usedRows[c.action.name] = true
		c.count(pairs...)
	case !allowed && (isRefusal(err) || strings.Contains(err.Error(), "NOT_ALLOWED")):
		event.isIdle = true
	default:
		c.doubtful = true
	}
	c.collect(c.topic)
	return err
}

// retry repeats a request that has failed, at one broker after the other. After progressTimeout, it returns the
// different errors.
func (c *call) retry(request func(*call) error) error {
	defer c.close()
	var texts []string
	deadline := time.Now().Add(progressTimeout)
	for wait := 50 * time.Millisecond; time.Now().Before(deadline); wait = min(2*wait, 3*time.Second) {
		pause(wait)
		c.useNextBroker()
		err := request(c)
		if err == nil {
			return nil
		}
		texts = slices.DeleteFunc(texts, func(text string) bool { return text == err.Error() })
		texts = append(texts, err.Error())
	}
	return errors.New(strings.Join(texts[max(0, len(texts)-3):], " | "))
}

// insist makes a request as the administrator, without which the scenario cannot continue. If it fails, the faults end.
func (w *world) insist(t *topic, what string, request func(*call) error) {
	c := w.asAdmin(t)
	defer c.close()
	err := request(c)
	if err != nil && (w.fuse != nil || len(w.recent) > 0) {
		w.logf(t, what, "fails: %.160v", err)
		w.doubtful = true
		w.settle()
	}
	if err != nil {
		err = c.retry(request)
	}
	if err != nil {
		w.report(t, model.Violation{Symptom: model.Stalled, Detail: what + ": " + err.Error()})
	}
	w.collect(t)
}

func (w *world) collect(t *topic) {
	for _, v := range t.Violations() {
		w.report(t, v)
	}
}

// report notes a finding, and abandons the scenario.
func (w *world) report(t *topic, v model.Violation) {
	if *showStacks {
		_ = pprof.Lookup("goroutine").WriteTo(os.Stdout, 1) // the finding is printed in any case
	}
	w.finding = &finding{Violation: v, topic: t, row: w.row, brokers: w.brokers, history: w.historyOf(t)}
	panic(errAbandoned)
}
