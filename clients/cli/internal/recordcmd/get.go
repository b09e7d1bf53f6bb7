package recordcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

func (cs *commands) getCommand() *cobra.Command {
	var f readFlags
	cmd := &cobra.Command{
		Use:   "get ADDRESS… [-c N] [--until POSITION] [--decode] [--where CONDITION] [--format PATTERN]",
		Short: "Print existing records",
		Long: "Print up to N records of ADDRESS, topic[/partition][@position], one per line. Without a start position, the command\n" +
			"begins at the earliest record. It prints the offsets for the next get to standard error. A subject that a topic\n" +
			"records can be read like a topic: sensors.attic@-1 is its newest record, and 'sensors.*' selects several subjects.\n\n" +
			formatHelp + "\n\n" + decodeHelp + whereHelp + untilHelp +
			"With --until or --where, the number of records is not limited unless you also use -c." + delayHelp,
		Example: "  trunkline get orders/0@17 -c 1\n" +
			"  trunkline get orders --decode --schema-registry http://127.0.0.1:8081\n" +
			"  trunkline get orders --where customer.name=anna --json > anna.jsonl",
		Args: shell.ArgCount(1, shell.AddressesMax), ValidArgsFunction: cs.shell.CompleteSources,
	}
	f.declare(cmd, 10, "print up to `N` records")
	cs.shell.DeclareRegistry(cmd)
	var all []address.Address
	var p *printer
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		p, err = f.printer(cs.shell, cmd)
		if err != nil {
			return err
		}
		p.left = f.count
		p.bounded = p.end == nil && p.search == nil || cmd.Flags().Changed("count")
		all, err = checkAddresses(args, shell.CheckStored)
		p.names = namesIn(all)
		return err
	}
	cmd.RunE = cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		if p.end != nil || p.search != nil {
			return p.finish(p.getToTheEnd(ctx, c, all), true)
		}
		next, err := p.getAll(ctx, c, args)
		if err == nil {
			err = p.flush()
		}
		if err == nil && p.left > 0 {
			cs.shell.NoteDelays(ctx, c, findDelays(ctx, c, all))
		}
		if err == nil {
			cs.shell.Note("next %s", strings.Join(next, " "))
			return nil
		}
		return p.finish(err, false)
	})
	return cmd
}

// getToTheEnd prints the records from addresses to the end of the log or of --until, and stores the positions after them.
func (p *printer) getToTheEnd(ctx context.Context, c *trunkline.Client, all []address.Address) error {
	for i := range all {
		if all[i].Position.Kind == address.None {
			all[i].Position.Kind = address.Earliest
		}
		list, err := c.Offsets(ctx, all[i].String())
		if err != nil {
			return err
		}
		for _, at := range list {
			if at.Offset >= 0 {
				p.positions.taken[place{string(all[i].Topic), at.Partition}] = at.Offset
			}
		}
	}
	return p.allToTheEnd(ctx, c, all)
}

// getAll prints up to p.left records of addresses in turn and returns from where to continue in each.
func (p *printer) getAll(ctx context.Context, c *trunkline.Client, from []string) (next []string, err error) {
	for _, addr := range from {
		if p.left <= 0 {
			next = append(next, addr)
			continue
		}
		after, err := p.get(ctx, c, addr, p.left)
		if err != nil {
			return nil, err
		}
		next = append(next, after...)
	}
	return next, nil
}

// get prints up to count records and returns from where to continue.
func (p *printer) get(ctx context.Context, c *trunkline.Client, from string, count int) ([]string, error) {
	reading, err := c.Get(ctx, from, count)
	if err != nil {
		return nil, err
	}
	defer reading.Close()
	var last error
	for r, err := range reading.Messages(ctx) {
		last = err
		if err != nil {
			continue
		}
		if _, err := p.print(ctx, c, r); err != nil {
			return nil, err
		}
	}
	return reading.Next(), last
}
