// Package txncmd contains the commands that show and abort transactions.
package txncmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

type commands struct {
	shell   *shell.Shell
	all     bool
	destroy shell.DestroyFlags
}

// Command returns trunkline transaction with its subcommands.
func Command(sh *shell.Shell) *cobra.Command {
	cs := &commands{shell: sh}
	list := &cobra.Command{
		Use: "ls [--all]", Short: "List open transactions, the oldest first", Args: shell.ArgCount(0, 0), RunE: sh.Connected(cs.list),
		DisableFlagsInUseLine: true,
	}
	list.Flags().BoolVar(&cs.all, "all", false, "also list the ids without an open transaction")
	info := &cobra.Command{
		Use: "info ID [SERIAL]", Short: "Show a transaction, what it blocks, and its outcome", Args: shell.ArgCount(1, 2),
		RunE: cs.withTransaction(cs.describe), ValidArgsFunction: cs.completeID(true), SuggestFor: []string{"describe", "show"},
		Example: "  trunkline transaction info billing-1\n  trunkline transaction info billing-1 17",
	}
	abort := &cobra.Command{
		Use: "abort ID [SERIAL] [--dry-run] [--yes]", Short: "Abort a transaction", Args: shell.ArgCount(1, 2),
		RunE: cs.withTransaction(cs.abort), ValidArgsFunction: cs.completeID(false), SuggestFor: []string{"rm", "cancel", "kill"},
		Long: "Abort the open transaction of a transactional ID, or the transaction with the given serial number. Its records are\n" +
			"never delivered, and its producer gets an error. The command fails if the transaction is already committed. You need\n" +
			"the produce permission on the transactional ID.\n\n" +
			"A text-protocol transaction that has not reached COMMIT blocks no readers and is not listed. To abort such a\n" +
			"transaction, you must give its serial number.\n\n" + shell.AsksHelp,
		Example: "  trunkline transaction abort billing-1",
	}
	cs.destroy.Declare(abort)
	cmd := shell.Parent("transaction", "Show and abort transactions")
	cmd.Long = "Show and abort transactions. An open transaction holds back all later records in its partitions from readers. Each\n" +
		"transaction belongs to a transactional ID, and has a serial number that counts the transactions of that ID."
	cmd.SuggestFor = []string{"txn", "tx"}
	cmd.AddCommand(list, info, abort)
	return cmd
}

func (cs *commands) completeID(all bool) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return cs.shell.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (ids []string, _ error) {
			list, err := c.Transactions(ctx, all)
			for _, t := range list {
				ids = append(ids, t.ID)
			}
			return ids, err
		}, begun)
	}
}

// withTransaction wraps a command with the arguments ID [SERIAL].
func (cs *commands) withTransaction(do func(context.Context, *trunkline.Client, *trunkline.Transaction) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		var serial int64
		if len(args) > 1 {
			serial, err = strconv.ParseInt(args[1], 10, 32)
			if err != nil || serial < 1 {
				return shell.Usage("%q is not a serial; use a number from 1 on, or leave it out", args[1])
			}
		}
		return cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
			t, err := c.TransactionInfo(ctx, args[0], serial)
			if err != nil {
				return err
			}
			return do(ctx, c, t)
		})(cmd, nil)
	}
}

func (cs *commands) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	all, err := c.Transactions(ctx, cs.all)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(answer.Transactions{Transactions: all})
	}
	table := cs.shell.Table()
	table.Row("ID", "STATE", "SERIAL", "AGE", "TIMEOUT", "PARTITIONS")
	for _, t := range all {
		table.Row(t.ID, t.State, fmt.Sprint(t.Serial), words.Age(t.AgeSeconds), words.Age(t.TimeoutSeconds), words.Some(words.PartitionsOf(&t)))
	}
	return table.Flush()
}

func (cs *commands) describe(_ context.Context, _ *trunkline.Client, t *trunkline.Transaction) error {
	if cs.shell.JSON {
		return cs.shell.PrintJSON(t)
	}
	age := "began"
	if t.State == answer.TransactionIdle {
		age = "last used"
	}
	table := cs.shell.Table()
	table.Row("transactional id " + t.ID)
	for _, row := range [][2]string{
		{"state", t.State},
		{fmt.Sprint("serial ", t.Serial), t.Outcome},
		{"decided by", t.DecidedBy},
		{age, words.Age(t.AgeSeconds) + " ago"},
		{"timeout", words.Age(t.TimeoutSeconds)},
		{"user", t.User},
		{"producer", fmt.Sprintf("%d, epoch %d", t.ProducerID, t.ProducerEpoch)},
		{"partitions", strings.Join(words.PartitionsOf(t), ", ")},
		{"changes groups", strings.Join(t.Groups, ", ")},
		{"delays groups", strings.Join(t.DelayedGroups, ", ")},
		{"error", t.Error},
	} {
		if row[1] != "" {
			table.Row("  "+row[0], row[1])
		}
	}
	return table.Flush()
}

// abort names the serial, so that it does not hit a transaction that begins while the user reads the question.
func (cs *commands) abort(ctx context.Context, c *trunkline.Client, t *trunkline.Transaction) (err error) {
	name := fmt.Sprintf("transaction %d of %s", t.Serial, t.ID)
	text := name + " was aborted before, or never begun"
	switch {
	case t.Outcome != trunkline.TransactionUndecided:
	case cs.destroy.DryRun:
		text = fmt.Sprintf("%s would be aborted; partitions: %d, groups: %d", name, len(words.PartitionsOf(t)), len(t.Groups))
	default:
		if err := cs.shell.Confirm(ctx, cs.destroy.Yes, "Abort "+name+"?"); err != nil {
			return err
		}
		t, err = c.AbortTransaction(ctx, t.ID, t.Serial)
		text = "aborted " + name
	}
	switch {
	case err != nil:
		return err
	case t.Serial == 0:
		return fmt.Errorf("%s has no open transaction; to stop one before its COMMIT, add the serial that BEGIN has returned", t.ID)
	case t.Outcome == trunkline.TransactionCommitted:
		return fmt.Errorf("%s is committed already; nothing was changed", name)
	case t.Outcome == trunkline.TransactionUnknown:
		return fmt.Errorf("%s is too old to look up, or does not exist yet; nothing was changed", name)
	case cs.shell.JSON:
		return cs.shell.PrintJSON(t)
	}
	_, err = fmt.Fprintln(cs.shell.Out, text)
	return err
}
