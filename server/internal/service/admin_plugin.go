package service

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
)

// listPlugins returns all plugins of a broker.
func (a clusterAdmin) listPlugins(ctx context.Context, r request.ListPlugins) (answer.Plugins, *errcode.Error) {
	all, err := a.broker.Plugins().List(ctx, r.Broker)
	if err != nil {
		return answer.Plugins{}, errcode.From(err, errcode.BrokerAway)
	}
	return answer.Plugins{Plugins: all}, nil
}

// PluginStates returns the plugins of this broker without reading their programs.
func (m Monitor) PluginStates() ([]pluginpool.Plugin, *errcode.Error) {
	if err := m.Authorize(Describe, Cluster()); err != nil {
		return nil, err
	}
	return m.broker.Plugins().States(), nil
}

func (a clusterAdmin) pluginInfo(ctx context.Context, r request.PluginInfo) (answer.Plugin, *errcode.Error) {
	list, err := a.listPlugins(ctx, request.ListPlugins{Broker: r.Broker})
	if err != nil {
		return answer.Plugin{}, err
	}
	if i := slices.IndexFunc(list.Plugins, func(p answer.Plugin) bool { return p.Kind == r.Kind && p.Name == r.Name }); i >= 0 {
		return list.Plugins[i], nil
	}
	return answer.Plugin{}, pluginpool.Unknown(r.Kind, r.Name)
}

// reloadPlugin replaces the process of a plugin. It returns when the new one is ready.
func (a clusterAdmin) reloadPlugin(ctx context.Context, r request.ReloadPlugin) *errcode.Error {
	if err := a.broker.Plugins().Reload(ctx, r); err != nil {
		return errcode.From(err, errcode.PluginNotReplaced)
	}
	return nil
}
