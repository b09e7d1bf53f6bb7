package program

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// connected wraps a command that needs a client. It connects before the command and closes the client after it. The
// client does not retry, because the user decides whether to run a command again.
func (a *app) connected(do func(ctx context.Context, c *trunkline.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.dialled(do, trunkline.WithoutRetry())
}

// dialled is connected with options of the client's.
func (a *app) dialled(do func(ctx context.Context, c *trunkline.Client, args []string) error, opts ...trunkline.Option) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		url, err := a.server.url(a.env)
		if err != nil {
			return err
		}
		a.started = true
		c, err := dial(cmd.Context(), url, opts...)
		if err != nil {
			return err
		}
		defer c.Close()
		return meantTopic(cmd.Context(), c, args, do(cmd.Context(), c, args))
	}
}

// dial tries for connectPatience: the server may be starting.
func dial(ctx context.Context, url string, opts ...trunkline.Option) (*trunkline.Client, error) {
	limit, cancel := context.WithTimeout(ctx, connectPatience)
	defer cancel()
	var first error
	for patience := greetingPatience; ; patience = connectPatience {
		try, end := context.WithTimeout(limit, patience)
		c, err := trunkline.Dial(try, url, append(opts, trunkline.WithName("trunkline-cli"))...)
		silent := try.Err() != nil && limit.Err() == nil
		end()
		switch {
		case err == nil:
			return c, nil
		case silent:
			if at := httpPort(limit, url); at != "" {
				return nil, &connectError{fmt.Errorf("%s is a server's HTTP port; %s", at, clientPort(at))}
			}
			continue
		case errors.Is(err, trunkline.ErrInvalid):
			return nil, &usageError{err}
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !errors.Is(err, trunkline.ErrConnect) && limit.Err() == nil:
			return nil, &connectError{err}
		case !errors.Is(err, trunkline.ErrConnect): // our own deadline
			err = fmt.Errorf("%w within %v", trunkline.ErrConnect, connectPatience)
		}
		if timeout, ok := errors.AsType[net.Error](err); first == nil || limit.Err() == nil && !(ok && timeout.Timeout()) {
			first = err // the last error is only the effect of our own deadline
		}
		select {
		case <-time.After(connectPause):
		case <-limit.Done():
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			return nil, &connectError{fmt.Errorf("%w; start a server, or name another with -s", first)}
		}
	}
}

// behindLast is where commands continue that know their last record.
const behindLast = "behind the last record"

// connectionHooks reports the end and the return of connections whose purpose begins with a word, and where the command
// continues then. The client's own connection counts only if the word is empty.
func (a *app) connectionHooks(word, where string) trunkline.Hooks {
	var lost atomic.Bool
	return trunkline.Hooks{
		Disconnected: func(d trunkline.Disconnected) {
			if strings.HasPrefix(d.Purpose, word) && (!lost.Swap(true) || word != "") {
				a.complain(fmt.Errorf("connection to %s ended: %w; connecting again", d.Address, d.Err), 0)
			}
		},
		Connected: func(c trunkline.Connected) {
			if strings.HasPrefix(c.Purpose, word) && lost.CompareAndSwap(true, false) {
				fmt.Fprintf(a.streams.err, "trunkline: connected to %s again, going on %s\n", c.Address, where)
			}
		},
	}
}
