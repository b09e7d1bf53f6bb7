package coordinator

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
)

// fakeCatalog is the coordinator partition and the metadata store of a loader. It has no checkpoints.
type fakeCatalog struct {
	fakePartition
	emptyStore
	groups             []catalog.Group
	groupsErr, listErr error
	isRestoring        bool
}

func (*fakeCatalog) ID() partition.ID { return 0 }

func (c *fakeCatalog) Groups(context.Context, metadata.Store) ([]catalog.Group, error) {
	return c.groups, c.groupsErr
}

func (c *fakeCatalog) List(context.Context, string) (metadata.Snapshot, error) {
	return metadata.Snapshot{}, c.listErr
}

func (c *fakeCatalog) Get(ctx context.Context, key string) (metadata.Entry, error) {
	if c.isRestoring {
		return metadata.Entry{}, nil
	}
	return c.emptyStore.Get(ctx, key)
}

// beginLoading replaces the coordinator by one that has yet to load the group from entries.
func (f *fixture) beginLoading(c *fakeCatalog, entries *memoryLog) *loader {
	f.settle()
	c.groups = []catalog.Group{f.group().meta}
	f.c.Close()
	old := f.c.env
	env := &environment{partition: c, broker: old.broker, topics: old.topics, subjects: old.subjects, log: old.log}
	l := &loader{env: env, groups: newRegistry(env)}
	env.stateLog = statelog.New(statelog.Options{
		Machine: &l.machine, Storage: openedStorage{log: f.openLog("groups", entries)}, Timeout: time.Minute,
		SnapshotBytes: snapshotBytes, EmptyEntry: emptyEntry, Logger: env.log, ErrMoved: ErrMoved, ErrUnconfirmed: errUnconfirmed,
	})
	env.ctx = env.stateLog.Context()
	env.logs = &logTracker{logAccess: &f.topic, topics: &f.topic, broker: env.broker, stateLog: env.stateLog}
	env.metadata = func(context.Context) (metadata.Store, error) { return c, nil }
	l.machine = groupsMachine{groups: l.groups, transactions: txnrun.New(env.stateLog, nil, env.log), log: env.log}
	f.c = &Coordinator{env: env, groups: l.groups, loader: l, replaced: make(chan struct{})}
	f.Cleanup(f.c.Close)
	return l
}

func TestLoadServesGroupsOnlyWithTheirCompleteState(t *testing.T) {
	type row struct {
		catalog   fakeCatalog
		isDamaged bool
		want      error
	}
	runRows(t, map[string]row{
		"intact":                 {},
		"interrupted restore":    {catalog: fakeCatalog{isRestoring: true}, want: catalog.ErrRestoring},
		"unreadable groups":      {catalog: fakeCatalog{groupsErr: errRefused}, want: errRefused},
		"unreadable checkpoints": {catalog: fakeCatalog{listErr: errRefused}, want: errRefused},
		"unreadable entries":     {isDamaged: true, want: errUnreadable},
	}, func(f *fixture, row row) {
		f.apply(commitAt(3))
		entries := &f.entries
		if row.isDamaged {
			entries = f.topic.records
		}
		l := f.beginLoading(&row.catalog, entries)
		if err := l.loadLocked(); !errors.Is(err, row.want) {
			f.Fatalf("got %v, want %v", err, row.want)
		}
		select {
		case <-l.env.stateLog.Serving():
			f.expect("in service", true, row.want == nil)
			f.expect("committed", f.committed(), offsets{3})
		default:
			f.expect("in service", false, row.want == nil)
		}
	})
}

func TestRestoreKeepsTheLogUnlessItCanBeReplaced(t *testing.T) {
	type row struct {
		catalog  fakeCatalog
		isLoaded bool
		want     errcode.Code
	}
	runRows(t, map[string]row{
		"in service":              {isLoaded: true, want: ErrInService.Code},
		"unreadable checkpoints":  {catalog: fakeCatalog{listErr: errRefused}, want: errcode.StorageUnavailable},
		"beginning is not stored": {catalog: fakeCatalog{emptyStore: emptyStore{failure: errRefused}}, want: errcode.StorageUnavailable},
	}, func(f *fixture, row row) {
		f.apply(commitAt(3))
		l := f.beginLoading(&row.catalog, &f.entries)
		if row.isLoaded {
			f.expect("error of the first load", l.loadLocked(), nil)
		}
		_, fault := f.c.Restore(f.Context())
		f.expect("response", codeOf(fault), row.want)
		row.catalog.listErr, row.catalog.failure = nil, nil
		f.expect("error of the load", l.loadLocked(), nil)
		f.expect("committed", f.committed(), offsets{3})
	})
}
