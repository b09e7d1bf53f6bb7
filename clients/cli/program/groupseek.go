package program

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

func (a *app) seekCommand() *cobra.Command {
	var to trunkline.GroupSeek
	cmd := &cobra.Command{
		Use: "seek NAME TOPIC[/PARTITION]@POSITION… [--from GROUP] [--dry-run] [--force]", Short: "Move the positions of a group", Args: argCount(1, addressesMax+1),
		Long: "Move the positions of a group, backwards or forwards, in all partitions of a topic or in one. Positions are an offset,\n" +
			"earliest, latest, -N for the last N records, a time, or 1h for an hour ago. Standard error has a command that\n" +
			"restores the old positions.\n" +
			"\n" +
			"A group with members is refused. With --force, they continue at the new positions at once.",
		Example: "  trunkline group seek billing orders@1h --dry-run\n" +
			"  trunkline group seek billing orders/0@17 orders/1@12\n" +
			"  trunkline group seek billing-2 --from billing",
		ValidArgsFunction: a.completeGroupAndTopics, DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&to.From, "from", "", "take the positions of another `GROUP`")
	cmd.Flags().BoolVar(&to.DryRun, "dry-run", false, "show the effect without changing anything")
	cmd.Flags().BoolVar(&to.Force, "force", false, "move the positions although the group has members")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		switch {
		case to.From == "" && len(args) == 1:
			return usage("name where to continue, such as orders@earliest, or another group with --from")
		case to.From != "" && len(args) > 1:
			return usage("--from %s and %s both say where to continue; leave one of them out", to.From, args[1])
		}
		for _, text := range args[1:] {
			addr, err := checkAddress(text, (*address.Address).ForRead)
			if err == nil {
				err = checkStored(&addr)
			}
			if err != nil {
				return err
			}
			if addr.Position.Kind == address.None {
				return usage("%q has no position; write TOPIC@POSITION, such as orders@earliest", text)
			}
		}
		to.To = args[1:]
		return nil
	}
	cmd.RunE = a.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
		return a.seekGroup(ctx, c, args[0], to)
	})
	a.completeGroupFlag(cmd, "from")
	return cmd
}

// seekBytes limits the addresses in one request, since the server limits its lines to 4096 bytes by default.
const seekBytes = 3500

// splitSeek divides addresses into requests. Without addresses there is one request.
func splitSeek(addresses []string) [][]string {
	var all [][]string
	first, size := 0, 0
	for i, text := range addresses {
		if size += len(text) + 1; size > seekBytes && i > first {
			all = append(all, addresses[first:i])
			first, size = i, len(text)+1
		}
	}
	return append(all, addresses[first:])
}

// seekGroup moves positions. If one of several requests fails, the moves of the earlier ones are printed and can be undone.
func (a *app) seekGroup(ctx context.Context, c *trunkline.Client, name string, seek trunkline.GroupSeek) error {
	all := trunkline.GroupMoves{Group: name, DryRun: seek.DryRun, Moves: []trunkline.GroupMove{}}
	seek.From = group.FromTyped(seek.From)
	sent := name
	if len(name)+len(seek.From) > seekBytes { // escapes have three times the length
		sent = group.Display(name)
		seek.From = group.Display(seek.From)
	}
	var failure error
	for _, seek.To = range splitSeek(seek.To) {
		var moves *trunkline.GroupMoves
		if moves, failure = c.SeekGroup(ctx, sent, seek); failure != nil {
			break
		}
		all.Moves = append(all.Moves, moves.Moves...)
	}
	if failure != nil && len(all.Moves) == 0 {
		return failure
	}
	err := a.printMoves(&all)
	if !seek.DryRun {
		a.noteUndo(ctx, c, &all, seek.Force)
	} else if g, err := c.GroupInfo(ctx, name); err == nil { // the moves are there without it
		a.noteActive(g, seek.Force)
	}
	return errors.Join(failure, err)
}

func (a *app) printMoves(moves *trunkline.GroupMoves) error {
	if a.json {
		return a.printJSON(moves)
	}
	w := a.table()
	to := "NEW POSITION"
	if moves.DryRun {
		to = "WOULD BE"
	}
	w.row("PARTITION", "POSITION", to)
	for _, m := range moves.Moves {
		from := strconv.FormatInt(int64(m.From), 10)
		if m.From < 0 {
			from = "none"
		}
		w.row(fmt.Sprintf("%s/%d", m.Topic, m.Partition), from, strconv.FormatInt(int64(m.To), 10))
	}
	return w.flush()
}

// noteUndo prints the command that restores the positions from before a seek. A position whose record was deleted since is
// replaced by the start of the log, where the group would continue anyway.
func (a *app) noteUndo(ctx context.Context, c *trunkline.Client, moves *trunkline.GroupMoves, force bool) {
	starts := make(map[place]trunkline.Offset)
	if lag, err := c.GroupLag(ctx, moves.Group); err == nil { // without it, the old positions are printed as they were
		for _, p := range lag.Partitions {
			starts[place{p.Topic, p.Partition}] = p.LogStart
		}
	}
	command, restored, seen := "trunkline group seek "+moves.Group, false, make(map[place]bool)
	for _, m := range moves.Moves {
		at := place{m.Topic, m.Partition}
		if seen[at] || m.From == m.To {
			continue
		}
		if seen[at] = true; m.From >= 0 { // the first move of a partition has the position from before
			command += fmt.Sprintf(" %s/%d@%d", m.Topic, m.Partition, max(m.From, starts[at]))
			restored = true
		}
	}
	if !restored {
		return
	}
	if force {
		command += " --force"
	}
	a.note("undo: %s%s", command, a.server.Text())
}
