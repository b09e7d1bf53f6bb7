package combined

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// peerMirror is the name of the mirror that each of the two clusters has of the other one.
const peerMirror = "peer"

// These arguments of allowStop are no names of topics.
const (
	wholeMirror = "the whole mirror"
	allTopics   = "all topics"
)

var mirrorUser = &user{name: "mirror", rules: []string{"backup cluster"}}

// standby is the cluster that copies the scenario's cluster. A switchover exchanges the two.
type standby struct {
	*world                        // has only the cluster and the token of an administrator
	causes        map[string]int  // for which a copy may still stop, by the arguments of allowStop
	untiered      map[string]bool // the topics whose copies may have lost evicted records, or may wait because they are tiered
	promotedKept  []string        // the kept copies that the operator has promoted, whose groups the other cluster may have too
	hasFailedOver bool            // a promotion was forced
	isReturning   bool            // it is a former primary that is not fenced yet, so it must have no bridges
	hasWayBack    bool            // the primary has a mirror too
	quietSince    time.Time       // neither the steps nor a repair have changed anything since then
	demoted       time.Time       // the end of the last switchover
}

// connectStandby starts the standby, or points it at the cluster that has replaced its source.
func (w *world) connectStandby() {
	if !w.hasStandby {
		return
	}
	if w.standby == nil {
		brokers := []int{1, 1, 3}[w.variant>>8%3]
		s := newWorld(w.t, plan{brokers: brokers, topics: w.topics, isStandby: true}, w.journal)
		s.row = "standby"
		if w.hasTiers() {
			s.objects = membucket.New()
		}
		s.cluster = sim.StartRemote(w.t, s.clusterOptions())
		w.standby = &standby{world: s, causes: map[string]int{}, untiered: map[string]bool{}}
		localAdmin := &user{name: fmt.Sprint("local", w.stepCount), rights: mayAdminister} // a backup may have that of an earlier standby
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
		bridges := w.bridges
		if s.isReturning {
			bridges = ""
		}
		sim.Reload(s.cluster, bridges+mirrorOf(w.cluster))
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
	w.standby.upsets++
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

// localGroup matches the obstacles about a group of a former primary or of a replaced source, which the present source does not know.
var localGroup = regexp.MustCompile(`^group (\S+) does not follow the source, because a local group|^the local group (\S+) has offsets`)

// isAboutPromotedGroup reports whether a warning says that the name of a promoted copy's group is taken. Such a group stays
// with its copy, so it collides with its original after a restore has given the original a new id.
func (s *standby) isAboutPromotedGroup(warning string) bool {
	isNamed := func(topic string) bool { return strings.Contains(warning, "group "+topic+":") }
	return strings.Contains(warning, "a local group has that name") && slices.ContainsFunc(s.promotedKept, isNamed)
}

// repairsFor returns the commands with which an operator would make a mirror follow again.
func (s *standby) repairsFor(m *answer.Mirror) (commands []string) {
	if m.Standby.Stopped != "" {
		s.needCause(wholeMirror, m.Standby.Stopped)
		return []string{"MIRROR RESUME " + peerMirror}
	}
	for _, t := range m.Topics {
		mayStay := t.IsKept || slices.Contains(m.Standby.Kept, t.Name) && s.causes[allTopics] == 0
		differs := slices.ContainsFunc(m.Standby.Differences, func(d answer.Difference) bool { return d.Topic == t.Name })
		isWaiting := t.State == answer.MirrorWaiting && s.untiered[t.Name]
		modelled := slices.IndexFunc(s.topics, func(other *topic) bool { return other.name == t.Name })
		switch {
		case t.State == answer.MirrorStopped && (differs || !mayStay):
			s.needCause(t.Name, t.Error)
			commands = append(commands, "TOPIC DELETE "+t.Name)
		case !isWaiting || modelled < 0:
		case strings.Contains(t.Error, "delete the copy"):
			if !s.topics[modelled].wasUntiered {
				s.needCause(t.Name, t.Error)
			}
			commands = append(commands, "TOPIC DELETE "+t.Name)
		case strings.Contains(t.Error, "tier"):
			s.topics[modelled].wasUntiered = true
			commands = append(commands, "TOPIC ALTER "+t.Name+" tier=off accept_delete=true")
		}
	}
	for _, obstacle := range m.Standby.Obstacles {
		hasCause := s.hasFailedOver || s.causes[allTopics] > 0 || s.isAboutPromotedGroup(obstacle)
		if match := localGroup.FindStringSubmatch(obstacle); match != nil && hasCause {
			commands = append(commands, "GROUP DELETE "+match[1]+match[2])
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
	if m.CheckedSeconds > time.Since(s.quietSince).Seconds() {
		return fmt.Errorf("the last check has preceded the last change, and the mirror is %s: %s", m.State, m.Error)
	}
	repairs := s.repairsFor(&m)
	if len(repairs) > 0 {
		c.checkDoctorFinds("mirror", fmt.Sprintf("the mirror needs %q", repairs))
	}
	for _, command := range repairs {
		s.logf(nil, "standby", "%s", command)
		if err := c.command("%s", command); err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	if len(repairs) > 0 {
		s.quietSince = time.Now()
		return fmt.Errorf("the mirror has needed %q", repairs)
	}
	if m.Error != "" || len(m.Standby.Pending)+len(m.Standby.Obstacles) > 0 {
		return fmt.Errorf("the mirror reports %q, waits for %q, and has the obstacles %q", m.Error, m.Standby.Pending, m.Standby.Obstacles)
	}
	for _, t := range s.topics { // the topic of the concurrent clients may never be synced
		isSynced := func(copied answer.MirrorTopic) bool {
			return copied.Name == t.name && copied.State == answer.MirrorSynced
		}
		if !slices.ContainsFunc(m.Topics, isSynced) {
			return fmt.Errorf("the copy of %s is not synced: %+v", t.name, m.Topics)
		}
	}
	if s.causes[wholeMirror] == 0 { // the mirror has noticed the new source, and has replaced all copies
		delete(s.causes, allTopics)
	}
	return nil
}

// tendStandby waits until the mirror is synced, and checks that statement. It needs a settled primary.
func (w *world) tendStandby() {
	s := w.standby
	if s == nil {
		return
	}
	s.endFaults()
	s.quietSince = time.Now().Add(sourceDelay)
	if w.hasTiers() { // after a read that has waited for the object store, the mirror pauses several times as long
		_ = s.asAdmin(w.topics[0]).retry(s.tend)
	}
	s.insist(w.topics[0], "wait for the standby", s.tend)
	w.subscribe(s.world)
	for _, t := range w.topics {
		if !t.kind.volatile || s.upsets == 0 { // a restart empties a copy in memory
			t.eachPartition(func() { s.insist(t, "read the synced copy", checkCopy) })
		}
	}
}

// checkCopy checks that a copy has all that the model requires of the primary, and accepts no record.
func checkCopy(c *call) error {
	position, err := c.position()
	if err != nil {
		return err
	}
	records, err := getText(c)
	if err != nil {
		return err
	}
	c.topic.Read(records)
	c.topic.ReadCopiedPosition(position)
	if c.command("SEND %s unwanted", c.topic.log()) == nil {
		c.report(c.topic, model.Violation{Symptom: model.Unexpected, Detail: "both clusters accept records"})
	}
	return nil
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
		if hasModel || copied.State == answer.MirrorPromoted || copied.IsKept || slices.Contains(m.Standby.Kept, copied.Name) {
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
