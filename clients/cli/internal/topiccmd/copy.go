package topiccmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/topiccopy"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (cs *commands) copyCommand() *cobra.Command {
	var to, toContext string
	cmd := &cobra.Command{
		Use: "copy SRC DST [--to URL | --to-context NAME]", Short: "Copy a topic to a new name, or to another server", DisableFlagsInUseLine: true,
		Long: "Create the topic DST with the settings and partitions of SRC, and copy the existing records in order, with key,\n" +
			"headers, timestamp and value. With --to, DST is on another server. Offsets begin at 0 and have no gaps. In another\n" +
			"cluster, DST has that cluster's defaults for replicas and min.insync; to choose them, create DST first. For the other\n" +
			"server, the command uses the credentials in its URL or context. If the URL has none, it uses the credentials from the\n" +
			"flags and environment variables.\n\n" +
			"If DST exists, it must be empty and keep records at least as long as SRC. Nobody may publish to it meanwhile. If a\n" +
			"server restarts, the copy waits for up to two minutes; no record is lost or duplicated. An interrupted copy cannot be\n" +
			"resumed: delete DST and copy again. The command fails if SRC has waiting schedules, or loses records before they are\n" +
			"copied.",
		Example: "  trunkline topic copy orders orders-2026\n  trunkline topic copy orders orders -s old:8765 --to new:8765",
		Args:    shell.ArgCount(2, 2), ValidArgsFunction: cs.shell.CompleteTopics,
	}
	cmd.Flags().StringVar(&to, "to", "", "`URL` of the server for DST; default is the server of SRC")
	cmd.Flags().StringVar(&toContext, "to-context", "", "`NAME` of the context for DST")
	_ = cmd.RegisterFlagCompletionFunc("to-context", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return cs.shell.CompleteContexts(cmd, nil, begun)
	}) // it fails only for a flag that does not exist
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if to != "" && toContext != "" {
			return shell.Usage("--to and --to-context both name a server; leave one of them out")
		}
		if to+toContext == "" && args[0] == args[1] {
			return shell.Usage("%s cannot be copied to itself; choose another name, or another server with --to", args[0])
		}
		for _, name := range args {
			if err := address.ValidTopic(name); err != nil {
				return shell.AsUsage(err)
			}
		}
		return nil
	}
	cmd.RunE = cs.shell.Dialled(func(ctx context.Context, c *trunkline.Client, args []string) error {
		there := c
		server := cs.shell.Server.Text() // without it, the advice could delete a topic of the default server
		if to+toContext != "" {
			other, err := cs.shell.Server.Second(to, toContext, cs.shell.Env, cs.shell.Prompt(ctx))
			if err != nil {
				return shell.AsUsage(err)
			}
			there, err = shell.Dial(ctx, other)
			if err != nil {
				return fmt.Errorf("server of %s: %w", args[1], err)
			}
			defer there.Close()
			server = (&target.Flags{Server: to, Context: toContext}).Text()
		}
		return cs.copyTopic(ctx, &topiccopy.Copy{From: c, To: there, Source: args[0], Destination: args[1]}, server)
	})
	return cmd
}

func (cs *commands) copyTopic(ctx context.Context, c *topiccopy.Copy, server string) error {
	c.Warn = cs.shell.Warn
	var update func(done int)
	end := func() {}
	c.Begun = func(records int64) {
		if records > 0 {
			update, end = cs.shell.Progress(int(records))
		}
	}
	c.Progress = func(records int64) {
		if update != nil {
			update(int(records))
		}
	}
	r, err := c.Run(ctx)
	end()
	if _, incomplete := errors.AsType[*topiccopy.IncompleteError](err); incomplete {
		cs.shell.Warn(fmt.Errorf("topic %s is incomplete, with %d records copied; delete it with trunkline topic rm %s%s, and copy again",
			c.Destination, r.Records, errcode.Quote(c.Destination), server))
	}
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(r)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "copied %s to %s; partitions: %d, records: %d, %s in %.2f s\n",
		r.Source, r.Destination, r.Partitions, r.Records, humanize.IBytes(uint64(r.Bytes)), r.Seconds)
	return err
}
