// Package membroker gives a test topics and groups in memory, without sockets, processes or front ends. It imports no
// layer above the coordinator, so the tests inside package service can use it.
package membroker

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Parts are the layers below the service.
type Parts struct {
	Broker   *broker.Broker
	Groups   *roster.Roster
	Subjects *subjectindex.Set
	Logger   *slog.Logger // discards all lines
}

// Start returns the parts of the lone broker 1, and closes them after the test.
func Start(t *testing.T) Parts {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	files := crashfs.NewDisk(crashfs.DiskOptions{}).Mount()
	data, err := datadir.Open(t.Context(), files, "/data", 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := broker.New(broker.Options{
		Plugins: pluginpool.Options{
			Data: data, Launcher: launcher{data, quiet}, Metadata: pluginpool.Metadata{Name: "embedded"}, SyncParallel: 4, OpenFiles: 64,
		},
		Creation:       broker.Creation{Auto: true, Max: 100, Partitions: 1},
		Snapshots:      datadir.PartitionDir{FS: files, Path: "/data/snapshots"},
		Removals:       datadir.PartitionDir{FS: files, Path: "/data/removed"},
		Progress:       cleaner.ProgressFiles{PartitionDir: datadir.PartitionDir{FS: files, Path: "/data/cleaner"}, Logger: quiet},
		PublishTimeout: time.Minute,
		Logger:         quiet,
	})
	if err == nil {
		err = b.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	subjects := subjectindex.NewSet(files, "/data/subjects", quiet)
	groups := roster.New(coordinator.Options{Broker: b, Subjects: subjects, WriteTimeout: time.Minute, Logger: quiet})
	t.Cleanup(func() {
		groups.Close()
		subjects.Close()
		if err := errors.Join(b.Close(), data.Close()); err != nil {
			t.Error(err)
		}
	})
	return Parts{b, groups, subjects, quiet}
}
