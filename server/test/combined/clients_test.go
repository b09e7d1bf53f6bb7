package combined

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// The concurrent clients share one topic.
const (
	sharedTopic      = "shared"
	sharedPartitions = 3
)

// role is a row of the concurrent clients. Its clients run beside the steps of a scenario.
type role struct {
	name      string
	publishes bool
	queue     string                       // its group, if that shares records
	prepare   func(*call) error            // may be nil; it may be repeated
	start     func(*client) func() error   // returns the client's turn, which makes a few requests
	finished  func(*call, model.Log) error // may be nil; returns an error while records remain to be processed
}

func (r *role) clients() int {
	if r.queue != "" {
		return len(queueProtocols)
	}
	return 2
}

var roles = []*role{
	{name: "pipelining publishers", publishes: true, start: startPipelining},
	{name: "publishers with ids", publishes: true, start: startWithIDs},
	{name: "idempotent producers", publishes: true, start: startIdempotent},
	{name: "transactional producers", publishes: true, start: startTransactional},
	{name: "racing updates", prepare: createCounter, start: startRacing},
	following("subscribers", startSubscriber),
	following("polling readers", startPolling),
	following("waiting Kafka fetches", startFetcher),
	following("Kafka sessions in a rack", startInRack),
	sharingPartitions("text members", joinInText, joinInText),
	sharingPartitions("classic members", joinClassic, joinClassic),
	sharingPartitions("consumer members", joinAsConsumer, joinAsConsumer),
	sharingPartitions("mixed members", joinInText, joinAsConsumer),
	sharingPartitions("CONSUME members", joinWithConsume, joinWithConsume),
	sharingPartitions("CONSUME beside other members", joinWithConsume, joinInTextOrAsConsumer),
	copying("exactly-once copiers"),
	sharingRecords("unreliable workers", "none"),
	sharingRecords("workers by key", "key"),
}

// workload runs the concurrent clients of a scenario.
type workload struct {
	topic      *topic // only names the shared topic in reports
	clients    []*client
	tasks      sync.WaitGroup
	lastID     atomic.Int64
	isDraining atomic.Bool // the faults have ended: publishers stop, and the other clients behave well
	isStopped  atomic.Bool

	mu         sync.Mutex
	history    model.History
	violations []model.Violation // those that a client sees by itself
	counter    int64             // the highest acknowledged sequence of the racing updates
}

// client is a goroutine that keeps its connections until they fail.
type client struct {
	*call // on a world of its own, which has only the cluster and the tokens
	*rand.Rand
	load   *workload
	role   *role
	index  int // among the clients of its role
	wake   chan struct{}
	kafkas map[string]*kafkaConn // by what the broker leads or coordinates

	// Guarded by load.mu.
	lastErr      error
	hasRecovered bool // a turn has succeeded since the draining began
}

func (c *client) name() string     { return fmt.Sprint(c.role.name, " ", c.index) }
func (c *client) oneIn(n int) bool { return c.IntN(n) == 0 }

// misbehaves is oneIn until the draining begins.
func (c *client) misbehaves(n int) bool { return !c.load.isDraining.Load() && c.oneIn(n) }

func (l *workload) locked(use func(*model.History)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	use(&l.history)
}

func (c *client) violatef(symptom model.Symptom, format string, args ...any) {
	v := model.Violation{Symptom: symptom, Detail: c.name() + ": " + fmt.Sprintf(format, args...)}
	c.load.locked(func(*model.History) { c.load.violations = append(c.load.violations, v) })
}

func since(began time.Time) model.Span { return model.Span{Began: began, Ended: time.Now()} }

func (w *world) startClients() {
	if len(w.roles) == 0 {
		return
	}
	shared := &kind{name: sharedTopic, settings: "segment.time=5s"}
	if w.hasTiers() {
		shared.settings = "tier=on local.bytes=0 segment.time=5s"
	}
	shared.settings += " duplicate.window=1h"
	l := &workload{topic: newTopic(shared, 0)}
	l.topic.count = sharedPartitions
	l.topic.name = sharedTopic
	w.insist(l.topic, "create the topic", createTopic)
	for _, r := range w.roles {
		if r.prepare != nil {
			w.insist(l.topic, "prepare the "+r.name, r.prepare)
		}
		for index := range r.clients() {
			c := &client{load: l, role: r, index: index, wake: make(chan struct{}, 1)}
			c.Rand = rand.New(rand.NewPCG(w.variant, uint64(len(l.clients))))
			l.clients = append(l.clients, c)
		}
	}
	w.workload = l
	w.connectClients()
}

// connectClients starts the stopped clients at the scenario's present cluster. They keep only their history.
func (w *world) connectClients() {
	l := w.workload
	if l == nil {
		return
	}
	l.isStopped.Store(false)
	for _, c := range l.clients {
		own := &world{plan: plan{brokers: w.brokers}, t: w.t, cluster: w.cluster, tokens: maps.Clone(w.tokens)}
		c.call = own.asAdmin(l.topic)
		c.entry = c.IntN(w.brokers)
		c.kafkas = map[string]*kafkaConn{}
		l.tasks.Go(c.run)
	}
}

// wakeClients makes the clients take a turn now, so that their requests are in flight during a step and its fault.
func (w *world) wakeClients() {
	if w.workload == nil {
		return
	}
	for _, c := range w.workload.clients {
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
}

func (c *client) run() {
	defer c.close()
	turn := c.role.start(c)
	interval := time.Second // well within the session of a member
	if c.role.finished == nil {
		interval = 4 * time.Second
	}
	for !c.load.isStopped.Load() {
		isDraining := c.load.isDraining.Load()
		err := turn()
		c.endTurn(err, isDraining)
		if isDraining && err == nil && c.role.finished == nil {
			return
		}
		select {
		case <-c.wake:
		case <-time.After(interval):
		}
		pause(time.Duration(c.IntN(1000)) * time.Microsecond)
	}
}

func (c *client) endTurn(err error, isDraining bool) {
	if *showSteps && (err != nil || len(c.notes) > 0) {
		fmt.Printf("    %s %s at broker %d: %s: %v\n", time.Now().UTC().Format("04:05.000"), c.name(), c.broker().ID, strings.Join(c.notes, ", "), err)
	}
	c.notes = nil
	c.load.locked(func(*model.History) {
		c.lastErr = err
		c.hasRecovered = c.hasRecovered || isDraining && err == nil
	})
	if isMalformed(err) {
		c.violatef(model.Changed, "%v", err)
	}
	_, isResponse := errors.AsType[*answerError](err)
	if err != nil && (!isResponse || hasCode(err, notSentCode)) {
		c.useNextBroker()
		clear(c.kafkas)
	}
}

// atKafka sends requests without waiting in between, and returns the responses up to the first error. After an error, the
// next call looks the broker up again.
func (c *client) atKafka(key string, dial func() (*kafkaConn, error), requests ...kmsg.Request) (responses []kmsg.Response, err error) {
	conn := c.kafkas[key]
	if conn == nil {
		conn, err = dial()
		if err != nil {
			return nil, err
		}
		c.kafkas[key] = conn
	}
	responses, err = conn.askAll(requests...)
	if err != nil {
		_ = conn.Close()
		delete(c.kafkas, key)
	}
	return responses, err
}

func (c *client) atLeader(partition int, requests ...kmsg.Request) ([]kmsg.Response, error) {
	return c.atKafka(fmt.Sprint(partition), func() (*kafkaConn, error) { return c.leaderOf(partition) }, requests...)
}

func (c *client) atCoordinator(key string, keyType int8, request kmsg.Request) (kmsg.Response, error) {
	responses, err := c.atKafka(key, func() (*kafkaConn, error) { return c.findCoordinator(key, keyType) }, request)
	if err != nil {
		return nil, err
	}
	return responses[0], nil
}

// finishClients lets the clients process all records, stops them, and checks their history.
func (w *world) finishClients() {
	l := w.workload
	if l == nil {
		return
	}
	w.row = "concurrent clients"
	w.settle()
	l.isDraining.Store(true)
	w.insist(l.topic, "wait for each client to succeed", checkRecovered)
	var log model.Log
	w.insist(l.topic, "read the log", func(c *call) (err error) {
		log, err = c.readShared()
		return err
	})
	w.checkHistory(log) // a lost record explains more than the stall that it may cause
	for _, r := range w.roles {
		if r.finished != nil {
			w.insist(l.topic, "wait for the "+r.name, func(c *call) error {
				w.wakeClients()
				return r.finished(c, log)
			})
		}
		if r.queue == "" || l.haveAllWorked(r) {
			w.count(r.name)
		}
	}
	w.stopClients()
	w.checkHistory(log)
	w.insist(l.topic, "compare the replicas", comparingReplicas(sharedTopic))
	w.workload = nil
}

func checkRecovered(c *call) (err error) {
	c.wakeClients()
	c.workload.locked(func(*model.History) {
		for _, waiting := range c.workload.clients {
			if !waiting.hasRecovered {
				err = fmt.Errorf("%s: %v", waiting.name(), waiting.lastErr)
			}
		}
	})
	return err
}

// readShared returns the final log. It fails while a transaction hides a part of it.
func (c *call) readShared() (log model.Log, _ error) {
	for partition := range sharedPartitions {
		leader, err := c.leaderOf(partition)
		if err != nil {
			return nil, err
		}
		response, err := leader.ask(kafkaconn.Fetch(sharedTopic, int32(partition), 0))
		if err != nil {
			return nil, err
		}
		if part := response.(*kmsg.FetchResponse).Topics[0].Partitions[0]; part.LastStableOffset < part.HighWatermark {
			return nil, fmt.Errorf("a transaction is open at %d@%d", partition, part.LastStableOffset)
		}
		records, err := c.get(fmt.Sprint(sharedTopic, "/", partition))
		if err != nil {
			return nil, err
		}
		log = append(log, records)
	}
	return log, nil
}

func (w *world) checkHistory(log model.Log) {
	var found []model.Violation
	w.workload.locked(func(h *model.History) { found = append(h.Check(log), w.workload.violations...) })
	if len(found) > 0 {
		w.report(w.workload.topic, found[0])
	}
}

func (w *world) stopClients() {
	if w.workload != nil {
		w.workload.isStopped.Store(true)
		w.wakeClients()
		w.workload.tasks.Wait()
	}
}
