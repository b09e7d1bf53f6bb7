package clustercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

const electHelp = `Run an unclean leader election for a partition whose in-sync replicas are all down. The running replica with the
longest log becomes the leader. Records that this replica lacks are lost permanently, even if they were acknowledged,
and new records reuse their offsets. If you can start a broker with an in-sync replica, do that instead, because it
loses nothing.

The command does not ask for confirmation, so preview the effect with --dry-run. It fails if the partition has a
working leader. trunkline cluster info lists the partitions without a leader.

The election waits up to 15 seconds until every running broker has described its replica. It then fails and names the
silent broker, which may have the most records. With --force, it elects one of the other replicas instead.

With --all, the command runs an election for every offline partition, however many there are, and continues after a
failure. It then lists the partitions that stay offline, for example because none of their replicas runs, and exits
with an error if there are any. With --dry-run, it does the same for those that would stay offline.

You need the permission alter on the cluster and on each topic, and with --all also describe on the cluster.

The partitions of ` + GroupsTopic + ` hold the committed offsets of consumer groups.`

// GroupsTopic is the server's internal topic for consumer groups.
const GroupsTopic = "__groups"

func (s *commands) electCommand() *cobra.Command {
	var unclean, dryRun, all, force bool
	var topic string
	var id trunkline.PartitionID
	cmd := &cobra.Command{
		Use:   "elect --unclean (TOPIC/PARTITION | --all) [--dry-run] [--force]",
		Short: "Run an unclean leader election, which can lose records", Long: electHelp,
		Example: "  trunkline cluster elect --unclean orders/2 --dry-run\n  trunkline cluster elect --unclean orders/2\n" +
			"  trunkline cluster elect --unclean --all --dry-run\n  trunkline cluster elect --unclean --all",
		Args: shell.ArgCount(0, 1), DisableFlagsInUseLine: true,
	}
	cmd.Flags().BoolVar(&unclean, "unclean", false, "accept that acknowledged records can be lost")
	cmd.Flags().BoolVar(&all, "all", false, "elect a leader for every offline partition, including those of "+GroupsTopic)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the effect without changing anything")
	cmd.Flags().BoolVar(&force, "force", false, "give up the records of running brokers that do not describe their replicas")
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 || all {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return s.CompleteNames(cmd, leaderless, begun)
	}
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if all == (len(args) > 0) {
			return shell.Usage("name either one partition, such as orders/0, or --all for all offline partitions")
		}
		if !all {
			var ok bool
			if topic, id, ok = address.CutPartition(args[0]); !ok {
				return shell.Usage("%q is not a partition; write TOPIC/PARTITION, such as orders/0, or --all", args[0])
			}
		}
		if !unclean {
			return shell.Usage("this election can lose acknowledged records; add --unclean to accept that, and --dry-run to see the effect first")
		}
		return nil
	}
	cmd.RunE = s.Connected(func(ctx context.Context, client *trunkline.Client, _ []string) error {
		var c elector = client
		if force {
			c = forcingElector{client}
		}
		if all {
			return s.electAll(ctx, c, dryRun)
		}
		e, err := c.ElectUnclean(ctx, topic, id, dryRun)
		if err != nil {
			return err
		}
		if s.JSON {
			return s.PrintJSON(e)
		}
		_, err = fmt.Fprint(s.Out, describeElection(e))
		return err
	})
	return cmd
}

// forcingElector forces all its elections.
type forcingElector struct{ *trunkline.Client }

func (f forcingElector) ElectUnclean(ctx context.Context, topic string, id trunkline.PartitionID, dryRun bool) (*trunkline.Election, error) {
	return f.ForceElection(ctx, topic, id, dryRun)
}

// leaderless returns the partitions that have no leader.
func leaderless(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range info.Offline {
		if p.Leader == trunkline.NoLeader {
			names = append(names, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
		}
	}
	return names, nil
}

func describeElection(e *trunkline.Election) string {
	leads, are := "leads", "are"
	if e.DryRun {
		leads, are = "would lead", "would be"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "broker %d %s %s/%d, in epoch %d\n", e.Leader, leads, e.Topic, e.Partition, e.Epoch)
	count := "no running broker knows how many there are"
	if e.LostRecords > 0 {
		count = fmt.Sprintf("at least %d of them were acknowledged", e.LostRecords)
	}
	fmt.Fprintf(&b, "the records from offset %d on %s lost; %s\n", e.LogEnd, are, count)
	if len(e.GivenUp) > 0 {
		fmt.Fprintf(&b, "they %s deleted on these brokers when they return: %s\n", are, words.Brokers(e.GivenUp))
	}
	if len(e.Silent) > 0 {
		fmt.Fprintf(&b, "they %s also deleted on these running brokers, which have not described their replicas: %s\n", are, words.Brokers(e.Silent))
	}
	if e.CertainEnd < e.LogEnd {
		fmt.Fprintf(&b, "at offsets %d to %d, broker %d may have other records than those that were acknowledged\n", e.CertainEnd, e.LogEnd-1, e.Leader)
	}
	if e.Topic == GroupsTopic {
		b.WriteString("consumer groups may continue from earlier offsets\n")
	}
	return b.String()
}
