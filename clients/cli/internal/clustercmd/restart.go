package clustercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

const restartHelp = `Check whether it is safe to stop a broker now. It is safe if the metadata store is available and each of the broker's
partitions keeps at least min.insync in-sync replicas without it. If the broker is a voter, a majority of the voters
must also keep running. The exit code is 0 if it is safe, and 1 otherwise.

A partition whose replication factor equals min.insync can never pass this check, so --wait does not wait for it. Use
--allow-offline to accept that such partitions reject publishes while the broker is stopped. The same applies to a
cluster with fewer than three voters, whose metadata is unavailable meanwhile. The /restartz endpoint on the
broker's HTTP port runs the same check.

If you may alter the cluster, the check first brings a broker with a slow disk back into the in-sync replicas for a
minute, which slows publishes.`

func (s *commands) restartCommand() *cobra.Command {
	var of subject
	var wait, allowOffline bool
	cmd := &cobra.Command{
		Use: "restart-check ID", Short: "Check whether it is safe to stop a broker", Long: restartHelp,
		Example: "  trunkline cluster restart-check 2\n  trunkline cluster restart-check 2 --wait && systemctl restart trunkline",
	}
	s.takeSubject(cmd, &of)
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until it is safe to stop the broker")
	cmd.Flags().BoolVar(&allowOffline, "allow-offline", false,
		"accept that partitions without a spare replica will reject publishes, or that there is no spare voter")
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
		check, err := c.CheckRestart(ctx, of.broker, allowOffline)
		if err == nil && check.Warning != "" {
			s.Note("%s", check.Warning)
		}
		if err == nil && wait && !check.Safe && !check.Lasting {
			s.Note("waiting, because %s", check.Reason)
			err = s.watch(ctx, c, func(c *trunkline.Client) (_ bool, err error) {
				check, err = c.CheckRestart(ctx, of.broker, allowOffline)
				return err == nil && (check.Safe || check.Lasting), err
			})
		}
		if err != nil {
			return err
		}
		return s.printRestartCheck(check)
	})
	return cmd
}

// printRestartCheck returns an error if the broker must not stop.
func (s *commands) printRestartCheck(check *trunkline.RestartCheck) (err error) {
	var b strings.Builder
	if describeObstacles(&b, "PARTITION", check.Partitions, check.Count); check.Safe {
		fmt.Fprintf(&b, "broker %d may stop now\n", check.Broker)
	}
	if s.JSON {
		err = s.PrintJSON(check)
	} else {
		_, err = fmt.Fprint(s.Out, b.String())
	}
	if err != nil || check.Safe {
		return err
	}
	fix := "--wait waits until it may"
	switch {
	case check.Lasting && strings.Contains(check.Reason, " voters running"):
		fix = "add voters, as docs/guides/voters.md shows, or accept that with --allow-offline"
	case check.Lasting:
		fix = "add replicas, or accept that with --allow-offline"
	}
	return fmt.Errorf("broker %d must not stop now: %s; %s", check.Broker, check.Reason, fix)
}
