package combined

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// The source, the stream's own transform and republishing each put a token before the subject.
const (
	storedPrefix      = "stored.copied."
	republishedPrefix = "seen."
)

// collector is the stream that has a topic as its source, and republishes its records.
type collector struct {
	stored []model.Record // at the last audit
}

func (t *topic) collectorName() string { return "all_" + t.firstName }

func (t *topic) collectorConfig() object {
	return object{
		"name":              t.collectorName(),
		"max_msg_size":      cmp.Or(t.sizeLimit, -1),
		"sources":           []object{{"name": t.name, "subject_transforms": []object{{"src": ">", "dest": "copied.>"}}}},
		"subject_transform": object{"src": "copied.>", "dest": storedPrefix + ">"},
		"republish":         object{"src": "stored.>", "dest": republishedPrefix + "stored.>"},
	}
}

func (w *world) origins() []*topic {
	return filter(w.topics, func(t *topic) bool { return t.has(withSource) })
}

// createCollector prefers the operator as the owner, so that a change of rules pauses the source and the republishing.
func createCollector(c *call) error {
	if c.tokens[operator] != "" {
		c.user = operator
	}
	if err := c.api("STREAM.CREATE."+c.topic.collectorName(), c.topic.collectorConfig(), nil); err != nil {
		return err
	}
	_, err := c.awaitSource(c.topic.collectorName()) // records that are deleted before its start would be no gap
	return err
}

// adoptCollector makes the step's user the owner, and the topic with its present name the source.
func adoptCollector(c *call) error {
	return c.api("STREAM.UPDATE."+c.topic.collectorName(), c.topic.collectorConfig(), nil)
}

func moveCollector(c *call) error { return c.movePartition(c.topic.collectorName() + "/0") }

// sourceInfo is the state of a source in STREAM.INFO.
type sourceInfo struct {
	Lag, Missed, Rewinds int
	Error                struct{ Description string }
}

// awaitSource returns an error unless the source has read all records.
func (c *call) awaitSource(stream string) (sourceInfo, error) {
	var info struct{ Sources [1]sourceInfo }
	err := c.api("STREAM.INFO."+stream, nil, &info)
	source := info.Sources[0]
	isWaiting := source.Error.Description != "" && !strings.Contains(source.Error.Description, "gap at")
	if err == nil && (source.Lag > 0 || isWaiting) {
		err = fmt.Errorf("the source reports %+v", source)
	}
	return source, err
}

// sourceDelay is the time in which a source learns of new records, so that its lag must count them.
const sourceDelay = 100 * time.Millisecond

// auditSources needs a healthy cluster.
func (w *world) auditSources() {
	for _, t := range w.origins() {
		w.row = "audit of the source"
		pause(sourceDelay)
		w.insist(t, "wait for the source", checkCollector)
		if w.chainOf(t) != nil {
			pause(sourceDelay)
			w.insist(t, "wait for the second source", checkChain)
		}
	}
}

func checkCollector(c *call) error {
	t := c.topic
	republished := c.subscribers.received(t) // first, because the stream may still grow
	source, err := c.awaitSource(c.topic.collectorName())
	if err != nil {
		return err
	}
	stored, err := c.get(t.collectorName())
	if err != nil {
		return err
	}
	for i, r := range t.collector.stored {
		if i >= len(stored) || stored[i].ID != r.ID || stored[i].Offset != r.Offset {
			c.report(t, model.Violation{Symptom: model.Lost, Detail: fmt.Sprintf("the stream with the source has lost record %d", r.ID)})
		}
	}
	t.collector.stored = stored
	c.checkRepublished(republished, stored)
	events := model.Source{
		MayMiss:   source.Missed > 0 || isStream(t.kind) || t.kind.limits.Compacted || t.kind.volatile,
		IsRewound: source.Rewinds > 0,
	}
	originals := c.originalsOf(stored)
	var missing []int
	for _, log := range t.logs {
		missing = append(missing, log.ReadSourced(t.recordsOf(log, originals), events)...)
	}
	c.collect(t)
	if len(missing) > 0 {
		c.misreportf(t, "the stream lacks the records %v, and its source reports %+v", missing, source)
	}
	return nil
}

// originalsOf undoes the changes of the source. It leaves out the records of reuseOffsets, which the model does not have.
func (c *call) originalsOf(stored []model.Record) (all []model.Record) {
	for _, r := range stored {
		source := strings.Fields(r.Headers["Nats-Stream-Source"])
		if len(source) != 5 || !strings.HasPrefix(source[0], c.topic.firstName) || r.Subject != storedPrefix+source[4] {
			detail := fmt.Sprintf("the copy of record %d has the subject %q and the source %q", r.ID, r.Subject, source)
			c.report(c.topic, model.Violation{Symptom: model.Changed, Detail: detail})
		}
		r.Offset = offsetOf(number(source[1]))
		if r.Key == r.Subject { // the default key follows the subject
			r.Key = source[4]
		}
		r.Subject = source[4]
		r.Timestamp = 0
		if string(r.Value) != lostValue {
			all = append(all, r)
		}
	}
	return all
}

// republication is a message that a subscriber has received. Its offset is that in the stream.
type republication struct {
	model.Record
	cluster *testcluster.Cluster
	broker  *broker
	arrival time.Time
}

// subscribers have a subscription to the republished messages at each broker, including those of the standby.
type subscribers struct {
	tasks sync.WaitGroup

	mu       sync.Mutex
	conns    map[*broker]net.Conn // those that are open; guarded by mu
	messages []republication      // guarded by mu
}

// subscribe connects to each broker of a side that has no subscriber, because the broker has restarted for example.
func (w *world) subscribe(side *world) {
	if len(w.origins()) == 0 {
		return
	}
	for entry := range side.brokers {
		side.insist(w.topics[0], "subscribe to republished messages", func(c *call) error {
			c.entry = entry
			return w.subscribers.connect(c)
		})
	}
}

func (s *subscribers) connect(c *call) error {
	at := republication{cluster: c.cluster, broker: c.broker()}
	s.mu.Lock()
	_, isConnected := s.conns[at.broker]
	s.mu.Unlock()
	if isConnected {
		return nil
	}
	socket, err := c.cluster.DialContext(c.t.Context(), "tcp", at.broker.Address)
	if err != nil {
		return err
	}
	conn := greetAsLibrary(socket, c.tokens[admin])
	conn.send("SUB " + republishedPrefix + "> 2")
	if conn.err != nil {
		_ = socket.Close()
		return conn.err
	}
	_ = socket.SetDeadline(time.Time{})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns[at.broker] = socket
	s.tasks.Go(func() { s.receive(conn, at) })
	return nil
}

// receive returns when the connection has ended. at has the place of the subscriber.
func (s *subscribers) receive(conn *textConn, at republication) {
	f, err := conn.readFrame()
	for ; err == nil; f, err = conn.readFrame() {
		switch f.word(0) {
		case "PING":
			_, _ = io.WriteString(conn.conn, "PONG\r\n") // the next read fails too
		case "HMSG":
			at.Record = decodeText(0, f.header, f.body)
			at.Offset = number(at.Headers["Nats-Sequence"]) - 1
			at.Subject = strings.TrimPrefix(f.word(1), republishedPrefix)
			at.arrival = time.Now()
			s.mu.Lock()
			s.messages = append(s.messages, at)
			s.mu.Unlock()
		}
	}
	_ = conn.conn.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, at.broker)
}

func (s *subscribers) received(origin *topic) []republication {
	s.mu.Lock()
	defer s.mu.Unlock()
	return filter(s.messages, func(m republication) bool { return m.Headers["Nats-Stream"] == origin.collectorName() })
}

// reset ends the subscriptions, and discards their messages.
func (s *subscribers) reset() {
	s.mu.Lock()
	conns := s.conns
	s.conns = map[*broker]net.Conn{}
	s.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close()
	}
	s.tasks.Wait()
	s.messages = nil
}

func (c *call) checkRepublished(messages []republication, stored []model.Record) {
	byOffset := map[int64][]republication{}
	for _, m := range messages {
		fail := func(symptom model.Symptom, what string) {
			detail := fmt.Sprintf("record %d was republished at broker %d with the sequence %d, %s", m.ID, m.broker.ID, m.Offset+1, what)
			c.report(c.topic, model.Violation{Symptom: symptom, Detail: detail})
		}
		isStored := func(r model.Record) bool {
			return r.Offset == m.Offset && r.Subject == m.Subject && r.Headers[idHeader] == m.Headers[idHeader] && bytes.Equal(r.Value, m.Value)
		}
		isRepeated := func(earlier republication) bool { return earlier.broker == m.broker || earlier.cluster != m.cluster }
		switch {
		case m.cluster != c.cluster && m.arrival.After(c.standby.demoted):
			fail(model.Unexpected, "by the standby")
		case !slices.ContainsFunc(stored, isStored):
			fail(model.Unexpected, "but the stream has no such message")
		case slices.ContainsFunc(byOffset[m.Offset], isRepeated):
			fail(model.Duplicated, "for the second time")
		}
		byOffset[m.Offset] = append(byOffset[m.Offset], m)
	}
}

// finishSources checks that a healthy cluster copies a new record, and republishes it at each broker.
func (w *world) finishSources() {
	for _, t := range w.origins() {
		w.perform(step{action: writers[0], topic: t, user: admin, shape: ordinary, key: keys[0]})
		w.auditSources()
		w.insist(t, "wait for the republishing", func(*call) error {
			last := t.collector.stored[len(t.collector.stored)-1]
			received := filter(w.subscribers.received(t), func(m republication) bool { return m.Offset == last.Offset })
			if len(received) != w.brokers {
				return fmt.Errorf("%d subscribers have received record %d", len(received), last.ID)
			}
			return nil
		})
		w.insist(t, "compare the replicas", comparingReplicas(t.collectorName()))
	}
}
