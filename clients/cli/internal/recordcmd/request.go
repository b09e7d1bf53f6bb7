package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/format"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// requestFlags are the flags of request.
type requestFlags struct {
	headers []string
	file    string
	timeout time.Duration
	replies int
	message trunkline.Message
}

func (cs *commands) requestCommand() *cobra.Command {
	var f requestFlags
	cmd := &cobra.Command{
		Use: "request SUBJECT [BODY] [-H name:value]… [--timeout TIME] [--replies N]", Aliases: []string{"req"}, Short: "Send a request and print its reply",
		Long: "Send BODY, a file, or standard input with a reply subject, and print the reply. The request is sent once. If SUBJECT\n" +
			"is a topic, it stores the request, and the reply is its acknowledgement. --json also prints the reply's headers.\n" +
			"\n" +
			"Exit code 1: the subject has no subscribers, or too few replies have arrived in time.",
		Example: "  trunkline request prices.get 'green tea'\n  trunkline request '$SRV.PING' '' --replies 0 --timeout 1s",
		Args:    shell.ArgCount(1, 2), PersistentPreRun: shell.UnquoteFirst, DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringArrayVarP(&f.headers, "header", "H", nil, "a header, `name:value`; repeatable")
	cmd.Flags().StringVar(&f.file, "file", "", "read `FILE` instead of standard input")
	cmd.Flags().DurationVar(&f.timeout, "timeout", 5*time.Second, "wait at most this `TIME` for the replies")
	cmd.Flags().IntVar(&f.replies, "replies", 1, "wait for `N` replies; 0: for all that arrive in time")
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		switch {
		case f.timeout <= 0 || f.replies < 0:
			return shell.Usage("--timeout must be above 0, and --replies 0 or more")
		case f.file != "" && len(args) == 2:
			return shell.Usage("give BODY or --file, not both")
		}
		f.message.Headers, err = readHeaders(f.headers)
		if err == nil {
			_, err = shell.CheckAddress(args[0], (*address.Address).ForPublish)
		}
		return err
	}
	cmd.RunE = cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		if len(args) == 2 {
			f.message.Value = []byte(args[1])
			return cs.request(ctx, c, args[0], &f)
		}
		in, err := cs.input(ctx, f.file)
		if err != nil {
			return err
		}
		defer in.Close()
		if f.file == "" && cs.shell.IsTerminal(cs.shell.Stdin) {
			cs.shell.Note("trunkline: reading the request from standard input; end it with Ctrl-D")
		}
		f.message.Value, err = readBody(in, c.Info().MaxPayload)
		if err != nil {
			return err
		}
		return cs.request(ctx, c, args[0], &f)
	})
	return cmd
}

func (cs *commands) request(ctx context.Context, c *trunkline.Client, subject string, f *requestFlags) error {
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	replies, err := c.Request(ctx, subject, &f.message)
	if err != nil {
		return err
	}
	defer replies.Stop()
	count := 0
	for r, err := range replies.Messages(ctx) {
		switch late := errors.Is(err, context.DeadlineExceeded); {
		case late && f.replies == 0 && count > 0:
			return nil
		case late:
			return fmt.Errorf("%d of %d replies have arrived within %v; the request may still be handled, and --timeout waits longer",
				count, max(f.replies, 1), f.timeout)
		case errors.Is(err, trunkline.ErrNoResponders):
			return fmt.Errorf("%w: no client subscribes to %s; check the subject, or start the service", err, subject)
		case err != nil:
			return err
		case cs.shell.JSON:
			_ = cs.shell.PrintJSON(r) // Flush returns the error
		case cs.shell.IsTerminal(cs.shell.Stdout):
			fmt.Fprintf(cs.shell.Out, "%s\n", format.AppendVisible(nil, r.Value))
		default:
			fmt.Fprintf(cs.shell.Out, "%s\n", r.Value)
		}
		count++
		if cs.shell.Out.Flush() != nil || count == f.replies {
			break
		}
	}
	return cs.shell.Out.Flush()
}
