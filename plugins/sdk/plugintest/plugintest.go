// Package plugintest runs the conformance tests for a plugin's kind against the real plugin process, started by the
// server's own host. Authors call Run from a test. "trunkline-server plugin test" does the same for an executable in
// any language.
//
// Each case uses its own process, or several, and its own data directory. The plugin may need only its configuration
// and, if it has a backend, that backend. The tests do not measure speed.
package plugintest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/authrpc"
	"github.com/trunkline-mq/trunkline/plugins/auth/authtest"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatarpc"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatatest"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionertest"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagerpc"
	"github.com/trunkline-mq/trunkline/plugins/storage/storagetest"
)

// Options selects the plugin and the cases.
type Options struct {
	Kind, Name string // as the configuration names it
	// File is the executable's path. Empty: Command is run.
	File    string
	Command []string // of a plugin that lives in another program: absolute path and arguments
	// Config returns the configuration, a JSON object, for a process with the data directory dir. unique is a word that
	// differs for stores that must not share data. Nil: no configuration.
	Config func(dir, unique string) []byte
	// Credentials are valid for an auth plugin. Without a secret, no successful login is tested.
	Credentials auth.Credentials
	// Topic has the name and the settings with which a partitioner is tested.
	Topic partitionertest.Topic
	// Match selects the cases whose names contain it, in addition to the first. Empty: all.
	Match string
	// Logger receives the plugin's log. Nil: it is discarded.
	Logger *slog.Logger
	// Only runs just the first case: whether the plugin starts and matches its name.
	Only bool
	// Started receives the plugin's version during the first case. Nil: not called.
	Started func(version string)
	// Report receives the result of each case. Nil: not called.
	Report func(Result)
}

// Result is the result of one case.
type Result struct {
	Case     string
	Took     time.Duration
	Failures []string // empty: it passed
}

// ErrKind says that there is no such kind of plugin.
var ErrKind = errors.New("a plugin is of kind auth, objects, storage, partitioner or metadata")

// patience is the time limit for calls and starts. It is long, because speed is not tested.
const patience = 20 * time.Second

// Run runs the tests and returns the result of each case, in order. The first case tests whether the plugin starts; if
// it fails, the others are not run. It returns ErrKind for an unknown kind.
func Run(ctx context.Context, o Options) ([]Result, error) {
	b := &bench{o: o}
	if b.o.Logger == nil {
		b.o.Logger = slog.New(slog.DiscardHandler)
	}
	if b.o.File != "" {
		path, err := filepath.Abs(b.o.File)
		if err != nil {
			return nil, fmt.Errorf("test %s: %w", o.File, err)
		}
		b.o.File = path
	}
	cases, err := b.cases()
	if err != nil {
		return nil, err
	}
	var all []Result
	for i := 0; i < len(cases); i++ {
		c := cases[i]
		if i > 0 && !strings.Contains(c.name, o.Match) {
			continue
		}
		began := time.Now()
		r := Result{Case: c.name, Failures: run(ctx, c.test), Took: time.Since(began)}
		all = append(all, r)
		if o.Report != nil {
			o.Report(r)
		}
		if ctx.Err() != nil {
			return all, context.Cause(ctx)
		}
		if i == 0 && (o.Only || len(r.Failures) > 0) {
			break
		}
		if i == 0 && o.Kind == sdk.KindStorage {
			cases = append(cases, b.storageCases()...)
		}
	}
	return all, nil
}

// testCase is a case of any suite.
type testCase struct {
	name string
	test func(t *tester)
}

func (b *bench) cases() ([]testCase, error) {
	all := []testCase{
		{name: "starts and says what it is", test: b.testStart},
		{name: "ends when it is asked to", test: b.testEnd},
		{name: "starts again after it was killed", test: b.testAgain},
	}
	switch b.o.Kind {
	case sdk.KindPartitioner:
		for _, c := range partitionertest.CasesFor(b.o.Topic) {
			all = append(all, testCase{name: c.Name, test: func(t *tester) {
				c.Run(t, func(partitionertest.TB) partitioner.Partitioner { return b.partitioner(t) })
			}})
		}
	case sdk.KindMetadata:
		for _, c := range metadatatest.Cases() {
			all = append(all, testCase{name: c.Name, test: func(t *tester) {
				c.Run(t, func(metadatatest.TB) metadata.Store { return b.metadata(t) })
			}})
		}
		all = append(all, testCase{name: "killed in the middle of commits it loses nothing", test: func(t *tester) {
			metadatatest.Crash(t, b.victim(t), crashes)
		}}, testCase{name: "a session's keys outlive a killed process, if it supports successors", test: func(t *tester) {
			v := b.victim(t)
			metadatatest.TakeOver(t, v, v.Kill)
		}}, testCase{name: "a session's keys outlive a stopped process, if it supports successors", test: func(t *tester) {
			v := b.victim(t)
			metadatatest.TakeOver(t, v, v.stop)
		}})
	case sdk.KindAuth:
		for _, c := range authtest.Cases(b.o.Credentials) {
			all = append(all, testCase{name: c.Name, test: func(t *tester) {
				c.Run(t, authrpc.NewClient(b.start(t, t.TempDir()).inst.Conn()))
			}})
		}
	case sdk.KindObjects:
		all = append(all, b.objectsCases()...)
	case sdk.KindStorage: // storageCases follow once the store has described itself
	default:
		return nil, fmt.Errorf("%w, not %q", ErrKind, b.o.Kind)
	}
	return all, nil
}

// storageCases returns the cases that match the store's description.
func (b *bench) storageCases() []testCase {
	var all []testCase
	for _, c := range storagetest.CasesFor(b.description) {
		all = append(all, testCase{name: sentence(c.Name), test: func(t *tester) {
			c.Run(t, func(dir string) (storage.Plugin, func()) { return b.storage(t, dir) })
		}})
	}
	return all
}

// crashes is how often a metadata store is killed.
const crashes = 5

// sentence takes a name like LeaseIsHeldOnce apart.
func sentence(name string) string {
	var s strings.Builder
	capital := func(i int) bool { return i < len(name) && name[i] >= 'A' && name[i] <= 'Z' }
	for i := range len(name) {
		if i > 0 && capital(i) && (!capital(i-1) || i+1 < len(name) && !capital(i+1)) {
			s.WriteByte(' ')
		}
		s.WriteByte(name[i])
	}
	return strings.ToLower(s.String())
}

func (b *bench) testStart(t *tester) {
	p := b.start(t, t.TempDir())
	version := p.sup.Status().Version
	if version == "" {
		t.Errorf("it does not tell its version; the SDK's Plugin.Version does")
	}
	if b.o.Started != nil {
		b.o.Started(version)
	}
	if b.o.Kind != sdk.KindStorage {
		return
	}
	d, err := storagerpc.NewClient(p.inst.Conn(), p.sock).Describe(t.Context())
	if err != nil {
		t.Fatalf("%v", err)
	}
	if d.Canary != nil {
		_ = d.Canary.Close() // it was only lent
	}
	d.Canary = nil
	b.description = d
}

func (b *bench) testEnd(t *tester) {
	p := b.start(t, t.TempDir())
	began := time.Now()
	p.stop()
	if p.down == nil || !errors.Is(p.down, host.ErrStopped) {
		t.Errorf("it ended before it was asked to: %v", p.down)
	}
	if took := time.Since(began); took >= endTimeout {
		t.Errorf("asked to end it was still there after %s, and was killed", endTimeout)
	}
}

func (b *bench) testAgain(t *tester) {
	dir := t.TempDir()
	p := b.start(t, dir)
	p.kill()
	b.start(t, dir)
}

func (b *bench) partitioner(t *tester) partitioner.Partitioner {
	c := partitionerrpc.NewClient(b.start(t, t.TempDir()).inst.Conn())
	t.Cleanup(func() { _ = c.Close() }) // never fails
	return c
}

func (b *bench) metadata(t *tester) metadata.Store {
	return metadatarpc.NewClientTimeout(b.start(t, t.TempDir()).inst.Conn(), patience)
}

// victim returns a metadata store's process that the suite may end.
func (b *bench) victim(t *tester) *victim {
	v := &victim{bench: b, t: t, dir: t.TempDir(), unique: b.unique()}
	v.process = v.bench.startAs(t, v.dir, v.unique)
	return v
}

// victim starts the next process when it is asked for one.
type victim struct {
	bench       *bench
	t           *tester
	dir, unique string
	process     *process
}

// Store returns a client of the running process.
func (v *victim) Store(context.Context) (metadata.Store, error) {
	if v.process == nil {
		v.process = v.bench.startAs(v.t, v.dir, v.unique)
	}
	return metadatarpc.NewClientTimeout(v.process.inst.Conn(), patience), nil
}

// Kill kills the process and waits until it is gone.
func (v *victim) Kill(context.Context) error {
	v.process.kill()
	v.process = nil
	return nil
}

// stop asks the process to end and waits until it is gone.
func (v *victim) stop(context.Context) error {
	v.process.stop()
	v.process = nil
	return nil
}
