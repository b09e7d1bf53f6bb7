package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memstore"
)

// fixture has the parts of a broker without its plugins, listeners and background tasks. Its disk and its stores are in
// memory. It begins as a single server without topics.
type fixture struct {
	*testing.T
	*Broker
	data    *datadir.Dir
	source  *fakePlugins
	store   metadata.Store
	cluster *fakeCluster // nil: a single server
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t}
		quiet := slog.New(slog.DiscardHandler)
		disk := crashfs.NewDisk(crashfs.DiskOptions{Bytes: 1 << 30}).Mount()
		var err error
		f.data, err = datadir.Open(f.Context(), disk, "/data", 1, nil)
		f.must(err)
		files, err := filelog.New(filelog.Options{Data: "/data", FS: disk, Logger: quiet})
		f.must(err)
		f.source = &fakePlugins{Dir: logdir.NewDir(logdir.Options{Instance: "test", FS: disk, Logger: quiet})}
		f.must(f.source.Attach(f.Context(), &logdir.Plugin{Store: files, Kill: func(error) {}}))
		f.store = memstore.NewBackend().Connect(memstore.Options{Link: f.source})
		f.source.store = f.store
		o := Options{PublishTimeout: 5 * time.Second, Logger: quiet, Tier: TierOptions{Store: membucket.New(), DeleteDelay: time.Hour}}
		o.Plugins.Data = f.data
		o.Removals = datadir.PartitionDir{FS: disk, Path: "/data/removed"}
		f.assemble(o)
		defer func() {
			f.closeTopics()
			_ = errors.Join(f.source.Close(), files.Stop())
		}()
		test(f)
	})
}

// runRow runs one row of a table with its own fixture.
func runRow(t *testing.T, name string, test func(f *fixture)) {
	t.Run(name, func(t *testing.T) { withFixture(t, test) })
}

// equal compares the printed forms of two values, so that a table can give a list or a struct as text.
func equal(t testing.TB, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// wantError checks the cause of an error. With nil, it checks that there is no error.
func (f *fixture) wantError(got, want error) {
	f.Helper()
	if !errors.Is(got, want) {
		f.Errorf("got the error %v, want %v", got, want)
	}
}

// step prepares the fixture for one row.
type step = func(f *fixture)

func unchanged(*fixture) {}

// codeOf returns the code of an error, or "" for success.
func codeOf(err error) errcode.Code {
	if fault, ok := errors.AsType[*errcode.Error](err); err == nil || ok && fault == nil {
		return ""
	}
	return errcode.From(err, noCode).Code
}

// noCode stands for an error without a code.
const noCode errcode.Code = "NO_CODE"

// wantCode accepts a nil *errcode.Error as a success.
func (f *fixture) wantCode(got error, want errcode.Code) {
	f.Helper()
	if codeOf(got) != want {
		f.Fatalf("got the error %v, want the code %q", got, want)
	}
}

func (f *fixture) assemble(o Options) {
	b := &Broker{opt: settings{Options: o}, log: o.Logger, changes: newChanges(), peers: &Peers{log: o.Logger}}
	b.Tune(Creation{Auto: true, Max: 2, Partitions: 1})
	b.topics = newTable(b.changes.over)
	b.called = keyplacement.New(&calledHost{}, f.data, b.log)
	b.addParts(f.source)
	f.Broker = b
	if f.cluster != nil {
		var err error
		f.cluster.replicas, err = replication.New(replication.Options{Broker: 1, Incarnation: 1, Data: f.data, Store: b.Metadata, Logger: b.log})
		f.must(err)
		b.peers.cluster = f.cluster
	}
}

// restart replaces the parts, and keeps the disk and the stores. The steps run while the logs are closed.
func (f *fixture) restart(meanwhile ...step) {
	f.closeTopics()
	for _, one := range meanwhile {
		one(f)
	}
	f.assemble(f.opt.Options)
	f.must(f.metadata.unstored.load(f.data))
	f.must(f.reconcile(f.Context()))
	synctest.Wait()
}

// join makes the fixture broker 1 of a cluster whose other brokers are down.
func (f *fixture) join(brokers int32) {
	copies, err := metacopy.Open(metacopy.Options{Data: f.data, Logger: f.log})
	f.must(err)
	for id := range brokers {
		_, err := catalog.UpdateBroker(f.Context(), f.store, catalog.Broker{ID: id + 1, Incarnation: 1, Version: metadata.Absent})
		f.must(err)
	}
	f.cluster = &fakeCluster{copies: copies, state: ClusterState{Level: LevelMin, Controller: 1}}
	f.restart()
}

func joinCluster(f *fixture) { f.join(1) }

// settingsWith returns the default settings after changes such as "sync=never tier=on".
func settingsWith(changes string) setting.Topic {
	set := setting.Defaults()
	if fault := changing(changes)(&set); fault != nil {
		panic(fault)
	}
	return set
}

func changing(changes string) func(*setting.Topic) *errcode.Error {
	return func(set *setting.Topic) *errcode.Error {
		for pair := range strings.FieldsSeq(changes) {
			key, value, _ := strings.Cut(pair, "=")
			if fault := set.Set(key, value); fault != nil {
				return fault
			}
		}
		return nil
	}
}

// create creates the topic t with two partitions, and writes three records to partition 0.
func (f *fixture) create(settings string) *Topic {
	f.Helper()
	t, err := f.CreateTopic(f.Context(), "t", NewTopic{Partitions: 2, Set: settingsWith(settings)})
	f.must(err)
	for range 3 {
		f.wantCode(f.produce(batchOf(0, 1)), "")
	}
	synctest.Wait() // a tiered partition claims its manifest in the background
	return t
}

func batchOf(base, next record.Offset) record.Batch {
	var builder record.Builder
	builder.Reset(nil)
	for range next - base {
		builder.Append(&record.Record{Key: []byte("k"), Value: []byte("v"), Timestamp: time.Now().UnixMilli()})
	}
	return builder.Finish(base, 0)
}

func (f *fixture) produce(b record.Batch) *errcode.Error {
	done := make(commitlog.Outcomes, 1)
	if fault := f.part(0).Produce(nil, commitlog.Batches{Bytes: b, Records: b.LastDelta() + 1}, done); fault != nil {
		return fault
	}
	return (<-done).Err
}

// topic returns the newest version of the topic t, or nil.
func (f *fixture) topic() *Topic { return f.topics.lookup([]byte("t")) }

func (f *fixture) part(id partition.ID) *commitlog.Partition {
	f.Helper()
	p, fault := f.topic().Partition(id)
	f.wantCode(fault, "")
	return p
}

// stored returns the topic t in the metadata store. It is zero if there is none.
func (f *fixture) stored() catalog.Topic {
	meta, _ := f.metadata.read(f.Context(), f.store, "t")
	return meta
}

// editStored changes the topic t in the metadata store, as another broker would.
func (f *fixture) editStored(edit func(m *catalog.Topic)) {
	meta := f.stored()
	edit(&meta)
	f.must(catalog.Update(f.Context(), f.store, &meta))
}

func (f *fixture) setState(edit func(m *catalog.Topic)) {
	f.must(f.AlterTopic(f.Context(), "t", Alteration{state: edit}))
}

func (f *fixture) logCount() int {
	logs, err := f.data.Logs()
	f.must(err)
	return len(logs)
}

func deleteElsewhere(f *fixture) {
	_, err := catalog.Delete(f.Context(), f.store, f.stored())
	f.must(err)
}

func replaceElsewhere(f *fixture) { f.editStored(func(m *catalog.Topic) { m.ID = datadir.RandomID() }) }
func loseMetadata(f *fixture)     { f.source.linkErr = io.EOF }

// fakePlugins is a pluginSource, its only engine, and the link to its metadata store.
type fakePlugins struct {
	*logdir.Dir
	store              metadata.Store
	linkErr, deleteErr error
	openErrs           map[partition.ID]error
	cut                atomic.Pointer[storage.Cut] // the next open of partition 0 reports it
}

func (p *fakePlugins) Send(context.Context, []byte) error                        { return p.linkErr }
func (p *fakePlugins) Receive(context.Context) error                             { return nil }
func (p *fakePlugins) Metadata(context.Context) (metadata.Store, error)          { return p.store, nil }
func (p *fakePlugins) Engine(context.Context, string) (pluginpool.Engine, error) { return p, nil }
func (p *fakePlugins) WithStoreTimeout(ctx context.Context, usual time.Duration) (context.Context, func()) {
	return context.WithTimeout(ctx, usual)
}

func (p *fakePlugins) Stretch(usual time.Duration) time.Duration       { return usual }
func (p *fakePlugins) RunningEngine(string) (pluginpool.Engine, error) { return p, nil }

func (p *fakePlugins) Plan(_ context.Context, r pluginpool.PlanRequest) (partition.Plan, *pluginpool.Process, error) {
	return partition.Plan{Kind: r.Partitioner, Partitions: r.Partitions}, nil, nil
}

func (*fakePlugins) Retain([]catalog.Topic) {}

func (p *fakePlugins) Adoptable(context.Context, string) (storage.Adoption, error) {
	return storage.Adoption{TopicID: "adopted", Partitions: 2, Epochs: []record.Epoch{-1, 4}, Transactions: true}, nil
}

func (p *fakePlugins) OpenLog(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error) {
	if err := p.openErrs[part.ID]; err != nil {
		return nil, nil, err
	}
	l, cut, err := p.Open(ctx, part, o)
	if err != nil {
		return nil, nil, err
	}
	if part.ID == 0 {
		cut = p.cut.Swap(nil)
	}
	return commitlog.Lent(l), cut, nil
}

func (p *fakePlugins) Delete(ctx context.Context, part storage.Partition) error {
	if p.deleteErr != nil {
		return p.deleteErr
	}
	return p.Dir.Delete(ctx, part)
}

// fakeCluster is a cluster as broker 1 sees it. Its replication and its saver do not run.
type fakeCluster struct {
	others
	state    ClusterState
	replicas *replication.Manager
	copies   *metacopy.Saver
	askErr   error
}

func (c *fakeCluster) ClusterState() ClusterState                    { return c.state }
func (c *fakeCluster) Replicas() *replication.Manager                { return c.replicas }
func (c *fakeCluster) Copies() *metacopy.Saver                       { return c.copies }
func (c *fakeCluster) Brokers() []placement.Broker                   { return nil }
func (c *fakeCluster) StoredSecret() []byte                          { return []byte("secret") }
func (c *fakeCluster) Ask(context.Context, int32, []byte, any) error { return c.askErr }

func runningMember(id int32) Member {
	return Member{LiveBroker: catalog.LiveBroker{ID: id, Incarnation: 1}, Registered: true}
}
