package plugincmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
)

// runningCommands returns the commands that ask a server about its plugins.
func (s *commands) runningCommands() []*cobra.Command {
	var options reloadOptions
	reload := &cobra.Command{
		Use: "reload KIND/NAME", Short: "Restart a plugin", Args: s.pluginArg, ValidArgsFunction: s.completePlugin,
		Long: "Reload the configuration of third-party plugins, and replace the plugin's process on the connected broker. If a new\n" +
			"partitioner would move record keys to other partitions, it is rejected and the old process keeps running. With --all,\n" +
			"the command reloads one broker at a time, and stops at the first failure. It skips brokers that are down, because they\n" +
			"load their plugins when they start.\n\n" +
			"A changed configuration of a partitioner needs --accept-reorder if one of its topics has records. All running brokers\n" +
			"must have it in their files, and all of them then use it.",
		Example: "  trunkline plugin reload partitioner/prefix --all",
		RunE: s.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			return s.reload(ctx, c, args[0], options)
		}),
	}
	reload.Flags().BoolVar(&options.all, "all", false, "reload on all brokers of the cluster")
	reload.Flags().BoolVar(&options.acceptReorder, "accept-reorder", false, "let a changed configuration of a partitioner move keys to other partitions")
	return []*cobra.Command{{
		Use: "ls", Short: "List the server's plugins, and which brokers have which version", Args: shell.ArgCount(0, 0), RunE: s.Connected(s.list),
	}, {
		Use: "info KIND/NAME", Short: "Describe a plugin and its process", Args: s.pluginArg, RunE: s.Connected(s.info), ValidArgsFunction: s.completePlugin,
	}, reload}
}

func (s *commands) completePlugin(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return s.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
		plugins, err := c.Plugins(ctx)
		for i := range plugins {
			names = append(names, nameOf(&plugins[i]))
		}
		return names, err
	}, begun)
}

// pluginArg takes one plugin, by kind and name.
func (s *commands) pluginArg(cmd *cobra.Command, args []string) error {
	if err := shell.ArgCount(1, 1)(cmd, args); err != nil {
		return err
	}
	if kind, name, ok := strings.Cut(args[0], "/"); !ok || kind == "" || name == "" || strings.Contains(name, "/") {
		return shell.Usage("%q is not KIND/NAME, such as partitioner/murmur2; trunkline plugin ls lists them", args[0])
	}
	return nil
}

func (s *commands) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	plugins, err := c.Plugins(ctx)
	if err != nil {
		return err
	}
	found, err := compare(ctx, c, "")
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(struct {
			Plugins  []trunkline.Plugin `json:"plugins"`
			Versions []version          `json:"versions,omitempty"`
			comparison
		}{plugins, versionsOf(found.brokers), found})
	}
	s.Printer().Plugins(plugins)
	if err := s.printVersions(versionsOf(found.brokers)); err != nil {
		return err
	}
	s.printComparison(found)
	return nil
}

// onBroker is a plugin of one broker.
type onBroker struct {
	Broker int32 `json:"broker"`
	*trunkline.Plugin
}

func (s *commands) info(ctx context.Context, c *trunkline.Client, args []string) error {
	found, err := compare(ctx, c, args[0])
	if err != nil {
		return err
	}
	var all []onBroker
	for _, b := range found.brokers {
		if p := b.find(args[0]); p != nil {
			all = append(all, onBroker{b.ID, p})
		}
	}
	p, err := c.PluginInfo(ctx, args[0])
	switch {
	case err != nil && len(found.Differences) > 0:
		return fmt.Errorf("%s: %w", found.Differences[0], err)
	case err != nil:
		return err
	case s.JSON:
		return s.PrintJSON(struct {
			*trunkline.Plugin
			Brokers []onBroker `json:"brokers,omitempty"`
			comparison
		}{p, all, found})
	}
	if err := s.describe(p); err != nil || len(all) == 0 {
		return err
	}
	defer s.printComparison(found)
	t := s.Table()
	t.Row("BROKER", "STATE", "VERSION", "RESTARTS", "FILE", "CONFIGURATION", "LAST ERROR")
	for _, p := range all {
		t.Row(strconv.Itoa(int(p.Broker)), p.State, p.Version, strconv.Itoa(p.Restarts),
			fmt.Sprintf("%.12s", doctor.PluginFile(p.Plugin)), fmt.Sprintf("%.12s", p.ConfigDigest), p.LastError)
	}
	return t.Flush()
}

func (s *commands) describe(p *trunkline.Plugin) error {
	fmt.Fprintf(s.Out, "plugin %s/%s\n", p.Kind, p.Name)
	t := s.Table()
	for _, row := range [][2]string{
		{"version", p.Version}, {"protocol", table.UnlessZero(int64(p.Protocol), strconv.Itoa(p.Protocol))}, {"state", p.State}, {"since", p.Since},
		{"pid", table.UnlessZero(int64(p.PID), strconv.Itoa(p.PID))}, {"restarts", strconv.Itoa(p.Restarts)},
		{"memory", table.Memory(p.RSS)},
		{"last error", p.LastError}, {"last error at", p.LastErrorAt}, {"file", p.Path}, {"sha256", p.SHA256}, {"interpreter, not verified", p.Interpreter},
	} {
		if row[1] != "" {
			t.Row("  "+row[0], row[1])
		}
	}
	return t.Flush()
}

// reloaded is the result of a reload in a cluster.
type reloaded struct {
	Reloaded []int32 `json:"reloaded,omitempty"`
	Failed   *int32  `json:"failed,omitempty"`
	LeftOut  []int32 `json:"left_out,omitempty"`
}

type reloadOptions struct{ all, acceptReorder bool }

func (s *commands) reload(ctx context.Context, c *trunkline.Client, name string, o reloadOptions) error {
	if o.acceptReorder {
		if err := c.ReloadPluginAcceptingReorder(ctx, name); err != nil {
			return err
		}
		if !s.JSON {
			s.Printer().Linef("the topics of %s have the configuration from the file", name)
		}
	}
	brokers, err := members(ctx, c)
	if err != nil {
		return err
	}
	if o.all && len(brokers) > 0 {
		return s.reloadAll(ctx, c, name, brokers, o)
	}
	if err := c.ReloadPlugin(ctx, name); err != nil {
		return err
	}
	var result reloaded
	for _, b := range brokers {
		if string(c.Info().Trunkline.Broker) == strconv.Itoa(int(b.ID)) {
			result.Reloaded = append(result.Reloaded, b.ID)
		} else {
			result.LeftOut = append(result.LeftOut, b.ID)
		}
	}
	p, err := c.PluginInfo(ctx, name)
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(struct {
			*trunkline.Plugin
			reloaded
		}{p, result})
	}
	if err = s.describe(p); len(result.LeftOut) > 0 {
		fmt.Fprintf(s.Out, "reloaded on %s only; left out: %s; --all reloads on all\n", words.EachBroker(result.Reloaded), words.EachBroker(result.LeftOut))
	}
	return err
}

func (s *commands) reloadAll(ctx context.Context, c *trunkline.Client, name string, brokers []trunkline.ClusterBroker, o reloadOptions) (failure error) {
	var result reloaded
	for _, b := range brokers {
		outcome := "reloaded"
		switch {
		case failure != nil:
			outcome, result.LeftOut = "left out", append(result.LeftOut, b.ID)
		case b.State == "down" && (!b.Registered || o.acceptReorder): // it finds an accepted configuration also without a restart
			outcome, result.LeftOut = "left out, because it is down; it reads its plugins when it starts", append(result.LeftOut, b.ID)
		default:
			if err := c.ReloadPluginAt(ctx, b.ID, name); err != nil {
				outcome, result.Failed, failure = describeFailure(ctx, err), &b.ID, fmt.Errorf("stopped at broker %d: %w", b.ID, err)
			} else {
				result.Reloaded = append(result.Reloaded, b.ID)
			}
		}
		if !s.JSON {
			fmt.Fprintf(s.Out, "broker %d: %s\n", b.ID, outcome)
		}
	}
	if s.JSON {
		return errors.Join(failure, s.PrintJSON(result))
	}
	return failure
}

// describeFailure returns the outcome of a reload at one of several brokers.
func describeFailure(ctx context.Context, err error) string {
	switch {
	case ctx.Err() != nil:
		return "interrupted, but may still reload; run the command again"
	case errors.Is(err, trunkline.ErrNotFound):
		return "failed; check the name, or install and configure the plugin there"
	}
	return "failed"
}
