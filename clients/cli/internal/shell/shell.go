// Package shell has what the commands of the CLI share: streams, the connection, checks of arguments, completion, and the
// reporting of errors with their exit codes.
package shell

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Streams holds a command's input, output and environment.
type Streams struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Env            func(string) string
}

// Shell is one run of the program.
type Shell struct {
	Streams
	Out     *bufio.Writer // buffers Stdout
	Server  target.Flags
	Target  *target.Target // set by Resolve
	JSON    bool
	started bool // a command has started, so later errors are not usage errors

	// Connect, if set, opens the connections of Dial in place of the target. Tests use it for servers on a simulated network.
	Connect func(context.Context) (*trunkline.Client, error)

	registryFlags profile.Registry

	// ifMissing has the errors for names that are valid only if their topics exist.
	ifMissing map[string]error
}

// ConnectPatience limits the attempts to connect, and ConnectPause separates them.
const (
	ConnectPatience  = 5 * time.Second
	ConnectPause     = 100 * time.Millisecond
	slowPatience     = time.Minute // see Dial
	greetingPatience = time.Second // how long a server may take to greet before the client looks for a reason
	outputBytes      = 64 << 10
)

// New returns the shell for one command line.
func New(streams Streams) *Shell {
	env := streams.Env
	streams.Env = func(name string) string { return strings.TrimSuffix(env(name), "\r") } // of an environment file saved on Windows
	streams.Stderr = &lockedWriter{Writer: streams.Stderr}
	return &Shell{Streams: streams, Out: bufio.NewWriterSize(output{streams.Stdout}, outputBytes)}
}

// Begin marks the start of a command. Later errors are not those of the command line.
func (sh *Shell) Begin() { sh.started = true }

// Run executes a command line, flushes the output and returns the exit code.
func (sh *Shell) Run(ctx context.Context, root *cobra.Command, args []string) int {
	root.SetArgs(args)
	root.SetOut(sh.Stdout)
	root.SetErr(sh.Stderr)
	err := root.ExecuteContext(ctx)
	if flushed := sh.Out.Flush(); err == nil {
		err = flushed
	}
	if err == nil {
		return 0
	}
	if !sh.started {
		err = AsUsage(err)
		sh.JSON = sh.JSON || AsksJSON(args) // the flag may follow the argument that could not be parsed
	}
	code := exitCode(err)
	if ctx.Err() != nil && code != ExitUnknown {
		if !errors.Is(err, context.Canceled) && !errors.Is(err, context.Cause(ctx)) { // more than the interruption itself
			sh.Complain(fmt.Errorf("interrupted: %w", err), ExitInterrupted)
		}
		return ExitInterrupted
	}
	if code != ExitClosed && code != ExitUnhealthy {
		sh.report(err, code)
	}
	return code
}

// AsksJSON reports whether a command line that could not be read asks for JSON.
func AsksJSON(args []string) (asked bool) {
	for _, arg := range args {
		value, ok := strings.CutPrefix(arg+"=true", "--json=")
		switch {
		case arg == "--":
			return asked
		case ok:
			value, _, _ = strings.Cut(value, "=")
			yes, err := strconv.ParseBool(value)
			asked = yes || err != nil
		}
	}
	return asked
}
