//go:build linux

package roster_test

import (
	"errors"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program"
)

// TestMain lets the test program stand for the plugins of the broker.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "plugin" {
		program.Main("")
	}
	os.Exit(m.Run())
}

// start returns the roster of a single broker, and its topic jobs.
func start(t *testing.T) (*roster.Roster, *broker.Topic) {
	quiet := slog.New(slog.DiscardHandler)
	data, err := datadir.Open(t.Context(), vfs.OS(), t.TempDir(), 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	plugins, err := launch.NewProcesses(data, "/proc/self/exe", quiet)
	if err != nil {
		t.Fatal(err)
	}
	b, err := broker.New(broker.Options{
		Plugins: pluginpool.Options{
			Data: data, Launcher: plugins, Metadata: pluginpool.Metadata{Name: "embedded"}, SyncParallel: 4, OpenFiles: 64,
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
		if err := errors.Join(b.Close(), plugins.Close(), data.Close()); err != nil {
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
