package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/platform"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/words"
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

func (a *app) lagCommand() *cobra.Command {
	var f lagFlags
	cmd := &cobra.Command{
		Use: "lag NAME [--watch] [--interval TIME]", Short: "Show how far a group is behind, by partition", Args: argCount(1, 1), DisableFlagsInUseLine: true,
		Long: "Show for each partition the position of the group, the end of the log, how many records lie between them, and the\n" +
			"age of the oldest of them. Skipped records were deleted before the group read them. --watch refreshes the table on\n" +
			"a terminal, and otherwise prints a line per interval.",
		Example:           "  trunkline group lag billing\n  trunkline group lag billing --watch --interval 10s",
		ValidArgsFunction: a.completeGroups,
	}
	cmd.Flags().BoolVar(&f.watch, "watch", false, "go on until it is interrupted")
	interval := cmd.Flags().String("interval", "2s", "`TIME` between two lines or tables")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		if cmd.Flags().Changed("interval") && !f.watch {
			return errors.New("--interval needs --watch")
		}
		if f.interval, err = address.ParseDuration(*interval); err != nil {
			return fmt.Errorf("--interval: %w", err)
		}
		if f.interval < lagIntervalMin {
			return fmt.Errorf("--interval %s is less than %v", *interval, lagIntervalMin)
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.watch { // for long: it outlives the server's restarts
			return a.dialled(func(ctx context.Context, c *trunkline.Client, _ []string) error {
				return meantGroup(ctx, c, args[0], a.watchLag(ctx, c, group.FromTyped(args[0]), f.interval))
			})(cmd, nil)
		}
		return a.withGroup(a.showLag)(cmd, args)
	}
	return cmd
}

func (a *app) showLag(ctx context.Context, c *trunkline.Client, args []string) error {
	lag, err := c.GroupLag(ctx, args[0])
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(lag)
	}
	return a.printLag(lag)
}

// watchLag shows the lag of a group until ctx ends. While the server does not answer, it prints errors.
func (a *app) watchLag(ctx context.Context, c *trunkline.Client, name string, interval time.Duration) error {
	f, ok := fileOf(a.streams.out)
	redraw := !a.json && ok && a.terminal(f) && a.env("TERM") != "dumb" && platform.TakesColour(f)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		limit, cancel := context.WithTimeout(ctx, connectPatience)
		lag, err := c.GroupLag(limit, name)
		cancel()
		if server, ok := errors.AsType[*trunkline.ServerError](err); ctx.Err() != nil || ok && !server.Retriable() {
			return cmp.Or(err, context.Cause(ctx)) // the answer may have come just before the interruption
		}
		if err != nil {
			a.warn(err)
		} else if err := a.refreshLag(lag, redraw); err != nil {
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
func (a *app) refreshLag(lag *trunkline.GroupLag, redraw bool) error {
	var err error
	switch {
	case a.json:
		err = a.printJSON(lag)
	case redraw:
		a.out.WriteString("\x1b[H\x1b[J") // the upper left corner, and clear from there
		err = a.printLag(lag)
	default:
		_, err = fmt.Fprintf(a.out, "%s  %s\n", timestamp.Milli(time.Now().UnixMilli()), summary(lag))
	}
	return cmp.Or(a.out.Flush(), err)
}

// summary describes the lag of a group in one line.
func summary(lag *trunkline.GroupLag) string {
	return group.Display(lag.Name) + ": lag " + partialLag(words.Records, lag.Lag, lag.UnknownPartitions) + oldestOf(lag)
}

// partialLag formats a lag that may lack some partitions.
func partialLag(format func(int64) string, lag int64, unknownPartitions int) string {
	switch {
	case unknownPartitions == 0:
		return format(lag)
	case lag == 0:
		return "unknown"
	}
	return "at least " + format(lag)
}

// oldestOf returns a clause with the age of the oldest waiting record, if that is known.
func oldestOf(lag *trunkline.GroupLag) string {
	if lag.Lag == 0 || lag.LagSeconds < 0 {
		return ""
	}
	return ", the oldest is " + words.Age(lag.LagSeconds) + " old"
}

func (a *app) printLag(lag *trunkline.GroupLag) error {
	fmt.Fprintln(a.out, summary(lag))
	if len(lag.Partitions) == 0 {
		return nil
	}
	w := a.table()
	w.row("PARTITION", "MEMBER", "POSITION", "END", "LAG", "OLDEST", "SKIPPED")
	for _, p := range lag.Partitions {
		at, member, oldest := fmt.Sprintf("%s/%d", p.Topic, p.Partition), p.Member, ""
		switch n := len(lag.MemberList); {
		case n == 1:
			member = lag.MemberList[0].ID
		case n > 1:
			member = "any of " + strconv.Itoa(n)
		case member == "":
			member = "none"
		}
		position := "no commit yet"
		if p.Offset >= 0 {
			position = strconv.FormatInt(int64(p.Offset), 10)
		}
		records := "unknown"
		if p.Lag >= 0 {
			records = strconv.FormatInt(p.Lag, 10)
		}
		if p.Error != "" {
			w.row(at, member, position, string(p.Error))
			continue
		}
		if p.Lag > 0 && p.LagSeconds >= 0 {
			oldest = words.Age(p.LagSeconds)
		}
		w.row(at, member, position, strconv.FormatInt(int64(p.HighWatermark), 10), records, oldest, strconv.FormatInt(p.Skipped, 10))
	}
	return cmp.Or(w.flush(), a.printMembers(lag.MemberList))
}
