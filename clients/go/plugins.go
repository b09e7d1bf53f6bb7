package trunkline

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Plugin is the server's description of a plugin, in the protocol's JSON.
type Plugin = answer.Plugin

// Plugins lists the server's plugins, including those that were not needed yet.
func (c *Client) Plugins(ctx context.Context) ([]Plugin, error) { return c.plugins(ctx, "") }

// PluginsAt is Plugins for any broker of the cluster.
func (c *Client) PluginsAt(ctx context.Context, broker int32) ([]Plugin, error) {
	return c.plugins(ctx, fmt.Sprint(" broker=", broker))
}

func (c *Client) plugins(ctx context.Context, at string) ([]Plugin, error) {
	var list answer.Plugins
	if err := c.callJSON(ctx, "PLUGIN LIST"+at, &list); err != nil {
		return nil, fmt.Errorf("list plugins: %w", err)
	}
	return list.Plugins, nil
}

// PluginInfo describes one plugin, named by kind and name, for example partitioner/murmur2. It returns ErrNotFound if
// the plugin does not exist.
func (c *Client) PluginInfo(ctx context.Context, plugin string) (*Plugin, error) {
	if err := checkField("plugin name", plugin); err != nil {
		return nil, err
	}
	p := new(Plugin)
	if err := c.callJSON(ctx, "PLUGIN INFO "+plugin, p); err != nil {
		return nil, fmt.Errorf("plugin %s: %w", plugin, err)
	}
	return p, nil
}

// ReloadPlugin replaces a plugin's process and returns nil when the new one is ready. The server first reads its plugin
// configuration again. It returns ErrNotFound if the plugin does not exist.
func (c *Client) ReloadPlugin(ctx context.Context, plugin string) error {
	return c.reloadPlugin(ctx, plugin, "")
}

// ReloadPluginAt is ReloadPlugin for any broker of the cluster.
func (c *Client) ReloadPluginAt(ctx context.Context, broker int32, plugin string) error {
	return c.reloadPlugin(ctx, plugin, fmt.Sprint(" broker=", broker))
}

// ReloadPluginAcceptingReorder is ReloadPlugin for a partitioner whose changed configuration may move keys. Its topics then
// use the new configuration on all brokers, which must have it in their files.
func (c *Client) ReloadPluginAcceptingReorder(ctx context.Context, plugin string) error {
	return c.reloadPlugin(ctx, plugin, " accept_reorder=true")
}

func (c *Client) reloadPlugin(ctx context.Context, plugin, options string) error {
	if err := checkField("plugin name", plugin); err != nil {
		return err
	}
	if _, _, err := c.ask(ctx, "PLUGIN RELOAD "+plugin+options); err != nil {
		return fmt.Errorf("reload plugin %s: %w", plugin, err)
	}
	return nil
}
