package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// Plugins returns all plugins.
func (c *Client) Plugins() (list answer.Plugins, _ *errcode.Error) {
	if err := c.Authorize(Describe, Cluster()); err != nil {
		return list, err
	}
	for _, p := range c.broker.Plugins() {
		list.Plugins = append(list.Plugins, describePlugin(p))
	}
	return list, nil
}

// Plugin returns one plugin.
func (c *Client) Plugin(r request.PluginInfo) (answer.Plugin, *errcode.Error) {
	if err := c.Authorize(Describe, Cluster()); err != nil {
		return answer.Plugin{}, err
	}
	p, err := c.broker.Plugin(r.Kind, r.Name)
	return describePlugin(p), err
}

// ReloadPlugin replaces the process of a plugin. It returns when the new one is ready.
func (c *Client) ReloadPlugin(ctx context.Context, r request.ReloadPlugin) *errcode.Error {
	if err := c.Authorize(Alter, Cluster()); err != nil {
		return err
	}
	return c.broker.ReloadPlugin(ctx, r.Kind, r.Name)
}

func describePlugin(p broker.Plugin) answer.Plugin {
	d := answer.Plugin{
		Kind: p.Kind, Name: p.Name, Version: p.Version, Protocol: p.Protocol, State: p.State, PID: p.PID, Restarts: p.Restarts,
		RSS: p.RSS, LastError: p.LastError, SHA256: p.SHA256, Shipped: p.Shipped, Path: p.Path, Interpreter: p.Interpreter,
	}
	if !p.Since.IsZero() {
		d.Since = timestamp.Milli(p.Since.UnixMilli()).String()
	}
	if !p.ErrorAt.IsZero() {
		d.LastErrorAt = timestamp.Milli(p.ErrorAt.UnixMilli()).String()
	}
	return d
}
