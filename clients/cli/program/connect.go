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

	"github.com/trunkline-mq/trunkline/clients/cli/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// connected wraps a command that needs a client. It connects before the command and closes the client after it. The
// client does not retry, because the user decides whether to run a command again.
func (a *app) connected(do func(ctx context.Context, c *trunkline.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.dialled(do, trunkline.WithoutRetry())
}

// dialled is connected with options of the client's.
func (a *app) dialled(do func(ctx context.Context, c *trunkline.Client, args []string) error, opts ...trunkline.Option) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := a.resolve(cmd.Context()); err != nil {
			return err
		}
		c, err := dial(cmd.Context(), a.target, append([]trunkline.Option{trunkline.WithHooks(trunkline.Hooks{Refused: a.reportRefusal})}, opts...)...)
		if err != nil {
			return err
		}
		defer c.Close()
		for name, refusal := range a.ifMissing {
			if _, err := c.TopicInfo(cmd.Context(), name); errors.Is(err, trunkline.ErrNotFound) {
				return refusal
			} else if err != nil {
				return err
			}
		}
		return meantTopic(cmd.Context(), c, args, do(cmd.Context(), c, args))
	}
}

// resolve sets the target and starts the command. It may ask for a password.
func (a *app) resolve(ctx context.Context) (err error) {
	if a.target, err = a.server.Resolve(a.env, a.prompt(ctx)); err != nil {
		return &usageError{err}
	}
	a.started = true
	return nil
}

// reportRefusal prints why the client cannot open a further connection. The client keeps trying.
func (a *app) reportRefusal(err error) { a.complain(fmt.Errorf("%w; trying again", err), 0) }

// silentAdvice returns more advice for a server that has accepted the connection but sent no greeting, or else "".
func silentAdvice(err error) string {
	if _, unreached := errors.AsType[*net.OpError](err); unreached || !errors.Is(err, context.DeadlineExceeded) {
		return ""
	}
	return "; a server with tls.handshake_first needs --tls-first, and the port for Kafka's clients does not serve this program"
}

// dial tries for connectPatience: the server may be starting, or busy with logins.
func dial(ctx context.Context, to *target.Target, opts ...trunkline.Option) (*trunkline.Client, error) {
	limit, cancel := context.WithTimeout(ctx, connectPatience)
	defer cancel()
	var first error
	for patience := greetingPatience; ; patience = connectPatience {
		try, end := context.WithTimeout(limit, patience)
		c, err := to.Dial(try, opts...)
		silent := try.Err() != nil && limit.Err() == nil
		end()
		_, untrusted := errors.AsType[*trunkline.TLSError](err)
		switch {
		case err == nil:
			return c, nil
		case silent:
			if at := httpPort(limit, to); at != "" {
				return nil, &connectError{fmt.Errorf("%s is a server's HTTP port; %s", at, clientPort(at))}
			}
			continue
		case errors.Is(err, trunkline.ErrInvalid):
			return nil, &usageError{err}
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, errcode.Of(errcode.LimitExceeded)):
		case untrusted, !errors.Is(err, trunkline.ErrConnect) && limit.Err() == nil:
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
			if errors.Is(first, errcode.Of(errcode.LimitExceeded)) {
				return nil, &connectError{first}
			}
			return nil, &connectError{fmt.Errorf("%w; start a server, or name another with -s%s", first, silentAdvice(first))}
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
		Refused: a.reportRefusal,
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
