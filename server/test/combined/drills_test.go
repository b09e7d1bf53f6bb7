package combined

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// drill is a row for a promise that needs an exact sequence of requests, which random steps rarely make. It starts in a
// healthy cluster, and returns the part that runs after a failover or a restart.
type drill struct {
	name string
	run  func(*script) (resume func())
}

var backupDrills = []*drill{{"incremental backup", drillBackup}, {"partitioner settings", drillPartitionerSettings}}

var drills = slices.Concat(calmDrills, faultDrills)

// faultDrills inject faults themselves, so each has three brokers and an object store of its own.
var faultDrills = []*drill{
	{"single survivors", drillElections},
	{"stalled removals", drillStalledRemovals},
	{"stalled coordinators", drillStalledCoordinators},
	{"shared journal", drillJournal},
	{"evicted records", drillTiering},
	{"mirrored stream", drillMirror},
}

// calmDrills can share a cluster.
var calmDrills = []*drill{
	{"start positions", drillStartPositions},
	{"group administration", drillGroupAdministration},
	{"text handover", drillTextHandover},
	{"consumer handover", drillConsumerHandover},
	{"classic generations", drillClassicGenerations},
	{"redeliveries", drillRedeliveries},
	{"flow control", drillFlowControl},
	{"interest", drillInterest},
	{"exact limits", drillLimits},
	{"full stream", drillFullStream},
	{"expiry", drillExpiry},
	{"exact compaction", drillCompaction},
	{"field search", drillSearch},
	{"due times", drillDueTimes},
	{"producer sequences", drillSequences},
	{"zombie producer", drillZombie},
	{"pending offset", drillPendingOffset},
	{"stale transactions", drillStaleTransactions},
	backupDrills[0],
	backupDrills[1],
	{"revocation", drillRevocation},
	{"missing permissions", drillPermissions},
	{"missing actions", drillActions},
	{"overlapping rebalances", drillOverlappingRebalances},
	{"staggered redeliveries", drillStaggeredRedeliveries},
	{"staggered timeouts", drillStaggeredTimeouts},
	{"repeating schedules", drillRepeatingSchedules},
	{"staggered retention", drillRetention},
}

// runDrills needs a new cluster, in which no leader moves by itself.
func (w *world) runDrills() {
	w.insist(w.topics[0], "start the coordinators", func(c *call) error { return ignore(c.command("GROUP CREATE first"), "GROUP_EXISTS") })
	pause(time.Second)
	w.settle()
	sim.LoseAllUnsynced(w.cluster)
	var rests []func()
	for i, d := range w.drills {
		t := newTopic(&kind{name: "drill"}, 0)
		t.name = groupOf(d.name)
		s := &script{call: w.asAdmin(t), name: t.name}
		s.entry = i
		s.number = int(w.variant >> 40)
		defer s.close()
		w.row = d.name
		resume := d.run(s)
		rests = append(rests, func() {
			w.row = d.name
			s.useNextBroker()
			resume()
			w.count(d.name)
		})
	}
	victims := w.cluster.Brokers
	if w.variant%2 == 0 {
		victims = []*broker{victims[w.variant/2%uint64(w.brokers)]}
	}
	for _, b := range victims {
		w.logf(nil, "shutdown", "of broker %d, clean: %t", b.ID, w.variant%5 == 0)
		w.shutDown(b, w.variant%5 == 0)
	}
	pause(time.Second)
	w.cluster.StartAll()
	w.settle()
	for _, rest := range rests {
		rest()
	}
}

// script is the client of a drill. Its methods report every unexpected result. In their texts, # stands for its name.
type script struct {
	*call
	name string // of its topic, its group and its transactional id
}

func (s *script) expand(text string) string { return strings.ReplaceAll(text, "#", s.name) }

// as returns another client. Its connections end with the cluster.
func (s *script) as(u *user) *script {
	other := &script{call: &call{world: s.world, step: s.step}, name: s.name}
	other.user = u
	return other
}

// must retries a request until it succeeds.
func (s *script) must(what string, request func() error) {
	event := s.logf(s.topic, what, "")
	err := request()
	if err != nil {
		event.result = err.Error()
		err = s.retry(func(*call) error { return request() })
	}
	if err != nil {
		s.report(s.topic, model.Violation{Symptom: model.Stalled, Detail: what + ": " + err.Error()})
	}
}

// expect compares two values as they are printed.
func (s *script) expect(what string, got, want any) {
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.report(s.topic, model.Violation{Symptom: model.WrongResult, Detail: fmt.Sprintf("%s: got %v, want %v", what, got, want)})
	}
}

// mustFail retries a request until its error contains one of some texts. It must never succeed.
func (s *script) mustFail(what string, request func() error, texts ...string) {
	s.must(what, func() error {
		err := request()
		s.expect(what+" fails", err != nil, true)
		if slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) }) {
			return nil
		}
		return err
	})
}

func (s *script) commanding(command string) func() error {
	return func() error { return s.command("%s", s.expand(command)) }
}

func (s *script) calling(request string, body object) func() error {
	return func() error { return s.api(s.expand(request), body, nil) }
}

func (s *script) asking(request kmsg.Request) func() error {
	return func() error {
		_, err := s.tryKafka(request)
		return err
	}
}

func (s *script) do(commands ...string) {
	for _, command := range commands {
		s.must(command, s.commanding(command))
	}
}

func (s *script) rejects(code string, commands ...string) {
	for _, command := range commands {
		s.mustFail(command, s.commanding(command), code)
	}
}

func (s *script) jetStream(request string, body object) {
	s.must(request, s.calling(request, body))
}

// configure creates or updates the stream.
func (s *script) configure(verb string, config object) {
	config["name"] = s.name
	config["subjects"] = []string{s.name + ".>"}
	s.jetStream("STREAM."+verb+".#", config)
}

// publishing returns a request for a value whose first letter is the last token of its subject. Headers are names and values.
func (s *script) publishing(value string, headers ...string) func() error {
	all := map[string]string{}
	for pair := range slices.Chunk(headers, 2) {
		all[pair[0]] = s.expand(pair[1])
	}
	return func() error {
		_, err := s.library().publish(s.name+"."+value[:1], all, []byte(value))
		return err
	}
}

func (s *script) put(values string, headers ...string) {
	for value := range strings.FieldsSeq(values) {
		s.must("publish "+value, s.publishing(value, headers...))
	}
}

func valuesOf(records []model.Record) string {
	var values []string
	for _, r := range records {
		values = append(values, string(r.Value))
	}
	return strings.Join(values, " ")
}

// holds checks the values in the topic.
func (s *script) holds(want string) {
	s.must("read "+want, func() error {
		records, err := getText(s.call)
		if err == nil {
			s.expect("the records", valuesOf(records), want)
		}
		return err
	})
}

// awaitValues waits until a topic has exactly these values.
func (s *script) awaitValues(topic, want string) {
	s.must("wait for "+want, func() error {
		records, err := s.get(s.expand(topic))
		if err == nil && valuesOf(records) != want {
			return fmt.Errorf("the records are %q", valuesOf(records))
		}
		return err
	})
}

// route connects to the broker that handles a Kafka request.
func (s *script) route(request kmsg.Request) (*kafkaConn, error) {
	switch kmsg.Key(request.Key()) {
	case kmsg.Produce, kmsg.Fetch, kmsg.ListOffsets, kmsg.DeleteRecords:
		return s.kafkaLeader()
	case kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.EndTxn:
		return s.findCoordinator(s.name, 1)
	}
	return s.findCoordinator(s.name, 0)
}

func (s *script) tryKafka(request kmsg.Request) (kmsg.Response, error) {
	conn, err := s.route(request)
	if err != nil {
		return nil, err
	}
	return conn.ask(request)
}

// sendKafka returns the connection on which the response will arrive.
func (s *script) sendKafka(request kmsg.Request) (conn *kafkaConn) {
	s.must("connect", func() (err error) {
		conn, err = s.route(request)
		return err
	})
	conn.Send(request)
	pause(50 * time.Millisecond)
	return conn
}

func (s *script) kafka(request kmsg.Request) (response kmsg.Response) {
	s.must(kmsg.NameForKey(request.Key()), func() (err error) {
		response, err = s.tryKafka(request)
		return err
	})
	return response
}

func (s *script) kafkaRejects(request kmsg.Request, codes ...string) {
	s.mustFail(kmsg.NameForKey(request.Key()), s.asking(request), codes...)
}
