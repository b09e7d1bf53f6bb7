package groupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// lagFlags are the flags of group lag.
type lagFlags struct {
	watch    bool
	interval time.Duration
}

// lagIntervalMin limits how often a server is asked.
const lagIntervalMin = 100 * time.Millisecond

func (cs *commands) lagCommand() *cobra.Command {
	var f lagFlags
	cmd := &cobra.Command{
		Use: "lag NAME [--watch] [--interval TIME]", Short: "Show the lag of a group in each partition",
		Args: shell.ArgCount(1, 1), DisableFlagsInUseLine: true,
		Long: "For each partition, show the group's committed offset, the end of the log, the number of records between them (the\n" +
			"lag), and the age of the oldest unprocessed record. Skipped records were deleted before the group read them. With\n" +
			"--watch, the command refreshes the table on a terminal, and otherwise prints one line per interval.",
		Example:           "  trunkline group lag billing\n  trunkline group lag billing --watch --interval 10s",
		ValidArgsFunction: cs.shell.CompleteGroups,
	}
	cmd.Flags().BoolVar(&f.watch, "watch", false, "keep refreshing until interrupted")
	interval := cmd.Flags().String("interval", "2s", "`TIME` between refreshes")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		if cmd.Flags().Changed("interval") && !f.watch {
			return errors.New("--interval needs --watch")
		}
		f.interval, err = address.ParseDuration(*interval)
		if err != nil {
			return fmt.Errorf("--interval: %w", err)
		}
		if f.interval < lagIntervalMin {
			return fmt.Errorf("--interval %s is less than %v", *interval, lagIntervalMin)
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.watch { // for long: it outlives the server's restarts
			return cs.shell.Dialled(func(ctx context.Context, c *trunkline.Client, _ []string) error {
				return meantGroup(ctx, c, args[0], cs.watchLag(ctx, c, group.FromTyped(args[0]), f.interval))
			})(cmd, nil)
		}
		return cs.withGroup(cs.showLag)(cmd, args)
	}
	return cmd
}

func (cs *commands) showLag(ctx context.Context, c *trunkline.Client, args []string) error {
	lag, err := c.GroupLag(ctx, args[0])
	if err != nil {
		return err
	}
	delays, _ := words.GroupDelays(lag.Partitions)
	defer cs.shell.NoteDelays(ctx, c, delays)
	if cs.shell.JSON {
		return cs.shell.PrintJSON(lag)
	}
	cs.shell.Printer().Lag(lag)
	return nil
}

// watchLag shows the lag of a group until ctx ends. While the server does not answer, it prints errors.
func (cs *commands) watchLag(ctx context.Context, c *trunkline.Client, name string, interval time.Duration) error {
	f, ok := shell.FileOf(cs.shell.Stdout)
	redraw := !cs.shell.JSON && ok && cs.shell.IsTerminal(f) && cs.shell.Env("TERM") != "dumb" && platform.TakesColour(f)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		limit, cancel := context.WithTimeout(ctx, shell.ConnectPatience)
		lag, err := c.GroupLag(limit, name)
		cancel()
		if server, ok := errors.AsType[*trunkline.ServerError](err); ctx.Err() != nil || ok && !server.Retriable() {
			return cmp.Or(err, context.Cause(ctx)) // the answer may have come just before the interruption
		}
		if err != nil {
			cs.shell.Warn(err)
		} else if err := cs.refreshLag(lag, redraw); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// refreshLag prints a table in place of the previous one, or a line.
func (cs *commands) refreshLag(lag *trunkline.GroupLag, redraw bool) error {
	var err error
	switch {
	case cs.shell.JSON:
		err = cs.shell.PrintJSON(lag)
	case redraw:
		cs.shell.Out.WriteString("\x1b[H\x1b[J") // the upper left corner, and clear from there
		cs.shell.Printer().Lag(lag)
	default:
		_, err = fmt.Fprintf(cs.shell.Out, "%s  %s\n", timestamp.Milli(time.Now().UnixMilli()), table.LagSummary(lag))
	}
	return cmp.Or(cs.shell.Out.Flush(), err)
}
