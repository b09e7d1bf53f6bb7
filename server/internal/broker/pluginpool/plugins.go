package pluginpool

import (
	"cmp"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// The kinds of plugins that a pool runs.
const (
	KindStorage     = launch.KindStorage
	KindPartitioner = launch.KindPartitioner
	KindMetadata    = launch.KindMetadata
	KindObjects     = launch.KindObjects
	KindAuth        = launch.KindAuth
)

// Shipped returns the names of the plugins of a kind that are part of the server's binary.
func Shipped(kind string) []string {
	switch kind {
	case KindStorage:
		return shippedStores()
	case KindPartitioner:
		return shippedPartitioners()
	case KindMetadata:
		return []string{defaultMetadata, "zookeeper", "etcd", "quorum"}
	case KindObjects:
		return []string{"dir", "s3"}
	case KindAuth:
		return []string{"oidc"}
	}
	return nil
}

// IsShipped reports whether a store or partitioner is part of the server's binary.
func IsShipped(kind, name string) bool { return slices.Contains(Shipped(kind), name) }

// Plugin is the state of a plugin for operators. A plugin that was never needed is stopped.
type Plugin struct {
	host.Status
	Shipped bool   // the plugin is part of the server's binary
	Config  []byte // of a third party's process, or that which its start would get
}

// Plugins returns all plugins, running or not, ordered by kind and name.
func (p *Pool) Plugins() []Plugin {
	var all []Plugin
	for _, kind := range []string{KindStorage, KindPartitioner, KindMetadata} {
		for _, name := range p.names(kind) {
			if kind == KindMetadata && name != p.metadataName() {
				continue // a broker has only one metadata plugin
			}
			all = append(all, p.state(kind, name))
		}
	}
	for _, o := range p.optionals {
		all = append(all, p.state(o.kind, o.name))
	}
	return all
}

// Unknown returns the error for a plugin that Plugins does not list.
func Unknown(kind, name string) *errcode.Error {
	return errcode.New(errcode.UnknownPlugin, fmt.Sprintf("there is no plugin %.16s/%.64s", kind, name), "PLUGIN LIST shows the plugins")
}

func (p *Pool) state(kind, name string) Plugin {
	one := Plugin{Status: host.Status{Kind: kind, Name: name, State: host.StateStopped}}
	if sup := p.supervisor(kind, name); sup != nil {
		one.Status = sup.Status()
	}
	configured, ok := p.thirdParty.inUse(kind, name)
	one.Config, one.Shipped = configured.Config, !ok
	one.Version = cmp.Or(one.Version, configured.Version)
	return one
}

// Hash returns the hash of a plugin's program. The first call for a program reads all of it.
func (p *Pool) Hash(of Plugin) string {
	if of.Shipped {
		return p.thirdParty.ownHash()
	}
	if of.SHA256 == "" {
		of.SHA256, _ = p.thirdParty.inspect(pluginID{of.Kind, of.Name})
	}
	return of.SHA256
}

// Usable returns the stores and partitioners as KIND/NAME. It leaves out those whose first start has failed, or would
// because of their files.
func (p *Pool) Usable() (all []string) {
	for _, kind := range []string{KindStorage, KindPartitioner} {
		for _, name := range p.names(kind) {
			usable := IsShipped(kind, name)
			if r := p.runner(kind, name); r != nil {
				usable = !r.failed.Load()
			} else if !usable {
				_, usable = p.thirdParty.inspect(pluginID{kind, name})
			}
			if usable {
				all = append(all, kind+"/"+name)
			}
		}
	}
	return all
}

// digestRounds makes each guess expensive even for a reader of the metadata store that has the secret from there.
const digestRounds = 100_000

// Digest returns a digest of a configuration that is equal on all brokers of a cluster, or "" for an empty one.
func (p *Pool) Digest(config []byte) string {
	if isEmptyConfig(config) {
		return ""
	}
	known, ok := p.digests.Load(string(config))
	if !ok {
		salt := sha256.Sum256(append([]byte("trunkline plugin configuration "), p.opt.Secret()...))
		sum, _ := pbkdf2.Key(sha256.New, string(config), salt[:], digestRounds, 16) // cannot fail with these lengths
		known = hex.EncodeToString(sum)
		p.digests.Store(string(config), known)
	}
	return known.(string)
}

// names returns the names of the plugins of a kind that may be started, in order.
func (p *Pool) names(kind string) []string {
	names := append(Shipped(kind), p.thirdParty.names(kind)...)
	slices.Sort(names)
	return names
}

// known returns an error for the name of a plugin that does not exist.
func (p *Pool) known(kind, what, name string) *errcode.Error {
	names := p.names(kind)
	if slices.Contains(names, name) {
		return nil
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("there is no %s %q", what, name[:min(len(name), 64)]),
		"choose "+strings.Join(names, ", ")+", or install it with trunkline plugin install")
}

// runner returns the runner of a plugin, or nil for the metadata plugin and for a plugin that was never needed.
func (p *Pool) runner(kind, name string) *runner {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.stores[name]; s != nil && kind == KindStorage {
		return &s.runner
	}
	if one := p.partitioners.listed[name]; one != nil && kind == KindPartitioner {
		return &one.runner
	}
	for _, o := range p.optionals {
		if o.kind == kind {
			return &o.runner
		}
	}
	return nil
}

// supervisor returns the newest supervisor of a plugin, or nil if the plugin was never needed.
func (p *Pool) supervisor(kind, name string) launch.Supervisor {
	if kind == KindMetadata {
		return p.metadataSup
	}
	if r := p.runner(kind, name); r != nil {
		return r.supervisor()
	}
	return nil
}

// newSupervisor creates the only supervisor of a shipped or third-party plugin.
func (p *Pool) newSupervisor(kind, name string, s launch.Spec) launch.Supervisor {
	s.Kind, s.Name = kind, name
	process := new(slot)
	p.thirdParty.show(pluginID{kind, name}, process)
	return p.supervise(s, process)
}

// supervise creates a supervisor. If the plugin is a third party's, it records the process in a slot.
func (p *Pool) supervise(s launch.Spec, process *slot) launch.Supervisor {
	if _, ok := p.thirdParty.get(s.Kind, s.Name); ok {
		p.thirdParty.complete(&s, process)
	} else if len(s.Config) == 0 {
		s.Config, _ = json.Marshal(map[string]string{"data": p.opt.Data.Path}) // cannot fail: a map of strings
	}
	return p.opt.Launcher.Supervise(s, host.Options{Logger: p.log, BreakerCrashes: p.opt.Breaker.Crashes, BreakerWindow: p.opt.Breaker.Window})
}

// hashOwn returns the hash of the running executable, or "" if it cannot be read.
func hashOwn() string {
	f, err := os.Open(sys.Executable())
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }() // only read
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return ""
	}
	return hex.EncodeToString(h.Sum(nil))
}

// advice returns what to do about a plugin that does not run because of err.
func advice(err error, kind, name, otherwise string) string {
	if errors.Is(err, host.ErrProtocol) {
		return fmt.Sprintf("put that file in its place, then PLUGIN RELOAD %s/%s", kind, name)
	}
	return otherwise
}

// reloadTimeout is the time limit for a reload. It includes the end of the old process and the opening of all logs.
const reloadTimeout = 30 * time.Second

// Reload reads the configuration of third-party plugins again and replaces a plugin's process. No publish fails because
// of it. On return the new process is ready. A plugin that was never needed is started.
//
// A partitioner has no state, so the new process starts first, and calls in progress are repeated there. A store needs
// its directory for itself, and a metadata plugin needs a file or a session. So their old process is stopped first,
// after the new executable was checked. An objects plugin starts first too, but its calls in progress fail. An auth
// plugin is replaced like a partitioner.
//
// A partitioner with a changed configuration starts beside the old one. adopt then moves the topics to it, or refuses.
func (p *Pool) Reload(ctx context.Context, kind, name string, adopt func(*Partitioner) error) *errcode.Error {
	if fault := p.reread(); fault != nil {
		return fault
	}
	if !slices.ContainsFunc(p.Plugins(), func(one Plugin) bool { return one.Kind == kind && one.Name == name }) {
		return Unknown(kind, name)
	}
	ctx, cancel := context.WithTimeout(ctx, p.Stretch(reloadTimeout))
	defer cancel()
	if err := p.reload(ctx, kind, name, adopt); err != nil {
		if refusal, ok := errors.AsType[*errcode.Error](err); ok && refusal.Code == errcode.PluginNotReplaced { // from Vet or adopt
			return refusal
		}
		return errcode.Wrap(errcode.PluginNotReplaced, err,
			fmt.Sprintf("plugin %s/%s was not replaced: %v", kind, name, err), "PLUGIN INFO shows its current state")
	}
	awaitStarted(ctx, p.supervisor(kind, name))
	p.log.Info("plugin is replaced", "kind", kind, "name", name)
	return nil
}

// reread reads the configuration of third-party plugins again.
func (p *Pool) reread() *errcode.Error {
	if err := p.thirdParty.refresh(); err != nil {
		return errcode.Wrap(errcode.BadSetting, err, fmt.Sprintf("the configuration has errors: %v", err), "nothing was changed; fix it, then try again")
	}
	return nil
}

// awaitStarted waits for the status of a new process, which serves calls a moment before it is reported as ready.
func awaitStarted(ctx context.Context, s launch.Supervisor) {
	for s != nil && s.Status().State == host.StateStarting {
		if backoff.Sleep(ctx, reloadPoll) != nil {
			return
		}
	}
}

func (p *Pool) reload(ctx context.Context, kind, name string, adopt func(*Partitioner) error) error {
	starts := p.supervisor(kind, name) == nil // the plugin was never needed; the calls below start it
	switch kind {
	case KindStorage:
		s, fault := p.store(name)
		switch {
		case fault != nil:
			return fault
		case starts:
			_, err := s.get(ctx)
			return err
		}
		return s.reload(ctx)
	case KindPartitioner:
		return p.reloadPartitioner(ctx, name, adopt)
	case KindObjects, KindAuth:
		return p.runner(kind, name).reload(ctx)
	}
	return p.metadataSup.Reload(ctx)
}
