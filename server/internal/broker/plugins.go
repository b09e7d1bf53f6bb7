package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Plugins returns all plugins of this broker, running or not, ordered by kind and name.
func (b *Broker) Plugins() (all []answer.Plugin) {
	for _, p := range b.plugins.Plugins() {
		d := answer.Plugin{
			Kind: p.Kind, Name: p.Name, Version: p.Version, Protocol: p.Protocol, State: p.State, PID: p.PID, Restarts: p.Restarts, Reloads: p.Reloads,
			RSS: p.RSS, LastError: p.LastError, SHA256: b.plugins.Hash(p), Shipped: p.Shipped, Path: p.Path, Interpreter: p.Interpreter,
		}
		if !p.Since.IsZero() {
			d.Since = timestamp.Milli(p.Since.UnixMilli()).String()
		}
		if !p.ErrorAt.IsZero() {
			d.LastErrorAt = timestamp.Milli(p.ErrorAt.UnixMilli()).String()
		}
		if b.InCluster() { // otherwise the key is no secret
			d.ConfigDigest = b.plugins.Digest(p.Config)
		}
		all = append(all, d)
	}
	return all
}

// PluginStates is Plugins without the hashes, which take long at first.
func (b *Broker) PluginStates() []pluginpool.Plugin { return b.plugins.Plugins() }

// PluginsOf is Plugins for any broker, or for this one if id is request.AnyBroker.
func (b *Broker) PluginsOf(ctx context.Context, id int32) (all []answer.Plugin, _ error) {
	if b.isThis(id) {
		return b.Plugins(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, applyTime+metadataTimeout) // for its first list, a broker hashes all programs
	defer cancel()
	return askAbout(ctx, b, id, callPlugins, call.NoArgs{})
}

// ReloadPlugin replaces a plugin's process at any broker, or at this one if id is request.AnyBroker.
func (b *Broker) ReloadPlugin(ctx context.Context, id int32, p request.Plugin) error {
	if !b.isThis(id) {
		ctx, cancel := context.WithTimeout(ctx, changeTimeout+metadataTimeout)
		defer cancel()
		_, err := askAbout(ctx, b, id, callReload, pluginArgs{p})
		return err
	}
	fault := b.plugins.Reload(ctx, p.Kind, p.Name)
	if b.opt.Cluster != nil { // also after a failure, because the configuration was read again
		b.opt.Cluster.Announce(ctx)
	}
	if fault != nil {
		return fault
	}
	if p.Kind == pluginpool.KindPartitioner {
		b.called.Review(ctx, p.Name)
	}
	return nil
}

func (b *Broker) isThis(id int32) bool {
	return id == request.AnyBroker || int(id) == b.opt.Plugins.Data.BrokerID
}

// askAbout passes an operator's request about plugins to another broker.
func askAbout[A, R any](ctx context.Context, b *Broker, id int32, c call.Call[A, R], args A) (result R, _ error) {
	state, _ := b.ClusterState()
	at := slices.IndexFunc(state.Members, func(m Member) bool { return m.ID == id })
	if at < 0 {
		return result, errcode.New(errcode.BadArgs, fmt.Sprintf("there is no broker %d", id), "CLUSTER INFO shows the brokers")
	}
	err := state.Members[at].Down
	if err == nil {
		result, err = c.Ask(ctx, b.opt.Cluster, id, args)
	}
	if _, answered := errors.AsType[*errcode.Error](err); err == nil || answered {
		return result, err
	}
	return result, errcode.Wrap(errcode.BrokerAway, err, fmt.Sprintf("broker %d does not answer: %v", id, err), "a broker reads its plugins when it starts; CLUSTER INFO shows its state")
}

// PluginChanges compares the configuration of third-party plugins with the one in use.
func (b *Broker) PluginChanges(next pluginpool.ThirdParty) []pluginpool.Change {
	return b.plugins.Changes(next)
}

// UsablePlugins returns the plugins that the broker announces.
func (b *Broker) UsablePlugins() []string { return b.plugins.Usable() }

// HasStore reports whether a broker may get partitions on a store. Earlier versions announce nothing, and so may. Of a
// broker that is not registered, only the included stores are known.
func (m Member) HasStore(name string) bool {
	return pluginpool.IsShipped(pluginpool.KindStorage, name) || m.Registered && (m.Plugins == nil || slices.Contains(m.Plugins, pluginpool.KindStorage+"/"+name))
}

// lackingStore returns the brokers of a roster that may not get partitions on a store: those that run without it, and
// those that are down.
func (b *Broker) lackingStore(ctx context.Context, roster []catalog.Broker, name string) (lacking, down []int32, _ error) {
	if pluginpool.IsShipped(pluginpool.KindStorage, name) {
		return nil, nil, nil
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return nil, nil, err
	}
	live, _, err := catalog.LiveBrokers(ctx, store)                                        // ClusterState lags after a reload
	live = append([]catalog.LiveBroker{{ID: b.ID(), Plugins: b.UsablePlugins()}}, live...) // this one may not be registered yet
	for _, one := range roster {
		if i := slices.IndexFunc(live, func(l catalog.LiveBroker) bool { return l.ID == one.ID }); i < 0 {
			down = append(down, one.ID)
		} else if !(Member{LiveBroker: live[i], Registered: true}).HasStore(name) {
			lacking = append(lacking, one.ID)
		}
	}
	return lacking, down, err
}

// describeStore returns the description of a store, from another broker if this one cannot run it.
func (b *Broker) describeStore(ctx context.Context, name string) (d storage.Description, _ error) {
	d, err := b.ownStore(ctx, name)
	if err == nil {
		return d, nil
	}
	state, _ := b.ClusterState()
	for _, m := range state.Members {
		if m.ID == b.ID() || !m.Runs() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
		remote, failed := callStart.Ask(ctx, b.opt.Cluster, m.ID, pluginArgs{request.Plugin{Kind: pluginpool.KindStorage, Name: name}})
		cancel()
		if failed == nil && remote != nil {
			return *remote, nil
		}
	}
	return d, err
}

// ownStore returns the description of a store of this broker, under the name that topics use.
func (b *Broker) ownStore(ctx context.Context, name string) (d storage.Description, _ error) {
	e, err := b.plugins.Engine(ctx, name)
	if err == nil {
		d = e.Description()
		d.Name, d.Canary = name, nil
	}
	return d, err
}

// startPlugin starts a store or partitioner for another broker. A partitioner that is still starting is no error.
func (b *Broker) startPlugin(ctx context.Context, p request.Plugin) (*storage.Description, error) {
	if p.Kind == pluginpool.KindStorage {
		d, err := b.ownStore(ctx, p.Name)
		return &d, err
	}
	plugin, fault := b.plugins.Partitioner(p.Name)
	if fault != nil {
		return nil, errcode.New(errcode.UnknownPlugin, "it is not configured", "")
	}
	err := plugin.Call(ctx, time.Now().Add(startWait), func(*pluginpool.Process) error { return nil })
	if err != nil && !errors.Is(err, pluginpool.ErrNotUpYet) {
		return nil, errcode.New(errcode.UnknownPlugin, err.Error(), "")
	}
	return nil, nil
}

// startWait is how long a broker waits for a partitioner that a topic is to get. A start that hangs fails before.
const startWait = 6 * time.Second

// requirePartitioner starts a partitioner on all running brokers, and returns an error if some lack it. Brokers of
// earlier versions cannot be asked. Those that do not answer count by what they have announced.
func (b *Broker) requirePartitioner(ctx context.Context, name string) error {
	if pluginpool.IsShipped(pluginpool.KindPartitioner, name) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, startWait+askTime)
	defer cancel()
	state, _ := b.ClusterState()
	plugin, lacking := request.Plugin{Kind: pluginpool.KindPartitioner, Name: name}, make(map[int32]string)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for _, m := range state.Members {
		if m.ID == b.ID() || m.Down != nil {
			continue
		}
		asks.Go(func() {
			_, err := callStart.Ask(ctx, b.opt.Cluster, m.ID, pluginArgs{plugin})
			fault, answered := errors.AsType[*errcode.Error](err)
			mu.Lock()
			defer mu.Unlock()
			if answered && fault.Code == errcode.UnknownPlugin {
				lacking[m.ID] = fault.What
			} else if ctx.Err() != nil && m.Plugins != nil && !slices.Contains(m.Plugins, plugin.String()) {
				lacking[m.ID] = "it is not announced"
			}
		})
	}
	if asks.Wait(); len(lacking) == 0 {
		return nil
	}
	var names []string
	ids := slices.Sorted(maps.Keys(lacking))
	for _, id := range ids {
		names = append(names, fmt.Sprint("broker ", id))
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("%s is missing on %s: %s", plugin, strings.Join(names, " and "), lacking[ids[0]]),
		fmt.Sprintf("nothing was changed; install and configure it on every broker, then run trunkline plugin reload %s --all", plugin))
}

// missingStores describes the stores of topics that this broker cannot run.
func (b *Broker) missingStores() (all []string) {
	usable := b.UsablePlugins()
	for _, t := range b.Topics() {
		if name := pluginpool.KindStorage + "/" + t.Meta.Store(); !slices.Contains(usable, name) {
			all = append(all, fmt.Sprintf("%s of topic %s is missing or does not start", name, t.Meta.Name))
		}
	}
	slices.Sort(all)
	return all
}

// secret returns the key for the digests of configurations. Those of a lone server do not leave its data directory.
func (b *Broker) secret() []byte {
	if b.opt.Cluster == nil {
		return []byte(b.opt.Plugins.Data.ClusterID)
	}
	return b.opt.Cluster.Secret()
}
