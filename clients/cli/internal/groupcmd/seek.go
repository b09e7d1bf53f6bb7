package groupcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (cs *commands) seekCommand() *cobra.Command {
	var to trunkline.GroupSeek
	cmd := &cobra.Command{
		Use:   "seek NAME TOPIC[/PARTITION]@POSITION… [--from GROUP] [--repeat] [--dry-run] [--force]",
		Short: "Reset the committed offsets of a group", Args: shell.ArgCount(1, shell.AddressesMax+1),
		Long: "Reset the committed offsets of a group, backwards or forwards, in one partition or in all partitions of a topic.\n" +
			"POSITION is an offset, earliest, latest, -N for the last N records, a timestamp, or a duration such as 1h for an hour\n" +
			"ago. A command that restores the old offsets is printed to standard error.\n\n" +
			"A seek that does not move back keeps the acknowledged records finished, unless you add --repeat.\n\n" +
			"The command fails if the group has members, or if a work queue or an interest stream would delete the skipped records.\n" +
			"--force accepts both, and the members continue from the new offsets immediately.",
		Example: "  trunkline group seek billing orders@1h --dry-run\n" +
			"  trunkline group seek billing orders/0@17 orders/1@12\n" +
			"  trunkline group seek billing-2 --from billing",
		ValidArgsFunction: cs.shell.CompleteGroupAndTopics, DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&to.From, "from", "", "copy the committed offsets of another `GROUP`")
	cmd.Flags().BoolVar(&to.DryRun, "dry-run", false, "show the effect without changing anything")
	cmd.Flags().BoolVar(&to.Force, "force", false, "reset the offsets even if the group has members, or if a queue deletes the skipped records")
	cmd.Flags().BoolVar(&to.Repeat, "repeat", false, "deliver all records from the new offsets on, also the acknowledged ones")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		switch {
		case to.From == "" && len(args) == 1:
			return shell.Usage("name where to continue, such as orders@earliest, or another group with --from")
		case to.From != "" && len(args) > 1:
			return shell.Usage("--from %s and %s both say where to continue; leave one of them out", to.From, args[1])
		}
		for _, text := range args[1:] {
			addr, err := shell.CheckAddress(text, (*address.Address).ForRead)
			if err == nil {
				err = shell.CheckStored(&addr)
			}
			if err != nil {
				return err
			}
			if addr.Position.Kind == address.None {
				return shell.Usage("%q has no position; write TOPIC@POSITION, such as orders@earliest", text)
			}
		}
		to.To = args[1:]
		return nil
	}
	cmd.RunE = cs.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
		return cs.seekGroup(ctx, c, args[0], to)
	})
	cs.shell.CompleteGroupFlag(cmd, "from")
	return cmd
}

// seekBytes limits the addresses in one request, since the server limits its lines to 4096 bytes by default.
const seekBytes = 3500

// SplitSeek divides addresses into requests. Without addresses there is one request.
func SplitSeek(addresses []string) [][]string {
	var all [][]string
	first := 0
	size := 0
	for i, text := range addresses {
		size += len(text) + 1
		if size > seekBytes && i > first {
			all = append(all, addresses[first:i])
			first = i
			size = len(text) + 1
		}
	}
	return append(all, addresses[first:])
}

// seekGroup moves positions. If one of several requests fails, the moves of the earlier ones are printed and can be undone.
func (cs *commands) seekGroup(ctx context.Context, c *trunkline.Client, name string, seek trunkline.GroupSeek) error {
	all := trunkline.GroupMoves{Group: name, DryRun: seek.DryRun, Moves: []trunkline.GroupMove{}}
	seek.From = group.FromTyped(seek.From)
	sent := name
	if len(name)+len(seek.From) > seekBytes { // escapes have three times the length
		sent = group.Display(name)
		seek.From = group.Display(seek.From)
	}
	var failure error
	for _, seek.To = range SplitSeek(seek.To) {
		var moves *trunkline.GroupMoves
		moves, failure = c.SeekGroup(ctx, sent, seek)
		if failure != nil {
			break
		}
		all.Moves = append(all.Moves, moves.Moves...)
	}
	if failure != nil && len(all.Moves) == 0 {
		return failure
	}
	err := cs.printMoves(&all)
	var deleted int64
	for _, m := range all.Moves {
		deleted += m.Deletes
	}
	if deleted > 0 {
		cs.noteDeletion(deleted, seek)
	} else if !seek.DryRun {
		cs.noteUndo(ctx, c, &all, seek.Force)
	}
	if seek.DryRun {
		if g, err := c.GroupInfo(ctx, name); err == nil { // the moves are there without it
			cs.noteActive(g, seek.Force)
		}
	}
	return errors.Join(failure, err)
}

// noteDeletion reports the records that a queue deletes because a seek skips them.
func (cs *commands) noteDeletion(records int64, seek trunkline.GroupSeek) {
	text := "trunkline: the queue deletes the skipped records, unless another consumer needs them: %d"
	if seek.DryRun && !seek.Force {
		text += "; without --dry-run this would be refused: add --force to accept that loss"
	}
	cs.shell.Note(text, records)
}

func (cs *commands) printMoves(moves *trunkline.GroupMoves) error {
	if cs.shell.JSON {
		return cs.shell.PrintJSON(moves)
	}
	w := cs.shell.Table()
	if moves.DryRun {
		w.Row("PARTITION", "COMMITTED", "WOULD BE", "EFFECT")
	} else {
		w.Row("PARTITION", "COMMITTED", "NEW OFFSET")
	}
	for _, m := range moves.Moves {
		from := strconv.FormatInt(int64(m.From), 10)
		if m.From < 0 {
			from = "none"
		}
		cells := []string{fmt.Sprintf("%s/%d", m.Topic, m.Partition), from, strconv.FormatInt(int64(m.To), 10)}
		if moves.DryRun {
			cells = append(cells, words.Effect(m))
		}
		w.Row(cells...)
	}
	return w.Flush()
}

// noteUndo prints the command that restores the positions from before a seek. A position whose record was deleted since is
// replaced by the start of the log, where the group would continue anyway.
func (cs *commands) noteUndo(ctx context.Context, c *trunkline.Client, moves *trunkline.GroupMoves, force bool) {
	type place struct {
		topic     string
		partition trunkline.PartitionID
	}
	starts := make(map[place]trunkline.Offset)
	if lag, err := c.GroupLag(ctx, moves.Group); err == nil { // without it, the old positions are printed as they were
		for _, p := range lag.Partitions {
			starts[place{p.Topic, p.Partition}] = p.LogStart
		}
	}
	command := "trunkline group seek " + errcode.Quote(moves.Group)
	restored := false
	seen := make(map[place]bool)
	for _, m := range moves.Moves {
		at := place{m.Topic, m.Partition}
		if seen[at] || m.From == m.To {
			continue
		}
		seen[at] = true
		if m.From >= 0 { // the first move of a partition has the position from before
			command += fmt.Sprintf(" %s/%d@%d", errcode.Quote(m.Topic), m.Partition, max(m.From, starts[at]))
			restored = true
		}
	}
	if !restored {
		return
	}
	if force {
		command += " --force"
	}
	cs.shell.Note("undo: %s%s", command, cs.shell.Server.Text())
}
