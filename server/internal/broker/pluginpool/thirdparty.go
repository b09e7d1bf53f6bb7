package pluginpool

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// ThirdParty lists the third-party plugins that may be started.
type ThirdParty struct {
	Named map[string]map[string]ThirdPartyPlugin // by kind and name
}

// ThirdPartyPlugin is the configuration of one plugin.
type ThirdPartyPlugin struct {
	Path    string          // the executable; absolute, or empty if the plugin has only a configuration
	SHA256  []string        // allowed hashes of the executable
	Version string          // what the executable reported at its installation; may be empty
	Config  json.RawMessage // a JSON object for the plugin; may be empty
}

// thirdParty holds the third-party plugins of the last configuration that was read.
type thirdParty struct {
	read    func() (ThirdParty, error) // nil: third-party plugins are not configured
	ownHash func() string              // hash of the server's binary, computed once

	mu      sync.Mutex
	config  ThirdParty
	running map[pluginID]*slot // the processes that operators see
	files   map[pluginID]file  // the last known state of each plugin's executable
}

// slot has the running process of one supervisor, or nil.
type slot = atomic.Pointer[running]

type pluginID struct{ kind, name string }

// running is a process of a plugin, and the configuration with which it was started.
type running struct {
	inst   *launch.Instance
	config ThirdPartyPlugin
}

// refresh reads the configuration again. An error changes nothing.
func (t *thirdParty) refresh() error {
	if t.read == nil {
		return nil
	}
	now, err := t.read()
	if err != nil {
		return err
	}
	for kind, named := range now.Named {
		for name := range named {
			if slices.Contains(Shipped(kind), name) {
				return fmt.Errorf("plugins.%s.%s: the server ships a plugin of that name; choose another name for yours", kind, name)
			}
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.config = now
	return nil
}

func (t *thirdParty) get(kind, name string) (ThirdPartyPlugin, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p, ok := t.config.Named[kind][name]
	return p, ok
}

// inUse is like get, but returns the configuration of the running process if there is one.
func (t *thirdParty) inUse(kind, name string) (ThirdPartyPlugin, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p, ok := t.config.Named[kind][name]
	if r := t.runningLocked(pluginID{kind, name}); r != nil {
		p = r.config
	}
	return p, ok
}

func (t *thirdParty) runningLocked(id pluginID) *running {
	if s := t.running[id]; s != nil {
		return s.Load()
	}
	return nil
}

func (t *thirdParty) allRunningLocked() map[pluginID]*running {
	all := make(map[pluginID]*running)
	for id := range t.running {
		if r := t.runningLocked(id); r != nil {
			all[id] = r
		}
	}
	return all
}

// show makes a slot the one that operators see for a plugin.
func (t *thirdParty) show(id pluginID, s *slot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running == nil {
		t.running = make(map[pluginID]*slot)
	}
	t.running[id] = s
}

// open opens the executable of a configured plugin and checks its hash. It also returns the plugin's configuration. That of a
// partitioner is the parameter, because its processes keep their configuration.
func (t *thirdParty) open(id pluginID, config []byte) (*host.Executable, ThirdPartyPlugin, error) {
	p, _ := t.get(id.kind, id.name)
	if p.Path == "" {
		return nil, p, fmt.Errorf("%s/%s is not installed, and the configuration has no sha256 for it: %w", id.kind, id.name, host.ErrNoExecutable)
	}
	if id.kind == KindPartitioner {
		p.Config = config
	}
	exe, err := host.OpenExecutable(p.Path)
	if err != nil {
		return nil, p, err
	}
	if err := exe.Matches(p.SHA256); err != nil {
		return nil, p, errors.Join(err, exe.Close())
	}
	exe.Config = p.Config
	return exe, p, nil
}

// file is the executable of a plugin at one time.
type file struct {
	info   os.FileInfo
	sha256 string // empty: it cannot be run
}

// inspect returns the hash of a plugin's file, or "", and whether that is a configured one. It reads the file only if
// that has changed.
func (t *thirdParty) inspect(id pluginID) (sha256 string, pinned bool) {
	t.mu.Lock()
	configured, known := t.config.Named[id.kind][id.name], t.files[id]
	t.mu.Unlock()
	info, err := os.Stat(configured.Path)
	if err != nil {
		return "", false
	}
	if known.sha256 == "" || !os.SameFile(info, known.info) || !info.ModTime().Equal(known.info.ModTime()) || info.Size() != known.info.Size() {
		known = file{info: info}
		if exe, err := host.OpenExecutable(configured.Path); err == nil {
			known.sha256 = exe.SHA256
			_ = exe.Close() // only its hash was needed
		}
		t.mu.Lock()
		t.files[id] = known
		t.mu.Unlock()
	}
	return known.sha256, slices.ContainsFunc(configured.SHA256, func(pin string) bool { return strings.EqualFold(pin, known.sha256) })
}

// Outdated describes the running plugins whose file or configuration has changed since their start.
func (p *Pool) Outdated() (all []string) {
	t := &p.thirdParty
	t.mu.Lock()
	running := t.allRunningLocked()
	t.mu.Unlock()
	if len(running) == 0 {
		return nil
	}
	next, err := t.read()
	for id, r := range running {
		if hash, _ := t.inspect(id); hash != r.inst.Executable.SHA256 {
			all = append(all, fmt.Sprintf("%s/%s runs a different file than the one in its directory", id.kind, id.name))
		} else if now, ok := next.Named[id.kind][id.name]; err == nil && (!ok || !isSameConfig(now.Config, r.config.Config)) {
			all = append(all, fmt.Sprintf("%s/%s runs with a different configuration than the one in the broker's file", id.kind, id.name))
		}
	}
	slices.Sort(all)
	return all
}

// awaitsReload reports whether the configuration file has a plugin now.
func (t *thirdParty) awaitsReload(kind, name string) bool {
	if t.read == nil {
		return false
	}
	next, _ := t.read() // a reload reports its faults
	_, ok := next.Named[kind][name]
	return ok
}

// complete completes s for a third-party plugin, so that its running process is recorded in a slot.
func (t *thirdParty) complete(s *launch.Spec, into *slot) {
	id, config := pluginID{s.Kind, s.Name}, s.Config
	var opened ThirdPartyPlugin // configuration of the newest start; used only by the supervisor's goroutine
	s.Config = nil              // the executable brings its own configuration
	s.Executable = func() (exe *host.Executable, err error) {
		exe, opened, err = t.open(id, config)
		return exe, err
	}
	onUp, onDown := s.OnUp, s.OnDown
	s.OnUp = func(ctx context.Context, inst *launch.Instance) error {
		err := onUp(ctx, inst)
		if err == nil {
			into.Store(&running{inst, opened})
		}
		return err
	}
	s.OnDown = func(inst *launch.Instance, err error) {
		if r := into.Load(); r != nil && r.inst == inst { // otherwise another instance has replaced it
			into.Store(nil)
		}
		onDown(inst, err)
	}
}

func isEmptyConfig(config []byte) bool { return len(config) == 0 || string(config) == "{}" }

func isSameConfig(a, b []byte) bool { return bytes.Equal(a, b) || isEmptyConfig(a) && isEmptyConfig(b) }

// Change is a third-party plugin whose configuration differs from the one in use.
type Change struct {
	Kind, Name string
	What       string // "added", "changed" or "removed"
}

// Changes compares next with the configuration of the running plugins. Plugins that do not run are compared with the
// last configuration that was read. The result is ordered by kind and name.
func (p *Pool) Changes(next ThirdParty) []Change {
	t := &p.thirdParty
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []Change
	gone := func(kind, name string) {
		if _, ok := next.Named[kind][name]; !ok {
			all = append(all, Change{kind, name, "removed"})
		}
	}
	for kind, named := range next.Named {
		for name, p := range named {
			now, known := t.config.Named[kind][name]
			if r := t.runningLocked(pluginID{kind, name}); r != nil {
				now = r.config
			}
			switch {
			case !known:
				all = append(all, Change{kind, name, "added"})
			case !slices.Equal(now.SHA256, p.SHA256) || !isSameConfig(now.Config, p.Config):
				all = append(all, Change{kind, name, "changed"})
			}
		}
	}
	for kind, named := range t.config.Named {
		for name := range named {
			gone(kind, name)
		}
	}
	for id := range t.allRunningLocked() {
		if _, known := t.config.Named[id.kind][id.name]; !known {
			gone(id.kind, id.name)
		}
	}
	slices.SortFunc(all, func(a, b Change) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return all
}

// names returns the names of the plugins of a kind.
func (t *thirdParty) names(kind string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.config.Named[kind]))
}
