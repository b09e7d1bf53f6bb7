// Package simtest tests replication in simulated clusters. It is a package of its own, because a test of package
// replication that imports the whole server would compile all layers above it a second time.
package simtest

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/clitest"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func startTrouble(t *testing.T, o testcluster.Options) *trouble.Cluster {
	return trouble.Start(t, sim.Start(t, o))
}

// runCase runs a subtest under a fake clock.
func runCase(t *testing.T, name string, test func(t *testing.T)) {
	t.Run(name, func(t *testing.T) { sim.Run(t, test) })
}

// awaitData repeats a request until its answer is JSON with some texts.
func awaitData(t *testing.T, b *testcluster.Broker, request string, texts ...string) {
	t.Helper()
	testcluster.Await(t, request, func() error {
		var data json.RawMessage
		err := b.Query(request, &data)
		if err != nil {
			return err
		}
		return trouble.HasAll(string(data), texts...)
	})
}

// overwrite changes a file of a broker in place.
func overwrite(b *testcluster.Broker, path string, content []byte, at int64) error {
	f, err := b.Files().Open(path, vfs.Write)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, at)
	return errors.Join(err, f.Close())
}

// shorten cuts a segment of a broker inside its first batches.
func shorten(b *testcluster.Broker, path string) error {
	f, err := b.Files().Open(path, vfs.Write)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(100), f.Close())
}

// directory is a path in a file system.
type directory struct {
	fs   vfs.FS
	path string
}

func (d directory) child(name string) directory { return directory{d.fs, filepath.Join(d.path, name)} }

func (d directory) copyTo(t *testing.T, target directory) {
	t.Helper()
	entries, err := d.fs.ReadDir(d.path)
	scenario.Must(t, errors.Join(err, vfs.MakeDirsVolatile(target.fs, target.path)))
	for _, e := range entries {
		from, to := d.child(e.Name()), target.child(e.Name())
		if e.IsDir() {
			from.copyTo(t, to)
			continue
		}
		content, err := vfs.ReadFile(from.fs, from.path)
		scenario.Must(t, errors.Join(err, vfs.WriteFile(to.fs, to.path, content, vfs.Unsynced)))
	}
}

// runLogCommand runs "trunkline log" on a copy of t/0 of a broker that is down, and returns the output.
func runLogCommand(t *testing.T, b *testcluster.Broker, args ...string) string {
	t.Helper()
	logs := directory{vfs.OS(), t.TempDir()}
	directory{b.Files(), b.Data}.child("logs").copyTo(t, logs)
	output, err := clitest.RunLog(t.Context(), append(args, logs.child("t-0").path)...)
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, output)
	}
	return output
}
