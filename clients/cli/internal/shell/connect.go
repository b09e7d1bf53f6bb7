package shell

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Connected wraps a command that needs a client. It connects before the command and closes the client after it. The
// client does not retry, because the user decides whether to run a command again.
func (sh *Shell) Connected(do func(ctx context.Context, c *trunkline.Client, args []string) error) func(*cobra.Command, []string) error {
	return sh.Dialled(do, trunkline.WithoutRetry())
}

// Dialled works like Connected, with the given client options.
func (sh *Shell) Dialled(do func(ctx context.Context, c *trunkline.Client, args []string) error,
	opts ...trunkline.Option) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := sh.Resolve(cmd.Context()); err != nil {
			return err
		}
		c, err := sh.Dial(cmd.Context(), append([]trunkline.Option{trunkline.WithHooks(trunkline.Hooks{Refused: sh.reportRefusal})}, opts...)...)
		if err != nil {
			return err
		}
		defer c.Close()
		for name, refusal := range sh.ifMissing {
			if _, err := c.TopicInfo(cmd.Context(), name); errors.Is(err, trunkline.ErrNotFound) {
				return refusal
			} else if err != nil {
				return err
			}
		}
		return meantTopic(cmd.Context(), c, args, do(cmd.Context(), c, args))
	}
}

// Dial opens a connection to the target, which Resolve has set.
func (sh *Shell) Dial(ctx context.Context, opts ...trunkline.Option) (*trunkline.Client, error) {
	if sh.Connect != nil {
		return sh.Connect(ctx)
	}
	return Dial(ctx, sh.Target, opts...)
}

// Resolve sets the target and starts the command. It may ask for a password.
func (sh *Shell) Resolve(ctx context.Context) (err error) {
	sh.Target, err = sh.Server.Resolve(sh.Env, sh.Prompt(ctx))
	if err != nil {
		return AsUsage(err)
	}
	sh.Begin()
	sh.Target.Refresh(ctx)
	return nil
}

// reportRefusal prints why the client cannot open a further connection. The client keeps trying.
func (sh *Shell) reportRefusal(err error) { sh.Complain(fmt.Errorf("%w; trying again", err), 0) }

// SilentAdvice returns more advice for a server that has accepted the connection but sent no greeting, or else "".
func SilentAdvice(err error) string {
	if _, unreached := errors.AsType[*net.OpError](err); unreached || !errors.Is(err, context.DeadlineExceeded) {
		return ""
	}
	return "; a broker also stays silent while it waits for its plugins, its voters or its metadata store, which its log shows" +
		"; a server with tls.handshake_first needs --tls-first, and this program cannot use the Kafka port or the WebSocket port"
}

// Dial tries for ConnectPatience: the server may be starting, or busy with logins. If a server has sent its greeting by
// then, one of the machines is only slow, and a last attempt gets slowPatience.
func Dial(ctx context.Context, to *target.Target, opts ...trunkline.Option) (*trunkline.Client, error) {
	hasGreeted := watchGreetings(ctx, to)
	c, err := dialRepeatedly(ctx, to, opts)
	if !hasGreeted() || !errors.Is(err, trunkline.ErrConnect) || isRunning(err) {
		return c, err
	}
	limit, cancel := context.WithTimeout(ctx, slowPatience)
	defer cancel()
	c, err = to.Dial(limit, opts...)
	switch {
	case err == nil:
		return c, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case limit.Err() != nil:
		err = fmt.Errorf("%w within %v, although the server has sent its greeting; check its load and its log", trunkline.ErrConnect, slowPatience)
	}
	return nil, &connectError{err}
}

func dialRepeatedly(ctx context.Context, to *target.Target, opts []trunkline.Option) (*trunkline.Client, error) {
	limit, cancel := context.WithTimeout(ctx, ConnectPatience)
	defer cancel()
	var first error
	for patience := greetingPatience; ; patience = ConnectPatience {
		try, end := context.WithTimeout(limit, patience)
		c, err := to.Dial(try, opts...)
		silent := try.Err() != nil && limit.Err() == nil
		end()
		_, untrusted := errors.AsType[*trunkline.TLSError](err)
		switch {
		case err == nil:
			return c, nil
		case silent && !isRunning(err):
			if at := HTTPPort(limit, to); at != "" {
				return nil, &connectError{fmt.Errorf("%s is a server's HTTP port; %s", at, ClientPort(at))}
			}
			continue
		case errors.Is(err, trunkline.ErrInvalid):
			return nil, AsUsage(err)
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case isRunning(err):
		case untrusted, !errors.Is(err, trunkline.ErrConnect) && limit.Err() == nil:
			return nil, &connectError{err}
		case !errors.Is(err, trunkline.ErrConnect): // our own deadline
			err = fmt.Errorf("%w within %v", trunkline.ErrConnect, ConnectPatience)
		}
		if timeout, ok := errors.AsType[net.Error](err); first == nil || limit.Err() == nil && !(ok && timeout.Timeout()) {
			first = err // the last error is only the effect of our own deadline
		}
		select {
		case <-time.After(ConnectPause):
		case <-limit.Done():
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			if isRunning(first) {
				return nil, &connectError{first}
			}
			return nil, &connectError{fmt.Errorf("%w; start a server, or name another with -s%s", first, SilentAdvice(first))}
		}
	}
}

// isRunning reports whether a connection to a running server has failed for a reason that may pass.
func isRunning(err error) bool {
	return errors.Is(err, errcode.Of(errcode.LimitExceeded)) || errors.Is(err, errcode.Of(errcode.AuthUnavailable)) || errors.Is(err, trunkline.ErrNoToken)
}

// ConnectionHooks reports the end and the return of connections whose purpose begins with a word, and where the command
// continues then. The client's own connection counts only if the word is empty.
func (sh *Shell) ConnectionHooks(word, where string) trunkline.Hooks {
	var lost atomic.Bool
	return trunkline.Hooks{
		Refused: sh.reportRefusal,
		Disconnected: func(d trunkline.Disconnected) {
			if strings.HasPrefix(d.Purpose, word) && (!lost.Swap(true) || word != "") {
				sh.Complain(fmt.Errorf("connection to %s ended: %w; connecting again", d.Address, d.Err), 0)
			}
		},
		Connected: func(c trunkline.Connected) {
			if strings.HasPrefix(c.Purpose, word) && lost.CompareAndSwap(true, false) {
				fmt.Fprintf(sh.Stderr, "trunkline: connected to %s again, resuming %s\n", c.Address, where)
			}
		},
	}
}

// HTTPPort returns the first address of a target that answers HTTP, or "". An HTTP server waits for a request and sends no
// greeting.
func HTTPPort(ctx context.Context, to *target.Target) string {
	ctx, cancel := context.WithTimeout(ctx, greetingPatience)
	defer cancel()
	all, _ := to.Addresses() // the client has accepted them
	for _, at := range all {
		if answersHTTP(ctx, at) {
			return at
		}
	}
	return ""
}

// answersHTTP first sends an empty line, which only an HTTP server refuses. A client port that is merely slow would log a
// request as a possible attack.
func answersHTTP(ctx context.Context, at string) bool {
	if _, isHTTP := askHTTP(ctx, at, "\r\n"); !isHTTP {
		return false
	}
	body, _ := askHTTP(ctx, at, "GET /livez HTTP/1.0\r\nHost: "+at+"\r\n\r\n")
	return body == "ok\n"
}

// askHTTP returns the first four bytes of the response's body.
func askHTTP(ctx context.Context, at, request string) (body string, isHTTP bool) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", at)
	if err != nil {
		return "", false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := io.WriteString(conn, request); err != nil {
		return "", false
	}
	answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", false
	}
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4)) // cut short, it is not ours
	return string(text), true
}

// ClientPort is the advice if the HTTP port was given instead of the client port.
func ClientPort(at string) string {
	host, _, _ := net.SplitHostPort(at) // it was connected to
	return "name the client port with -s, " + net.JoinHostPort(host, strconv.Itoa(trunkline.DefaultPort)) + " unless its ready line says otherwise"
}
