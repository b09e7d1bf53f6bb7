// Package bridgecmd contains the commands that show the server's bridges to NATS servers.
package bridgecmd

import (
	"context"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/doctor"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// GroupPrefix begins the names of the groups in which bridges store how far they have exported.
const GroupPrefix = doctor.BridgeGroupPrefix

// Shell adapts a program to these commands. It exists because it is released; new packages use shell.Shell directly.
type Shell struct {
	Out  io.Writer
	JSON *bool
	Args func(least, most int) cobra.PositionalArgs
	// Connected wraps a command that needs a connection.
	Connected func(do func(context.Context, *trunkline.Client, []string) error) func(*cobra.Command, []string) error
	PrintJSON func(any) error
	// Complete completes one of the names that list returns.
	Complete func(cmd *cobra.Command, list func(context.Context, *trunkline.Client) ([]string, error),
		begun string) ([]cobra.Completion, cobra.ShellCompDirective)
}

// Adapt returns a Shell that delegates to the shell of the trunkline program.
func Adapt(sh *shell.Shell) *Shell {
	return &Shell{
		Out:       sh.Out,
		JSON:      &sh.JSON,
		Args:      shell.ArgCount,
		Connected: sh.Connected,
		PrintJSON: sh.PrintJSON,
		Complete:  sh.CompleteNames,
	}
}

// Commands returns the commands.
func (s *Shell) Commands() []*cobra.Command {
	return []*cobra.Command{{
		Use: "ls", Short: "List what bridges copy", Args: s.Args(0, 0), RunE: s.Connected(s.list),
	}, {
		Use: "info NAME", Short: "Describe a bridge", Args: s.Args(1, 1), RunE: s.Connected(s.describe), ValidArgsFunction: s.completeName,
		SuggestFor: []string{"describe", "show"},
	}}
}

func (s *Shell) completeName(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return s.Complete(cmd, func(ctx context.Context, c *trunkline.Client) ([]string, error) {
		bridges, err := c.Bridges(ctx)
		var names []string
		for _, b := range bridges {
			names = append(names, b.Name)
		}
		return names, err
	}, begun)
}

func (s *Shell) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	bridges, err := c.Bridges(ctx)
	if err != nil {
		return err
	}
	if *s.JSON {
		return s.PrintJSON(map[string][]trunkline.Bridge{"bridges": bridges})
	}
	t := tabwriter.NewWriter(s.Out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "BRIDGE\tDIRECTION\tFROM\tTO\tSTATE\tMESSAGES\tPER SECOND\tLAG")
	for _, b := range bridges {
		if len(b.Flows) == 0 { // its process does not run
			fmt.Fprintf(t, "%s\t\t\t\t%s\t\t\t\n", b.Name, b.State)
		}
		for _, f := range b.Flows {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", b.Name, f.Direction, f.From, f.To,
				f.State, humanize.Comma(f.Messages), humanize.Comma(int64(f.Rate)), lag(f.Lag))
		}
	}
	return t.Flush()
}

// lag returns "" for an unknown lag.
func lag(n int64) string {
	if n < 0 {
		return ""
	}
	return humanize.Comma(n)
}

func (s *Shell) describe(ctx context.Context, c *trunkline.Client, args []string) error {
	b, err := c.BridgeInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if *s.JSON {
		return s.PrintJSON(b)
	}
	t := tabwriter.NewWriter(s.Out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "bridge %s\n  state\t%s\n  NATS server\t%s\n", b.Name, b.State, b.NATS)
	if b.DeadLetter != "" {
		fmt.Fprintf(t, "  dead letters\t%s\n", b.DeadLetter)
	}
	if len(b.Flows) == 0 && b.Error != "" { // otherwise the flow below has the error
		fmt.Fprintf(t, "  error\t%s\n", b.Error)
	}
	for _, f := range b.Flows {
		fmt.Fprintf(t, "%s %s → %s\n", f.Direction, f.From, f.To)
		for _, row := range [][2]string{
			{"state", f.State}, {"since", f.Since}, {"messages", humanize.Comma(f.Messages)}, {"payload", address.FormatBytes(f.Bytes >> 10 << 10)},
			{"per second", humanize.Comma(int64(f.Rate))}, {"lag", lag(f.Lag)}, {"looped", notZero(f.Looped)}, {"dropped", notZero(f.Dropped)},
			{"given up", notZero(f.GivenUp)}, {"restarts", notZero(f.Restarts)}, {"last error", f.LastError}, {"last error at", f.LastErrorAt},
		} {
			if row[1] != "" {
				fmt.Fprintf(t, "  %s\t%s\n", row[0], row[1])
			}
		}
	}
	return t.Flush()
}

func notZero(n int64) string {
	if n == 0 {
		return ""
	}
	return humanize.Comma(n)
}
