package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// pluginSource has the methods of pluginpool.Pool that the changes of topics need.
type pluginSource interface {
	Metadata(ctx context.Context) (metadata.Store, error)
	Engine(ctx context.Context, name string) (pluginpool.Engine, error)
	RunningEngine(name string) (pluginpool.Engine, error)
	Plan(ctx context.Context, r pluginpool.PlanRequest) (partition.Plan, *pluginpool.Process, error)
	Retain(topics []catalog.Topic)
	Stretch(usual time.Duration) time.Duration
	WithStoreTimeout(ctx context.Context, usual time.Duration) (context.Context, func())
}

// Plugins lists, starts and reloads the plugins of any broker in the cluster.
type Plugins struct {
	peers    *Peers
	metadata *topicStore
	pool     *pluginpool.Pool
	source   pluginSource
	called   *keyplacement.Set
	data     *datadir.Dir

	reconfigure func(ctx context.Context, plugin request.Plugin, next *pluginpool.Partitioner, acceptReorder bool) error
}

// listOwn returns all plugins of this broker, running or not, ordered by kind and name.
func (pl *Plugins) listOwn() (all []answer.Plugin) {
	for _, p := range pl.pool.Plugins() {
		d := answer.Plugin{
			Kind: p.Kind, Name: p.Name, Version: p.Version, Protocol: p.Protocol, State: p.State, PID: p.PID, Restarts: p.Restarts, Reloads: p.Reloads,
			RSS: p.RSS, LastError: p.LastError, SHA256: pl.pool.Hash(p), Shipped: p.Shipped, Path: p.Path, Interpreter: p.Interpreter,
		}
		if !p.Since.IsZero() {
			d.Since = timestamp.Milli(p.Since.UnixMilli()).String()
		}
		if !p.ErrorAt.IsZero() {
			d.LastErrorAt = timestamp.Milli(p.ErrorAt.UnixMilli()).String()
		}
		if pl.peers.inCluster() { // otherwise the key is no secret
			d.ConfigDigest = pl.pool.Digest(p.Config)
		}
		all = append(all, d)
	}
	return all
}

// States is listOwn without the hashes, which take long at first.
func (pl *Plugins) States() []pluginpool.Plugin { return pl.pool.Plugins() }

// List is listOwn for any broker, or for this one if id is request.AnyBroker.
func (pl *Plugins) List(ctx context.Context, id int32) (all []answer.Plugin, _ error) {
	if pl.isThis(id) {
		return pl.listOwn(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, applyTime+metadataTimeout) // for its first list, a broker hashes all programs
	defer cancel()
	return askAbout(ctx, pl.peers, id, callPlugins, call.NoArgs{})
}

// Reload replaces a plugin's process at any broker, or at this one if the request names request.AnyBroker.
func (pl *Plugins) Reload(ctx context.Context, r request.ReloadPlugin) error {
	p := r.Plugin
	if !pl.isThis(r.Broker) {
		ctx, cancel := context.WithTimeout(ctx, changeTimeout+metadataTimeout)
		defer cancel()
		_, err := askAbout(ctx, pl.peers, r.Broker, callReload, pluginArgs{p, r.AcceptReorder})
		return err
	}
	fault := pl.pool.Reload(ctx, p.Kind, p.Name, func(next *pluginpool.Partitioner) error { return pl.reconfigure(ctx, p, next, r.AcceptReorder) })
	if pl.peers.inCluster() { // also after a failure, because the configuration was read again
		pl.peers.cluster.Announce(ctx)
	}
	if fault != nil {
		return fault
	}
	if p.Kind == pluginpool.KindPartitioner {
		pl.called.Review(ctx, p.Name)
	}
	return nil
}

func (pl *Plugins) isThis(id int32) bool {
	return id == request.AnyBroker || int(id) == pl.data.BrokerID
}

// askAbout passes an operator's request about plugins to another broker.
func askAbout[A, R any](ctx context.Context, ps *Peers, id int32, c call.Call[A, R], args A) (result R, _ error) {
	state, _ := ps.State()
	at := slices.IndexFunc(state.Members, func(m Member) bool { return m.ID == id })
	if at < 0 {
		return result, errcode.New(errcode.BadArgs, fmt.Sprintf("there is no broker %d", id), "CLUSTER INFO shows the brokers")
	}
	err := state.Members[at].Down
	if err == nil {
		result, err = c.Ask(ctx, ps.cluster, id, args)
	}
	if _, answered := errors.AsType[*errcode.Error](err); err == nil || answered {
		return result, err
	}
	return result, errcode.Wrap(errcode.BrokerAway, err, fmt.Sprintf("broker %d does not answer: %v", id, err),
		"a broker reads its plugins when it starts; CLUSTER INFO shows its state")
}

// Changes compares the configuration of third-party plugins with the one in use.
func (pl *Plugins) Changes(next pluginpool.ThirdParty) []pluginpool.Change {
	return pl.pool.Changes(next)
}

// Auth returns the auth plugin of this broker, or nil.
func (pl *Plugins) Auth() auth.Authenticator { return pl.pool.Auth() }

// Usable returns the plugins that the broker announces.
func (pl *Plugins) Usable() []string { return pl.pool.Usable() }

// HasStore reports whether a broker may get partitions on a store. Of a broker that is not registered,
// only the included stores are known.
func (m Member) HasStore(name string) bool {
	return pluginpool.IsShipped(pluginpool.KindStorage, name) ||
		m.Registered && slices.Contains(m.Plugins, pluginpool.KindStorage+"/"+name)
}

// WithoutTier returns the members that have no tier.url. They cannot upload or read evicted records, so they must not
// lead a tiered topic.
func WithoutTier(members []Member) (ids []int32) {
	for _, m := range members {
		if m.Registered && m.NoTier {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// lackingStore returns the brokers of a roster that may not get partitions on a store: those that run without it, and
// those that are down.
func (pl *Plugins) lackingStore(ctx context.Context, roster []catalog.Broker, name string) (lacking, down []int32, _ error) {
	if pluginpool.IsShipped(pluginpool.KindStorage, name) {
		return nil, nil, nil
	}
	store, err := pl.metadata.connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	live, _, err := catalog.LiveBrokers(ctx, store)                                         // ClusterState lags after a reload
	live = append([]catalog.LiveBroker{{ID: pl.peers.id(), Plugins: pl.Usable()}}, live...) // this one may not be registered yet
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
func (pl *Plugins) describeStore(ctx context.Context, name string) (d storage.Description, _ error) {
	d, err := pl.ownStore(ctx, name)
	if err == nil {
		return d, nil
	}
	state, _ := pl.peers.State()
	for _, m := range state.Members {
		if m.ID == pl.peers.id() || !m.Runs() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
		remote, failed := callStart.Ask(ctx, pl.peers.cluster, m.ID, pluginArgs{Plugin: request.Plugin{Kind: pluginpool.KindStorage, Name: name}})
		cancel()
		if failed == nil && remote != nil {
			return *remote, nil
		}
	}
	return d, err
}

// ownStore returns the description of a store of this broker, under the name that topics use.
func (pl *Plugins) ownStore(ctx context.Context, name string) (d storage.Description, _ error) {
	e, err := pl.source.Engine(ctx, name)
	if err == nil {
		d = e.Description()
		d.Name = name
		d.Canary = nil
	}
	return d, err
}

// start starts a store or partitioner for another broker. A partitioner that is still starting is no error.
func (pl *Plugins) start(ctx context.Context, p request.Plugin) (*storage.Description, error) {
	if p.Kind == pluginpool.KindStorage {
		d, err := pl.ownStore(ctx, p.Name)
		return &d, err
	}
	plugin, fault := pl.pool.Partitioner(pluginpool.ConfigID{Partitioner: p.Name, Digest: pluginpool.AnyConfig})
	if fault != nil {
		return nil, errcode.New(errcode.UnknownPlugin, "it is not installed, and not configured", "")
	}
	err := plugin.Call(ctx, time.Now().Add(startWait), func(*pluginpool.Process) error { return nil })
	if err != nil && !errors.Is(err, pluginpool.ErrNotUpYet) {
		return nil, errcode.New(errcode.UnknownPlugin, err.Error(), "")
	}
	return nil, nil
}

// startWait is how long a broker waits for a partitioner that a topic is to get.
const startWait = 6 * time.Second

// CheckMovable returns why partitions on a store cannot move to other brokers, or nil.
func (pl *Plugins) CheckMovable(ctx context.Context, store string) error {
	d, err := pl.describeStore(ctx, store)
	if err == nil && !d.Replicated {
		err = fmt.Errorf("its store, %s, cannot copy records to other brokers; stop its publishers, use trunkline topic copy, and only then delete the topic",
			store)
	}
	return err
}
