package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

type offsets = []record.Offset

const (
	groupName = "t:g"

	// Settings for fixture.create.
	sharing = "share=records ack=explicit "
	ordered = "share=partitions ack=explicit "

	unanswered errcode.Code = "no response"
)

var onlyPartition = group.Partition{Topic: "t"}

func positionAt(next record.Offset) []group.Position {
	return []group.Position{{Partition: onlyPartition, Next: next}}
}

// fixture is a coordinator among fakes, under a fake clock. Its topic t has the id 1 and five records. Those at even
// offsets have the subject t.even, and the others t.odd.
type fixture struct {
	*testing.T
	c           *Coordinator
	topic       fakeTopic
	entries     memoryLog // of __groups
	store       emptyStore
	partition   fakePartition
	transaction txn.State
}

// runRows runs a subtest with a new fixture for each row of a table.
func runRows[Row any](t *testing.T, rows map[string]Row, test func(*fixture, Row)) {
	for name, row := range rows {
		t.Run(name, func(t *testing.T) { withFixture(t, func(f *fixture) { test(f, row) }) })
	}
}

func withFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t}
		f.transaction = txn.State{Producer: inTransaction.Producer, Serial: inTransaction.Serial}
		f.transaction.Participants.Groups = []string{groupName}
		f.createTopic("1")
		f.beginTerm(nil)
		test(f)
	})
}

func (f *fixture) openLog(id string, l *memoryLog) *commitlog.Partition {
	p := commitlog.Open(storage.Partition{Topic: "t", TopicID: id}, l, commitlog.Options{
		PublishTimeout: time.Minute, Durable: "disk", Logger: slog.New(slog.DiscardHandler),
		Set: commitlog.Settings{MessageBytes: entryBytesMax, RecordsSubjects: true},
	})
	f.Cleanup(func() { p.Close(errShuttingDown) })
	return p
}

func (f *fixture) createTopic(id string) {
	f.topic = fakeTopic{records: &memoryLog{end: 5}}
	f.topic.Meta = catalog.Topic{Name: "t", ID: id, Partitions: 1, Epochs: []record.Epoch{0}}
	f.topic.Set = setting.Defaults()
	for off := range f.topic.records.end {
		r := record.Record{Value: []byte("v"), Timestamp: time.Now().UnixMilli()}
		jetstream.SetLibrarySubject(&r, []byte([]string{"t.even", "t.odd"}[off%2]))
		var builder record.Builder
		builder.Reset(nil)
		builder.Append(&r)
		f.topic.records.batches = append(f.topic.records.batches, builder.Finish(off, 0))
	}
	f.topic.log = f.openLog(id, f.topic.records)
}

func (f *fixture) beginTerm(groups []catalog.Group) {
	quiet := slog.New(slog.DiscardHandler)
	log := statelog.New(statelog.Options{
		Storage: openedStorage{log: f.openLog("groups", &f.entries)}, Timeout: time.Minute, SnapshotBytes: snapshotBytes,
		EmptyEntry: emptyEntry, Logger: quiet, ErrMoved: ErrMoved, ErrUnconfirmed: errUnconfirmed,
	})
	env := &environment{ctx: log.Context(), partition: &f.partition, broker: emptyBroker(f.T), topics: &f.topic, stateLog: log, log: quiet}
	env.subjects = subjectindex.NewSet(env.broker.Data().FS, "/subjects", quiet)
	env.logs = &logTracker{logAccess: &f.topic, topics: &f.topic, broker: env.broker, stateLog: log}
	env.metadata = func(context.Context) (metadata.Store, error) { return &f.store, nil }
	env.describeTransaction = func(context.Context, string) (txn.State, *errcode.Error) { return f.transaction, nil }
	f.c = &Coordinator{env: env, groups: newRegistry(env), replaced: make(chan struct{})}
	f.Cleanup(env.subjects.Close)
	f.Cleanup(f.c.Close)
	f.c.groups.replace(groups, f.replay(), nil)
	log.Serve()
}

// restart begins a term with only the stored state.
func (f *fixture) restart() {
	f.settle()
	f.c.Close()
	f.topic.log = f.openLog(f.topic.Meta.ID, f.topic.records)
	f.beginTerm([]catalog.Group{f.group().meta})
}

func (f *fixture) replay() map[string]*entry.State {
	machine := groupsMachine{states: make(map[string]*entry.State)}
	var batches []record.Batch
	f.entries.locked(func() { batches = f.entries.batches })
	var reader codec.Reader
	defer reader.Close()
	for _, b := range batches {
		reader.Reset(b, entryBytesMax)
		var r record.Record
		for off, ok := reader.Next(&r); ok; off, ok = reader.Next(&r) {
			f.expect("error of the replay", machine.Apply(off, &r), nil)
		}
	}
	return machine.states
}

// pass advances the fake clock.
func (f *fixture) pass(d time.Duration) {
	synctest.Wait()
	for _, g := range f.c.groups.all() {
		g.hasChanged() // its lock orders the test's changes of the fakes before the group's timers
	}
	select {
	case <-time.After(d):
	case <-f.Context().Done():
	}
	synctest.Wait()
}

// settle lets the group deliver, assign and store, but not retry.
func (f *fixture) settle() { f.pass(4 * gatherTime) }

// expect compares two values as they are printed.
func (f *fixture) expect(what string, got, want any) {
	f.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (f *fixture) must(fault *errcode.Error) {
	f.Helper()
	if fault != nil {
		f.Fatal(fault)
	}
}

func codeOf(fault *errcode.Error) errcode.Code {
	if fault == nil {
		return ""
	}
	return fault.Code
}

func (f *fixture) group() *Group { return f.c.groups.get(groupName) }

func (f *fixture) stored() *entry.State {
	f.settle()
	return cmp.Or(f.replay()[f.group().meta.ID], new(entry.State))
}

// expectStored checks the committed offset in the state log, and the finished ranges after it, as in "1 3-5".
func (f *fixture) expectStored(want string) {
	f.Helper()
	s := f.stored()
	got := "none"
	if p, ok := s.Positions[onlyPartition]; ok {
		got = fmt.Sprint(p.Next)
	}
	for _, r := range s.Done[onlyPartition] {
		got += fmt.Sprintf(" %d-%d", r.From, r.To)
	}
	f.expect("stored progress", got, want)
}

// committed returns the committed offsets that clients get.
func (f *fixture) committed() (all offsets) {
	positions, fault := f.c.CorrectedPositions(f.Context(), groupName)
	f.must(fault)
	for _, p := range positions {
		all = append(all, p.Next)
	}
	return all
}

// These events can be the step of a row.

func nothing(*fixture) {}
func fillDisk(f *fixture) {
	f.entries.locked(func() { f.entries.failure = &logio.FullError{Err: storage.ErrFull} })
}
func freeDisk(f *fixture)            { f.entries.locked(func() { f.entries.failure = nil }) }
func recreateTopic(f *fixture)       { f.createTopic("2") }
func takeOffline(f *fixture)         { f.topic.isOffline = true }
func failMetadata(f *fixture)        { f.store.failure = errors.New("the metadata store is unavailable") }
func refuseReadersChange(f *fixture) { f.partition.readersFault = errRefused }
func makeWorkQueue(f *fixture)       { f.topic.Meta.Stream = []byte(`{"config":{"retention":"workqueue"}}`) }

// leadElsewhere makes another broker the leader of the topic, which no group may have used yet.
func leadElsewhere(f *fixture) {
	log := commitlog.OpenRemote(f.topic.log.Name, remoteLog{memoryLog: f.topic.records}, commitlog.Options{Logger: slog.New(slog.DiscardHandler)})
	f.Cleanup(func() { log.Close(errShuttingDown) })
	f.topic.log = log
}

func trimTo(start record.Offset) func(*fixture) {
	return func(f *fixture) { f.topic.records.locked(func() { f.topic.records.start = start }) }
}

func shortenTo(end record.Offset) func(*fixture) {
	return func(f *fixture) { f.topic.records.locked(func() { f.topic.records.end = end }) }
}

// electUncleanly returns an election after which new records have reused the offsets from end on.
func electUncleanly(end record.Offset) func(*fixture) {
	return func(f *fixture) { f.topic.assigned = catalog.Assignment{Epoch: 1, Unclean: 1, UncleanEnd: end} }
}

// apply runs the steps that are not nil.
func (f *fixture) apply(steps ...func(*fixture)) {
	for _, step := range steps {
		if step != nil {
			synctest.Wait()
			step(f)
		}
	}
}

// stallEntries delays the outcomes of all entries.
func (f *fixture) stallEntries() (resume func()) {
	gate := make(chan struct{})
	f.entries.locked(func() { f.entries.gate = gate })
	return func() {
		close(gate)
		f.settle()
	}
}

func changeSettings(text string) func(*group.Settings) *errcode.Error {
	return func(set *group.Settings) (fault *errcode.Error) {
		for pair := range strings.FieldsSeq(text) {
			key, value, _ := strings.Cut(pair, "=")
			fault = cmp.Or(fault, set.Set(key, value))
		}
		return fault
	}
}

// create creates the group without positions. With a stored configuration, it is a JetStream consumer.
func (f *fixture) create(settings, consumer string) {
	set := group.DefaultSettings()
	f.must(changeSettings("start=earliest " + settings)(&set))
	meta := catalog.Group{Name: groupName, Settings: set.Text()}
	if consumer != "" {
		meta.Consumer = []byte(consumer)
	}
	_, _, fault := f.c.groups.ensure(f.Context(), meta)
	f.must(fault)
}

func (f *fixture) tryJoin(id, user string, m *fakeMember) (fault *errcode.Error) {
	r := request.Join{Group: groupName, Member: id, Patterns: []string{"t"}, Session: request.SessionDefault}
	m.Membership, _, fault = f.c.Join(f.Context(), r, Joiner{User: user, Refusal: func(bool) *errcode.Error { return m.refusal }}, m)
	if fault == nil {
		m.Start()
		f.settle()
	}
	return fault
}

// join adds the member m of the user ann.
func (f *fixture) join() *fakeMember {
	m := new(fakeMember)
	f.must(f.tryJoin("m", "ann", m))
	return m
}

func addMember(f *fixture) { f.join() }

// await returns the outcome that a request has passed to its completion callback, or unanswered.
func (f *fixture) await(send func(done func(*errcode.Error))) errcode.Code {
	outcome := make(chan *errcode.Error, 1)
	send(func(fault *errcode.Error) { outcome <- fault })
	f.settle()
	if len(outcome) == 0 {
		return unanswered
	}
	return codeOf(<-outcome)
}

func (f *fixture) commit(m *fakeMember, next record.Offset) errcode.Code {
	return f.await(func(done func(*errcode.Error)) { m.Commit(m.generation, positionAt(next), done) })
}

func kafkaCommit(member string, generation int32, next record.Offset) KafkaCommit {
	positions := []group.StoredPosition{{Position: positionAt(next)[0], TopicID: "1"}}
	return KafkaCommit{classicgroup.Identity{ID: member}, generation, positions}
}

// commitAt returns the commit of a Kafka client that is no member.
func commitAt(next record.Offset) func(*fixture) {
	return func(f *fixture) {
		code, fault := f.c.CommitKafka(f.Context(), groupName, kafkaCommit("", -1, next))
		f.must(fault)
		f.expect("outcome of the commit", code, classicgroup.OK)
	}
}

func (f *fixture) subscribeWithRoom(records int) *fakeReceiver {
	r := &fakeReceiver{room: records}
	var fault *errcode.Error
	r.consumer, fault = f.c.Subscribe(f.Context(), QueueRequest{Pattern: "t", Queue: "g", Existing: []string{"1"}}, r)
	f.must(fault)
	r.consumer.Start()
	f.settle()
	return r
}

func (f *fixture) subscribe() *fakeReceiver { return f.subscribeWithRoom(100) }

func (f *fixture) report(a Ack) errcode.Code {
	return f.await(func(done func(*errcode.Error)) {
		a.Stored = done
		f.must(f.c.Acknowledge(f.Context(), &a))
	})
}

// ack acknowledges deliveries by their indexes.
func (f *fixture) ack(r *fakeReceiver, indexes ...int) {
	for _, i := range indexes {
		f.must(f.c.Acknowledge(f.Context(), &Ack{Of: r.delivery(i)}))
	}
	f.settle()
}
