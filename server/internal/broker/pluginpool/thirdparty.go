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
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// ThirdParty lists the third-party plugins that may be started.
type ThirdParty struct {
	Dir   string                                 // directory of their executables; absolute
	Named map[string]map[string]ThirdPartyPlugin // by kind and name
}

// ThirdPartyPlugin is the configuration of one plugin.
type ThirdPartyPlugin struct {
	SHA256 []string        // allowed hashes of the executable
	Config json.RawMessage // a JSON object for the plugin; may be empty
}

// thirdParty holds the third-party plugins of the last configuration that was read.
type thirdParty struct {
	read    func() (ThirdParty, error) // nil: third-party plugins are not configured
	ownHash func() string              // hash of the server's binary, computed once

	mu      sync.Mutex
	config  ThirdParty
	running map[pluginID]running // the running plugins
	// accepted has the configuration of the last process of each partitioner, for its restarts.
	accepted map[pluginID]ThirdPartyPlugin
	offers   []pluginID        // of the reloads that are under way
	files    map[pluginID]file // of the plugins, as they were found last
}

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
	if r, runs := t.running[pluginID{kind, name}]; runs {
		p = r.config
	}
	return p, ok
}

// open opens the executable of a configured plugin and checks its hash. It also returns the plugin's configuration.
func (t *thirdParty) open(id pluginID) (*host.Executable, ThirdPartyPlugin, error) {
	t.mu.Lock()
	dir, p := t.config.Dir, t.config.Named[id.kind][id.name]
	if last, ok := t.accepted[id]; ok && len(p.SHA256) > 0 && !slices.Contains(t.offers, id) {
		p.Config = last.Config
	}
	t.mu.Unlock()
	exe, err := host.OpenExecutable(filepath.Join(dir, host.ExecutableName(id.kind, id.name)))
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
	path, pins, known := filepath.Join(t.config.Dir, host.ExecutableName(id.kind, id.name)), t.config.Named[id.kind][id.name].SHA256, t.files[id]
	t.mu.Unlock()
	info, err := os.Stat(path)
	if err != nil {
		return "", false
	}
	if known.sha256 == "" || !os.SameFile(info, known.info) || !info.ModTime().Equal(known.info.ModTime()) || info.Size() != known.info.Size() {
		known = file{info: info}
		if exe, err := host.OpenExecutable(path); err == nil {
			known.sha256 = exe.SHA256
			_ = exe.Close() // only its hash was needed
		}
		t.mu.Lock()
		t.files[id] = known
		t.mu.Unlock()
	}
	return known.sha256, slices.ContainsFunc(pins, func(pin string) bool { return strings.EqualFold(pin, known.sha256) })
}

// up records a process that is ready.
func (t *thirdParty) up(id pluginID, r running) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running == nil {
		t.running = make(map[pluginID]running)
	}
	if t.running[id] = r; id.kind == KindPartitioner {
		t.accepted[id] = r.config
	}
}

// offer makes the next starts of a plugin use the newest configuration. After the returned function they use the last
// accepted one again, which may be that.
func (t *thirdParty) offer(id pluginID) (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.offers = append(t.offers, id)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		i := slices.Index(t.offers, id)
		t.offers = slices.Delete(t.offers, i, i+1)
	}
}

// Outdated describes the running plugins whose file or configuration has changed since their start.
func (p *Pool) Outdated() (all []string) {
	t := &p.thirdParty
	t.mu.Lock()
	running := maps.Clone(t.running)
	t.mu.Unlock()
	if len(running) == 0 {
		return nil
	}
	next, err := t.read()
	for id, r := range running {
		if hash, _ := t.inspect(id); hash != r.inst.Executable.SHA256 {
			all = append(all, fmt.Sprintf("%s/%s runs a different file than the one in its directory", id.kind, id.name))
		} else if now, ok := next.Named[id.kind][id.name]; err == nil && (!ok || !bytes.Equal(now.Config, r.config.Config)) {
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

// down records that inst has ended. Another instance may already have replaced it.
func (t *thirdParty) down(id pluginID, inst *launch.Instance) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running[id].inst == inst {
		delete(t.running, id)
	}
}

// complete completes s for a third-party plugin, so that its running process is recorded.
func (t *thirdParty) complete(id pluginID, s *launch.Spec) {
	var opened ThirdPartyPlugin // configuration of the newest start; used only by the supervisor's goroutine
	s.Config = nil              // the executable brings its own configuration
	s.Executable = func() (exe *host.Executable, err error) {
		exe, opened, err = t.open(id)
		return exe, err
	}
	onUp, onDown := s.OnUp, s.OnDown
	s.OnUp = func(ctx context.Context, inst *launch.Instance) error {
		err := onUp(ctx, inst)
		if err == nil {
			t.up(id, running{inst, opened})
		}
		return err
	}
	s.OnDown = func(inst *launch.Instance, err error) {
		t.down(id, inst)
		onDown(inst, err)
	}
}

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
			if r, ok := t.running[pluginID{kind, name}]; ok {
				now = r.config
			}
			switch {
			case !known:
				all = append(all, Change{kind, name, "added"})
			case !slices.Equal(now.SHA256, p.SHA256) || !bytes.Equal(now.Config, p.Config):
				all = append(all, Change{kind, name, "changed"})
			}
		}
	}
	for kind, named := range t.config.Named {
		for name := range named {
			gone(kind, name)
		}
	}
	for id := range t.running {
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
