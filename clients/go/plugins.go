package trunkline

import (
	"context"
	"fmt"
)

// Plugin is the server's description of a plugin, in the protocol's JSON.
type Plugin struct {
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Version  string `json:"version"`
	Protocol int    `json:"protocol"` // version of the plugin protocol; 0 before the first start
	// State is starting, ready, restarting or stopped. Since is the time of the last change, in RFC 3339.
	State    string `json:"state"`
	Since    string `json:"since,omitempty"`
	PID      int    `json:"pid"`
	Restarts int    `json:"restarts"`
	RSS      int64  `json:"rss"` // bytes
	// Reloads is the number of Restarts that were requested.
	Reloads int `json:"reloads,omitempty"`
	// LastError is the reason for which a process ended or did not start. It remains after a successful restart.
	LastError string `json:"last_error,omitempty"`
	// LastErrorAt is the time of LastError, in RFC 3339.
	LastErrorAt string `json:"last_error_at,omitempty"`
	SHA256      string `json:"sha256"`
	// Shipped is true for a plugin that is part of the server's binary.
	Shipped bool   `json:"shipped"`
	Path    string `json:"path,omitempty"`
	// Interpreter is the program that runs the plugin if it is a script. The server has verified the script, but not
	// this program.
	Interpreter string `json:"unverified_interpreter,omitempty"`
	// ConfigDigest is equal on the brokers of a cluster that have the same configuration for the plugin.
	ConfigDigest string `json:"config_digest,omitempty"`
}

// Plugins lists the server's plugins, including those that were not needed yet.
func (c *Client) Plugins(ctx context.Context) ([]Plugin, error) { return c.plugins(ctx, "") }

// PluginsAt is Plugins for any broker of the cluster.
func (c *Client) PluginsAt(ctx context.Context, broker int32) ([]Plugin, error) {
	return c.plugins(ctx, fmt.Sprint(" broker=", broker))
}

func (c *Client) plugins(ctx context.Context, at string) ([]Plugin, error) {
	var list struct {
		Plugins []Plugin `json:"plugins"`
	}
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

func (c *Client) reloadPlugin(ctx context.Context, plugin, at string) error {
	if err := checkField("plugin name", plugin); err != nil {
		return err
	}
	if _, _, err := c.ask(ctx, "PLUGIN RELOAD "+plugin+at); err != nil {
		return fmt.Errorf("reload plugin %s: %w", plugin, err)
	}
	return nil
}
