package combined

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// peerMirror is the name of the mirror that each of the two clusters has of the other one.
const peerMirror = "peer"

// checkTime is the time in which a mirror checks its source again.
const checkTime = 2500 * time.Millisecond

// These arguments of allowStop are no names of topics.
const (
	wholeMirror = "the whole mirror"
	allTopics   = "all topics"
)

var (
	mirrorUser = &user{name: "mirror", rules: []string{"backup cluster"}}
	localAdmin = &user{name: "local", rights: mayAdminister}
)

// standby is the cluster that copies the scenario's cluster. A switchover exchanges the two.
type standby struct {
	*world                    // has only the cluster and the token of an administrator
	causes     map[string]int // for which a copy may still stop, by the arguments of allowStop
	hasWayBack bool           // the primary has a mirror too
	demoted    time.Time      // the end of the last switchover
}

// connectStandby starts the standby, or points it at the cluster that has replaced its source.
func (w *world) connectStandby() {
	if !w.hasStandby {
		return
	}
	if w.standby == nil {
		brokers := []int{1, 1, 3}[w.variant>>8%3]
		s := newWorld(w.t, plan{brokers: brokers, topics: w.topics}, w.journal)
		s.row = "standby"
		s.cluster = sim.StartRemote(w.t, testcluster.Options{
			Brokers: brokers, Alone: brokers == 1, Kafka: true, WebSocket: true, Racks: true, Auth: provider{},
		})
		w.standby = &standby{world: s, causes: map[string]int{}}
		s.addUser(localAdmin)
		s.tokens[admin] = s.tokens[localAdmin]
	}
	w.addUser(mirrorUser)
	sim.Connect(w.cluster, w.standby.cluster)
	w.configure()
}

// configure gives both clusters the same bridges, and their mirrors.
func (w *world) configure() {
	mirrorOf := func(source *testcluster.Cluster) string {
		return fmt.Sprintf("mirrors: [{name: %s, trunkline: %q, token: %q}]\n", peerMirror, source.URL(), w.tokens[mirrorUser])
	}
	config := w.bridges
	if s := w.standby; s != nil {
		sim.Reload(s.cluster, w.bridges+mirrorOf(w.cluster))
		if s.hasWayBack {
			config += mirrorOf(s.cluster)
		}
	}
	sim.Reload(w.cluster, config)
}

func (w *world) closeStandby() {
	if w.standby != nil {
		w.standby.close()
	}
}

// disturbStandby lets a broker of the standby lose power after a few of the steps.
func (w *world) disturbStandby(after step) {
	if w.standby == nil || after.number%40 != 0 {
		return
	}
	b := w.standby.cluster.Brokers[after.entry%w.standby.brokers]
	w.logf(nil, "standby", "its broker %d loses power", b.ID)
	testcluster.PowerLoss(b)
	b.Start()
}

// allowStop notes a cause for which the copy of a topic, the copies of all topics or the whole mirror may stop once.
func (w *world) allowStop(what string) {
	if w.standby != nil {
		w.standby.causes[what]++
	}
}

// needCause reports a stop that the scenario does not explain.
func (s *standby) needCause(what, stop string) {
	s.logf(nil, "standby", "%s has stopped: %s", what, stop)
	isVolatile := slices.ContainsFunc(s.topics, func(t *topic) bool { return t.name == what && t.kind.volatile })
	switch {
	case isVolatile, what != wholeMirror && s.causes[allTopics] > 0:
	case s.causes[what] > 0:
		s.causes[what]--
	default:
		s.report(s.topics[0], model.Violation{Symptom: model.WrongResult, Detail: what + " has stopped without a cause: " + stop})
	}
}

// leftOver matches the warning about a group or user of a source that was replaced.
var leftOver = regexp.MustCompile(`^the source lacks (group|user) (\S+), and has no record`)

// repairsFor returns the commands with which an operator would make a mirror follow again.
func (s *standby) repairsFor(m *answer.Mirror) (commands []string) {
	if m.Standby.Stopped != "" {
		s.needCause(wholeMirror, m.Standby.Stopped)
		return []string{"MIRROR RESUME " + peerMirror}
	}
	for _, t := range m.Topics {
		mayStay := t.IsKept || slices.Contains(m.Standby.Kept, t.Name) && s.causes[allTopics] == 0
		if t.State == answer.MirrorStopped && !mayStay {
			s.needCause(t.Name, t.Error)
			commands = append(commands, "TOPIC DELETE "+t.Name)
		}
	}
	for _, warning := range m.Warnings {
		if match := leftOver.FindStringSubmatch(warning); match != nil {
			s.needCause(match[2], warning)
			commands = append(commands, strings.ToUpper(match[1])+" DELETE "+match[2])
		}
	}
	return commands
}

// tend repairs the mirror, and returns an error unless all copies follow.
func (s *standby) tend(c *call) error {
	var m answer.Mirror
	if err := c.query("MIRROR INFO "+peerMirror, &m); err != nil {
		return err
	}
	if m.Standby == nil {
		return fmt.Errorf("the mirror has no role: %s", m.Error)
	}
	repairs := s.repairsFor(&m)
	for _, command := range repairs {
		if err := c.command("%s", command); err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	if len(repairs) > 0 {
		pause(checkTime) // the status is that of the last check
		return fmt.Errorf("the mirror has needed %q", repairs)
	}
	if m.Error != "" || len(m.Standby.Pending)+len(m.Standby.Obstacles) > 0 {
		return fmt.Errorf("the mirror reports %q, waits for %q, and has the obstacles %q", m.Error, m.Standby.Pending, m.Standby.Obstacles)
	}
	if s.causes[wholeMirror] == 0 { // the mirror has noticed the new source, and has replaced all copies
		delete(s.causes, allTopics)
	}
	return nil
}

// tendStandby needs a healthy primary.
func (w *world) tendStandby() {
	if s := w.standby; s != nil {
		s.insist(w.topics[0], "wait for the standby", s.tend)
		w.subscribe(s.world)
	}
}

// switchOver makes the standby the scenario's cluster, and the primary its standby.
func (w *world) switchOver() {
	s := w.standby
	if s == nil {
		return
	}
	w.row = "switchover"
	w.settle()
	w.insist(w.topics[0], "abort the open transactions", abortTransactions)
	pause(checkTime)
	w.tendStandby()
	if !s.hasWayBack {
		s.hasWayBack = true
		w.configure()
	}
	w.insist(w.topics[0], "wait for the way back", checkWayBack)
	w.insist(w.topics[0], "compare the copies", compareCopies)
	w.logf(nil, w.row, "to a cluster with %d brokers", s.brokers)
	if err := w.runSwitchover(); err != nil {
		w.report(w.topics[0], model.Violation{Symptom: model.Stalled, Detail: err.Error()})
	}
	w.cluster, s.cluster = s.cluster, w.cluster
	w.brokers, s.brokers = s.brokers, w.brokers
	s.tokens[admin] = w.tokens[admin]
	s.demoted = time.Now()
	clear(s.causes)
	clear(w.pool)
}

// abortTransactions ends those that drills and concurrent clients have left, for whose timeouts the fence would wait.
func abortTransactions(c *call) error {
	var list answer.Transactions
	err := c.query("TXN LIST", &list)
	for _, x := range list.Transactions {
		err = errors.Join(err, c.command("TXN ABORT %s", x.ID))
	}
	return err
}

func checkWayBack(c *call) error {
	var m answer.Mirror
	err := c.query("MIRROR INFO "+peerMirror, &m)
	if err == nil && m.State != answer.MirrorIdle && m.State != answer.MirrorPromoted {
		return fmt.Errorf("the mirror is %s: %s", m.State, m.Error)
	}
	return err
}

func (w *world) runSwitchover() error {
	ctx, cancel := context.WithTimeout(w.t.Context(), progressTimeout)
	defer cancel()
	var clients []*trunkline.Client
	for _, side := range []*world{w.standby.world, w} {
		client, err := side.asAdmin(w.topics[0]).dialClient(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }() // the command has its outcome
		clients = append(clients, client)
	}
	options := trunkline.SwitchoverOptions{Progress: w.writeDuringSwitchover}
	result, err := clients[0].SwitchOver(ctx, peerMirror, clients[1], options)
	if errors.Is(err, trunkline.ErrDiverged) {
		return fmt.Errorf("%w: %+v", err, result.Differences)
	}
	return err
}

// writeDuringSwitchover gives the bridges work directly before each step, so that the fence meets records in flight.
func (w *world) writeDuringSwitchover(next string, reasons []string) {
	if len(reasons) > 0 || len(w.drills) > 0 {
		return
	}
	for _, t := range w.topics {
		w.writeToImport(t)
		if strings.HasPrefix(next, "fence") {
			w.perform(step{action: writers[0], topic: t, user: admin, shape: ordinary, key: keys[0]})
		}
	}
	w.row = "switchover"
}

func (w *world) writeToImport(t *topic) {
	for _, a := range writers {
		if t.has(a.parts & withImport) {
			w.perform(step{action: a, topic: t, user: admin, shape: ordinary, key: keys[0]})
		}
	}
}

// compareCopies checks that the standby has the records of the topics without a model, such as those of drills, dead letters
// and concurrent clients. It leaves out compacted topics, because each cluster cleans by itself.
func compareCopies(c *call) error {
	other := c.standby.asAdmin(c.topic)
	defer other.close()
	var m answer.Mirror
	if err := other.query("MIRROR INFO "+peerMirror, &m); err != nil {
		return err
	}
	for _, copied := range m.Topics {
		hasModel := slices.ContainsFunc(c.topics, func(t *topic) bool { return t.name == copied.Name })
		if hasModel || copied.IsKept || slices.Contains(m.Standby.Kept, copied.Name) {
			continue
		}
		var info struct{ Settings object }
		if err := c.query("TOPIC INFO "+copied.Name, &info); err != nil {
			return err
		}
		if strings.Contains(fmt.Sprint(info.Settings["cleanup"]), "compact") {
			continue
		}
		for partition := range copied.Partitions {
			if err := compareLog(c, other, fmt.Sprint(copied.Name, "/", partition)); err != nil {
				return err
			}
		}
	}
	return nil
}

func compareLog(primary, standby *call, log string) error {
	want, err := primary.get(log)
	if err != nil {
		return err
	}
	got, err := standby.get(log)
	if err == nil && !reflect.DeepEqual(got, want) {
		return fmt.Errorf("%s has %d records, and its copy %d: %.200q and %.200q", log, len(want), len(got), valuesOf(want), valuesOf(got))
	}
	return err
}

// auditStandby runs the last audit on the promoted standby, and returns to the first cluster.
func (w *world) auditStandby() {
	if w.standby == nil {
		return
	}
	w.switchOver()
	w.audit(readers)
	w.checkUsers()
	w.finish()
	w.compareReplicas()
	w.switchOver()
	w.audit(nil)
	w.checkUsers()
}

// checkUsers writes and reads as each user, which must succeed exactly if its rules allow it.
func (w *world) checkUsers() {
	for _, t := range w.topics {
		for _, u := range w.users {
			w.perform(step{action: writers[0], topic: t, user: u, shape: ordinary, key: keys[0]})
			w.perform(step{action: readers[0], topic: t, user: u})
		}
	}
}
