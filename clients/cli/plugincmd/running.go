package plugincmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// runningCommands returns the commands that ask a server about its plugins.
func (s *Shell) runningCommands() []*cobra.Command {
	return []*cobra.Command{{
		Use: "ls", Short: "List the server's plugins", Args: s.Args(0, 0), RunE: s.Connected(s.list),
	}, {
		Use: "info KIND/NAME", Short: "Describe a plugin and its process", Args: s.pluginArg, RunE: s.Connected(s.describe),
	}, {
		Use: "reload KIND/NAME", Short: "Restart a plugin", Args: s.pluginArg, RunE: s.Connected(s.reload),
	}}
}

// pluginArg takes one plugin, by kind and name.
func (s *Shell) pluginArg(cmd *cobra.Command, args []string) error {
	if err := s.Args(1, 1)(cmd, args); err != nil {
		return err
	}
	if kind, name, ok := strings.Cut(args[0], "/"); !ok || kind == "" || name == "" || strings.Contains(name, "/") {
		return s.Usage("%q is not KIND/NAME, such as partitioner/murmur2; trunkline plugin ls lists them", args[0])
	}
	return nil
}

func (s *Shell) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	plugins, err := c.Plugins(ctx)
	if err != nil {
		return err
	}
	if *s.JSON {
		return s.PrintJSON(map[string][]trunkline.Plugin{"plugins": plugins})
	}
	t := s.table()
	t.row("PLUGIN", "VERSION", "STATE", "PID", "RESTARTS", "MEMORY", "")
	for _, p := range plugins {
		origin := ""
		if !p.Shipped {
			origin = "third party"
		}
		t.row(p.Kind+"/"+p.Name, p.Version, p.State, orNothing(int64(p.PID), strconv.Itoa(p.PID)), strconv.Itoa(p.Restarts),
			orNothing(p.RSS, address.FormatBytes(p.RSS>>10<<10)), origin)
	}
	return t.flush()
}

// orNothing returns "" if n is 0.
func orNothing(n int64, text string) string {
	if n == 0 {
		return ""
	}
	return text
}

func (s *Shell) describe(ctx context.Context, c *trunkline.Client, args []string) error {
	p, err := c.PluginInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if *s.JSON {
		return s.PrintJSON(p)
	}
	fmt.Fprintf(s.Out, "plugin %s/%s\n", p.Kind, p.Name)
	t := s.table()
	for _, row := range [][2]string{
		{"version", p.Version}, {"protocol", orNothing(int64(p.Protocol), strconv.Itoa(p.Protocol))}, {"state", p.State}, {"since", p.Since},
		{"pid", orNothing(int64(p.PID), strconv.Itoa(p.PID))}, {"restarts", strconv.Itoa(p.Restarts)}, {"memory", orNothing(p.RSS, address.FormatBytes(p.RSS>>10<<10))},
		{"last error", p.LastError}, {"last error at", p.LastErrorAt}, {"file", p.Path}, {"sha256", p.SHA256}, {"interpreter, not verified", p.Interpreter},
	} {
		if row[1] != "" {
			t.row("  "+row[0], row[1])
		}
	}
	return t.flush()
}

func (s *Shell) reload(ctx context.Context, c *trunkline.Client, args []string) error {
	if err := c.ReloadPlugin(ctx, args[0]); err != nil {
		return err
	}
	return s.describe(ctx, c, args)
}
