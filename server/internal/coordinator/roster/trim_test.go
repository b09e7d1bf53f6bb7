//go:build linux || darwin

package roster_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/declarative"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// localPlugins runs the default plugins inside the test's process.
type localPlugins struct {
	launch.Launcher
	data *datadir.Dir
}

func (l localPlugins) Supervise(spec launch.Spec, _ host.Options) launch.Supervisor {
	return &localPlugin{spec: spec, data: l.data}
}

// localPlugin is never restarted.
type localPlugin struct {
	launch.Supervisor
	spec     launch.Spec
	data     *datadir.Dir
	instance launch.Instance
	stop     func() error
}

func (p *localPlugin) Start(ctx context.Context) error {
	p.instance = launch.Instance{PID: os.Getpid, Kill: func(error) {}}
	switch p.spec.Kind {
	case launch.KindStorage:
		store, err := filelog.New(filelog.Options{Data: p.data.Path})
		if err != nil {
			return err
		}
		p.instance.Storage = store
		p.stop = store.Stop
	case launch.KindMetadata:
		store, err := embedded.Open(embedded.Options{Path: p.data.MetadataPath()})
		if err != nil {
			return err
		}
		p.instance.Metadata = store
		p.stop = store.Close
	default:
		planner, _ := declarative.New(p.spec.Name)
		p.instance.Partitioner = launch.DirectPartitioner{Partitioner: planner}
		p.stop = p.instance.Partitioner.Close
	}
	return p.spec.OnUp(ctx, &p.instance)
}

func (p *localPlugin) Run(ctx context.Context) error {
	<-ctx.Done()
	p.spec.OnDown(&p.instance, host.ErrStopped)
	return p.stop()
}

func (*localPlugin) Status() host.Status { return host.Status{State: host.StateReady} }
func (*localPlugin) Unfit() bool         { return false }

// start returns the roster of a single broker, and its topic jobs.
func start(t *testing.T) (*roster.Roster, *broker.Topic) {
	quiet := slog.New(slog.DiscardHandler)
	data, err := datadir.Open(t.Context(), vfs.OS(), t.TempDir(), 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := broker.New(broker.Options{
		Plugins: pluginpool.Options{
			Data: data, Launcher: localPlugins{data: data}, Metadata: pluginpool.Metadata{Name: "embedded"}, SyncParallel: 4, OpenFiles: 64,
		},
		Creation: broker.Creation{Partitions: 1}, Snapshots: datadir.PartitionDir{FS: vfs.OS(), Path: t.TempDir()}, PublishTimeout: time.Minute, Logger: quiet,
	})
	if err == nil {
		err = b.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	r := roster.New(coordinator.Options{Broker: b, WriteTimeout: time.Minute, Logger: quiet})
	t.Cleanup(func() {
		r.Close()
		if err := errors.Join(b.Close(), data.Close()); err != nil {
			t.Error(err)
		}
	})
	jobs, err := b.CreateTopic(t.Context(), "jobs", broker.NewTopic{Set: setting.Defaults()})
	if err != nil {
		t.Fatal(err)
	}
	<-r.Known("").Current().Loaded()
	return r, jobs
}

func TestPrepareTrimRefusesAfterAChangeBetweenTheRounds(t *testing.T) {
	r, jobs := start(t)
	for _, c := range []struct {
		name   string
		change func(*roster.Readers)
	}{
		{"a new reader", func(*roster.Readers) {
			if err := r.Known("jobs:late").Current().Create(t.Context(), "jobs:late", "", group.QueueSettings()); err != nil {
				t.Fatal(err)
			}
		}},
		{"another coordinator", (*roster.Readers).Supersede},
		{"an unclean election", (*roster.Readers).SeeUncleanElection},
		{"a new home", func(*roster.Readers) { r.LearnOfSecondPartition() }},
	} {
		readers, err := r.Readers(t.Context(), jobs, 0)
		if err == nil {
			err = readers.PrepareTrim(t.Context(), 0)
		}
		if err != nil {
			t.Fatalf("before %s: %v", c.name, err)
		}
		if c.change(readers); readers.PrepareTrim(t.Context(), 0) == nil {
			t.Errorf("the trim is allowed after %s", c.name)
		}
	}
}
