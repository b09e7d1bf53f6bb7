package launch

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagerpc"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// TestMain makes this program a plugin if a launcher has started it.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "plugin" {
		p := sdk.Plugin{Kind: os.Args[2], Name: os.Args[3], Version: "1"}
		if p.Kind == KindStorage {
			p.Storage = hangingStore{}
		} else {
			p.Metadata = deadlineStore{}
		}
		sdk.Serve(p)
	}
	m.Run()
}

// hangingStore never answers a request for its description.
type hangingStore struct{ storage.Plugin }

func (hangingStore) Describe(ctx context.Context) (storage.Description, error) {
	<-ctx.Done()
	return storage.Description{}, ctx.Err()
}

// deadlineStore reports the time that is left for a call as the timeout of its sessions.
type deadlineStore struct{ metadata.Store }

func (deadlineStore) Describe(ctx context.Context) (metadata.Description, error) {
	end, _ := ctx.Deadline()
	return metadata.Description{Name: "test", SessionTimeout: time.Until(end)}, nil
}

// runPlugin runs a plugin's process until the test ends, and returns it with its data directory.
func runPlugin(t *testing.T, spec Spec) (inst *Instance, path string) {
	quiet := slog.New(slog.DiscardHandler)
	program, programErr := os.Executable()
	data, err := datadir.Open(t.Context(), vfs.OS(), t.TempDir(), 1, nil)
	if err := errors.Join(programErr, err); err != nil {
		t.Fatal(err)
	}
	launcher, err := NewProcesses(data, program, quiet)
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		running.Wait()
		if err := errors.Join(launcher.Close(), data.Close()); err != nil {
			t.Error(err)
		}
	})
	spec.Name = "test"
	spec.OnUp = func(_ context.Context, up *Instance) error {
		inst = up
		return nil
	}
	spec.OnDown = func(*Instance, error) {}
	s := launcher.Supervise(spec, host.Options{Logger: quiet})
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	running.Go(func() { _ = s.Run(t.Context()) }) // a failure shows in the calls of the test
	return inst, data.Path
}

func TestLateStorageCallMeasuresTheDiskOfTheDataDirectory(t *testing.T) {
	inst, path := runPlugin(t, Spec{Kind: KindStorage})
	if _, err := inst.Storage.Describe(t.Context()); !errors.Is(err, storagerpc.ErrDeadline) {
		t.Errorf("the call has ended with %v", err)
	}
	if _, err := os.Stat(filepath.Join(path, "disk-probe")); err != nil {
		t.Errorf("the call was given up without a sync: %v", err)
	}
}

func TestEachMetadataCallGetsThePresentStretchedLimit(t *testing.T) {
	var limit time.Duration
	inst, _ := runPlugin(t, Spec{Kind: KindMetadata, Stretch: func(time.Duration) time.Duration { return limit }})
	for _, limit = range []time.Duration{time.Hour, 10 * time.Hour} {
		if d, err := inst.Metadata.Describe(t.Context()); err != nil || d.SessionTimeout.Round(time.Hour) != limit {
			t.Errorf("with a limit of %v, the plugin has got %v: %v", limit, d.SessionTimeout, err)
		}
	}
}
