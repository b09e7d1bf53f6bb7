package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

const movesHelp = `

The command prints its plan, asks for confirmation on a terminal, and waits for the moves. The moves continue even if
you interrupt the command.`

const cannotMove = "partitions that cannot move"

// subject is the argument of a command about moves.
type subject struct {
	text      string // empty: all
	broker    int32
	topic     string
	partition trunkline.PartitionID
}

// mover is a command that changes moves.
type mover struct {
	use, short, long, example string
	aliases                   []string
	ask                       func(context.Context, *trunkline.Client, subject, trunkline.MoveOptions) (*trunkline.Moves, error)
	question                  string // with %s for the subject; it is asked also without moves. Empty: a general one
	stuck                     string // with %s for the subject; it names the partitions that are stuck. Empty: cannotMove
	takesBack                 bool   // stuck partitions go on moving, and the command does not wait for them
	// result returns the last line, or an error if another command or a full disk has undone this one.
	result func(context.Context, *trunkline.Client, subject) (string, error)
}

func (s *commands) moveCommands() []*cobra.Command {
	var to []int32
	var fewerRacks bool
	var plan *trunkline.Moves
	drain := s.moveCommand(mover{
		use: "drain ID", short: "Move all replicas away from a broker", example: "drain 3", question: "Drain broker %s?",
		long: "Move all replicas off a broker. The broker gets no new replicas until you run trunkline cluster undrain. The drain is\n" +
			"rejected if it would leave too few brokers or racks. If a partition cannot move, the command moves the other\n" +
			"partitions, reports that partition, and fails.",
		ask: func(ctx context.Context, c *trunkline.Client, of subject, o trunkline.MoveOptions) (*trunkline.Moves, error) {
			o.FewerRacks = fewerRacks
			return c.DrainBroker(ctx, of.broker, o)
		},
		result: s.drained,
	})
	drain.Flags().BoolVar(&fewerRacks, "fewer-racks", false, "allow the replicas of a partition to end up in fewer racks")
	move := s.moveCommand(mover{
		use: "move TOPIC/PARTITION --to IDS", short: "Reassign one partition to other brokers", example: "move orders/0 --to 4,2,1",
		long: "Move the replicas of a partition to the given brokers. The first broker becomes the leader. Automatic balancing then\n" +
			"pauses until a broker joins or leaves, or until you run trunkline cluster rebalance.",
		ask: func(ctx context.Context, c *trunkline.Client, of subject, o trunkline.MoveOptions) (*trunkline.Moves, error) {
			return c.MovePartition(ctx, of.topic, of.partition, to, o)
		},
		result: func(ctx context.Context, c *trunkline.Client, of subject) (string, error) {
			return s.moved(ctx, c, of, to)
		},
	})
	ids := move.Flags().String("to", "", "the brokers' `IDS`, separated by commas")
	_ = move.RegisterFlagCompletionFunc("to", s.completeWith(brokerIDs)) // fails only for a flag that does not exist
	parse := move.PreRunE
	move.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		var ok bool
		if to, ok = request.ParseBrokers(*ids); !ok {
			return shell.Usage("--to needs the ids of different brokers, such as --to 4,2,1")
		}
		return parse(cmd, args)
	}
	return []*cobra.Command{s.moveCommand(mover{
		use: "rebalance", short: "Balance replicas and leaders across the brokers", example: "rebalance",
		long: "Balance replicas and leaders across the brokers, and spread replicas over racks. The cluster does this automatically,\n" +
			"unless cluster.balance is off or the move or cancel command has paused balancing. This command also resumes paused\n" +
			"balancing.",
		ask: func(ctx context.Context, c *trunkline.Client, _ subject, o trunkline.MoveOptions) (_ *trunkline.Moves, err error) {
			plan, err = c.Rebalance(ctx, o)
			return plan, err
		},
		result: func(ctx context.Context, c *trunkline.Client, _ subject) (string, error) {
			return s.balanced(ctx, c, plan)
		},
	}), drain, s.moveCommand(mover{
		use: "undrain ID", short: "Let a drained broker have replicas again", example: "undrain 3", question: "Undrain broker %s?",
		long: "Allow a drained broker to hold replicas again. Pending moves of its drain are cancelled, and the broker gets its share\n" +
			"of replicas unless cluster.balance is off.",
		ask: func(ctx context.Context, c *trunkline.Client, of subject, o trunkline.MoveOptions) (*trunkline.Moves, error) {
			return c.UndrainBroker(ctx, of.broker, o)
		},
		result: fixedResult("broker %s may have replicas"),
	}), move, s.moveCommand(mover{
		use: "rm ID", aliases: []string{"remove"}, short: "Remove a drained or dead broker permanently", example: "rm 3",
		long: "Remove a drained or dead broker. If the broker is running, it stops. Its data directory and broker ID can never join\n" +
			"the cluster again. The replicas of a dead broker are rebuilt on other brokers. You cannot remove a broker that may\n" +
			"hold the last replica of a partition.",
		question: "Remove broker %s permanently?", result: fixedResult("broker %s is removed; its data directory can be deleted"),
		stuck: "broker %s is removed, but there are " + cannotMove,
		ask: func(ctx context.Context, c *trunkline.Client, of subject, o trunkline.MoveOptions) (*trunkline.Moves, error) {
			return c.RemoveBroker(ctx, of.broker, o)
		},
	}), s.movesCommand(), s.moveCommand(mover{
		use: "cancel [ID | TOPIC/PARTITION]", short: "Cancel pending replica moves", example: "cancel",
		long: "Cancel all pending replica moves, or only the moves of one broker or partition, and stop the drains that they belong\n" +
			"to. Completed moves are not undone. Automatic balancing then pauses until a broker joins or leaves, or until you run\n" +
			"trunkline cluster rebalance.",
		question: "Cancel the moves?%.0s", stuck: "moves that were not cancelled%.0s", takesBack: true,
		result: func(_ context.Context, _ *trunkline.Client, of subject) (string, error) {
			return strings.TrimSuffix("no move is pending for "+of.text, " for "), nil
		},
		ask: func(ctx context.Context, c *trunkline.Client, of subject, o trunkline.MoveOptions) (*trunkline.Moves, error) {
			return c.CancelMoves(ctx, of.text, o)
		},
	})}
}

func (s *commands) moveCommand(m mover) *cobra.Command {
	var of subject
	var dryRun, yes, noWait bool
	cmd := &cobra.Command{
		Use: m.use, Aliases: m.aliases, Short: m.short, Long: m.long + movesHelp,
		Example: fmt.Sprintf("  trunkline cluster %s --dry-run\n  trunkline cluster %[1]s", m.example),
	}
	s.takeSubject(cmd, &of)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the plan without changing anything")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "exit as soon as the moves have started")
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
		plan, err := m.ask(ctx, c, of, trunkline.MoveOptions{DryRun: true})
		if err == nil && (dryRun || !s.JSON) {
			err = s.printMoves(plan, dryRun)
		}
		if err != nil || dryRun {
			return err
		}
		if terminal := s.ProgressStream(); s.JSON && !yes && terminal != nil {
			fmt.Fprint(terminal, describeMoves(plan, false))
		}
		question := "Begin these moves?"
		if m.question != "" {
			question = fmt.Sprintf(m.question, of.text)
		}
		if err = s.Confirm(ctx, yes || plan.Count == 0 && m.question == "", question); err == nil {
			plan, err = m.ask(ctx, c, of, trunkline.MoveOptions{})
		}
		if err == nil && s.JSON {
			err = s.PrintJSON(plan)
		}
		if err != nil || noWait && plan.StuckCount == 0 {
			return err
		} else if noWait || m.takesBack && plan.StuckCount > 0 {
			return m.errStuck(of, plan)
		}
		return s.finish(ctx, c, of, m, plan)
	})
	return cmd
}

// finish waits for the moves of a command, and prints its result.
func (s *commands) finish(ctx context.Context, c *trunkline.Client, of subject, m mover, plan *trunkline.Moves) error {
	last, err := s.awaitMoves(ctx, c, of.text, plan)
	if err != nil {
		return err
	}
	if last.StuckCount > 0 {
		return m.errStuck(of, last)
	}
	line, err := m.result(ctx, c, of)
	if err == nil && !s.JSON {
		_, err = fmt.Fprintln(s.Out, line)
	}
	return err
}

func (m mover) errStuck(of subject, all *trunkline.Moves) error {
	what := fmt.Sprintf(cmp.Or(m.stuck, cannotMove+"%.0s"), of.text)
	return fmt.Errorf("%s: %d; %s: %s", what, all.StuckCount, nameOfObstacle(all.Stuck[0]), all.Stuck[0].Reason)
}

// isUndone reports whether a plan has replicas to move that an earlier one should have moved.
func isUndone(earlier, now *trunkline.Moves) bool {
	return slices.ContainsFunc(now.Moves, func(m trunkline.Move) bool {
		return m.State == "planned" && !slices.Equal(m.From, m.To) && slices.ContainsFunc(earlier.Moves, func(old trunkline.Move) bool {
			return old.Topic == m.Topic && old.Partition == m.Partition && slices.Equal(old.From, m.From) && !slices.Equal(old.From, old.To)
		})
	})
}

func (s *commands) balanced(ctx context.Context, c *trunkline.Client, plan *trunkline.Moves) (string, error) {
	var left *trunkline.Moves
	err := s.awaitTrue(ctx, c, errors.New("moves were cancelled, by another command or for lack of disk space"), func(c *trunkline.Client) (_ bool, err error) {
		left, err = c.Rebalance(ctx, trunkline.MoveOptions{DryRun: true})
		return err == nil && !isUndone(plan, left), err
	})
	switch {
	case err != nil:
		return "", err
	case left.StuckCount > 0:
		return "", mover{}.errStuck(subject{}, left)
	case slices.ContainsFunc(left.Moves, func(m trunkline.Move) bool { return m.State == "planned" }):
		return "the moves have ended, but the cluster has changed meanwhile; run the command again", nil
	}
	return "the brokers are balanced", nil
}

func fixedResult(format string) func(context.Context, *trunkline.Client, subject) (string, error) {
	return func(_ context.Context, _ *trunkline.Client, of subject) (string, error) {
		return fmt.Sprintf(format, of.text), nil
	}
}

func (s *commands) drained(ctx context.Context, c *trunkline.Client, of subject) (string, error) {
	line := fmt.Sprintf("broker %d is drained; trunkline cluster rm %[1]d removes it", of.broker)
	return line, s.awaitTrue(ctx, c, fmt.Errorf("another command has ended the drain of broker %d", of.broker), func(c *trunkline.Client) (bool, error) {
		info, err := c.ClusterInfo(ctx)
		return err == nil && !slices.ContainsFunc(info.Brokers, func(b trunkline.ClusterBroker) bool { return b.ID == of.broker && !b.Draining }), err
	})
}

func (s *commands) moved(ctx context.Context, c *trunkline.Client, of subject, to []int32) (string, error) {
	undone := fmt.Errorf("the move of %s was cancelled, by another command or for lack of disk space", of.text)
	return fmt.Sprintf("%s is on the brokers %s", of.text, words.Brokers(to)), s.awaitTrue(ctx, c, undone, func(c *trunkline.Client) (bool, error) {
		again, err := c.MovePartition(ctx, of.topic, of.partition, to, trunkline.MoveOptions{DryRun: true})
		return err == nil && !slices.ContainsFunc(again.Moves, func(m trunkline.Move) bool { return m.State == "planned" && !slices.Equal(m.From, m.To) }), err
	})
}

// takeSubject makes a command parse and complete the argument that its usage line names.
func (s *commands) takeSubject(cmd *cobra.Command, of *subject) {
	usage, _, _ := strings.Cut(cmd.Use, " --")
	isBroker, isPartition := strings.Contains(usage, "ID"), strings.Contains(usage, "TOPIC")
	list := brokerIDs
	switch {
	case isBroker && isPartition:
		cmd.Args = shell.ArgCount(0, 1)
	case isBroker:
		cmd.Args = shell.ArgCount(1, 1)
	case isPartition:
		cmd.Args, list = shell.ArgCount(1, 1), partitionNames
	default:
		cmd.Args, cmd.ValidArgsFunction = shell.ArgCount(0, 0), cobra.NoFileCompletions
		return
	}
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return s.CompleteNames(cmd, list, begun)
	}
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		of.text = args[0]
		var ok bool
		if of.topic, of.partition, ok = address.CutPartition(of.text); ok && isPartition {
			return nil
		}
		if id, err := strconv.ParseUint(of.text, 10, 31); err == nil && isBroker {
			of.broker = int32(id)
			return nil
		} else if isBroker {
			return shell.Usage("%q is not a broker; write its ID, as trunkline cluster info shows it", of.text)
		}
		return shell.Usage("%q is not a partition; write TOPIC/PARTITION, such as orders/0", of.text)
	}
}

func (s *commands) completeWith(list func(context.Context, *trunkline.Client) ([]string, error)) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return s.CompleteNames(cmd, list, begun)
	}
}

func brokerIDs(ctx context.Context, c *trunkline.Client) (ids []string, _ error) {
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	for _, b := range info.Brokers {
		ids = append(ids, strconv.Itoa(int(b.ID)))
	}
	return ids, nil
}

func partitionNames(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
	all, err := c.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range all.Topics {
		for i := range t.Partitions {
			names = append(names, fmt.Sprintf("%s/%d", t.Name, i))
		}
	}
	return names, nil
}
