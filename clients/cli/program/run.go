package program

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/trunkline-mq/trunkline/internal/typo"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/profile"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// streams holds a command's input, output and environment.
type streams struct {
	in       io.Reader
	out, err io.Writer
	env      func(string) string
}

// app is one run of the program.
type app struct {
	streams
	out     *bufio.Writer
	server  serverFlags
	json    bool
	started bool // a command has started, so later errors are not usage errors

	toldLive bool // the note about live subjects was printed
}

const (
	connectPatience  = 5 * time.Second
	connectPause     = 100 * time.Millisecond
	greetingPatience = time.Second // how long a server may take to greet before the client looks for a reason
	outputBytes      = 64 << 10
)

// usageError is a command line that cannot be carried out.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usage(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// connectError is a connection that was not made, whatever the reason.
type connectError struct{ err error }

func (e *connectError) Error() string { return e.err.Error() }
func (e *connectError) Unwrap() error { return e.err }

// outputError means that standard output cannot be written.
type outputError struct{ err error }

func (e *outputError) Error() string { return "write standard output: " + e.err.Error() }
func (e *outputError) Unwrap() error { return e.err }

// output marks errors of standard output, because a socket can return the same ones.
type output struct{ io.Writer }

func (o output) Write(b []byte) (int, error) {
	n, err := o.Writer.Write(b)
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err
	}
	if err != nil {
		err = &outputError{err}
	}
	return n, err
}

// lockedWriter may be written to from several goroutines.
type lockedWriter struct {
	mu sync.Mutex
	io.Writer
}

func (w *lockedWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.Writer.Write(b)
}

// errUnhealthy means that a check failed; the details were printed.
var errUnhealthy = errors.New("something is wrong")

// run executes a command line, flushes the output and returns the exit code.
func run(ctx context.Context, args []string, s streams) int {
	s.err = &lockedWriter{Writer: s.err}
	env := s.env
	s.env = func(name string) string { return strings.TrimSuffix(env(name), "\r") } // of an environment file saved on Windows
	a := &app{streams: s, out: bufio.NewWriterSize(output{s.out}, outputBytes)}
	root := a.command()
	root.SetArgs(args)
	root.SetOut(s.out)
	root.SetErr(s.err)
	err := root.ExecuteContext(ctx)
	if flushed := a.out.Flush(); err == nil {
		err = flushed
	}
	if err == nil {
		return 0
	}
	if !a.started {
		err = &usageError{err}
		a.json = a.json || asksJSON(args) // the flag may follow the argument that could not be parsed
	}
	if ctx.Err() != nil {
		if !errors.Is(err, context.Canceled) && !errors.Is(err, context.Cause(ctx)) { // more than the interruption itself
			a.complain(fmt.Errorf("interrupted: %w", err), exitInterrupted)
		}
		return exitInterrupted
	}
	code := exitCode(err)
	if code != exitClosed && code != exitUnhealthy {
		a.report(err, code)
	}
	return code
}

// asksJSON reports whether a command line that could not be read asks for JSON.
func asksJSON(args []string) (asked bool) {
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

// failure is an error as --json prints it, under the key error.
type failure struct {
	Code      errcode.Code `json:"code,omitempty"` // the protocol's code; empty if the error did not come from the server
	Text      string       `json:"text"`
	Cause     string       `json:"cause,omitempty"`
	Fix       string       `json:"fix,omitempty"`
	Retriable bool         `json:"retriable,omitempty"`
	Outcome   string       `json:"outcome,omitempty"` // "unknown": a record may be in the log all the same
	Exit      int          `json:"exit,omitempty"`    // the program's exit code; 0 if it continues
}

// explain splits an error into what happened, its cause, and what to do.
func explain(err error) failure {
	f := failure{Text: err.Error()}
	if errors.Is(err, trunkline.ErrOutcomeUnknown) {
		f.Outcome = "unknown"
	}
	if local, ok := errors.AsType[*errcode.Error](err); ok {
		f.Code, f.Text, f.Fix = local.Code, strings.Replace(f.Text, local.Error(), local.What, 1), local.Hint
	}
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok {
		return f
	}
	f.Code, f.Text, f.Fix, f.Retriable = server.Code, strings.Replace(f.Text, server.Error(), server.What(), 1), fix(server), server.Retriable()
	if !errors.Is(err, trunkline.ErrInvalid) && !errors.Is(err, trunkline.ErrExists) { // for these, the text already names the cause
		f.Cause = server.Cause()
	}
	return f
}

// report prints the error with which the program ends. For a server's error it adds the cause and what to do.
func (a *app) report(err error, exit int) {
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok || a.json {
		a.complain(err, exit)
		return
	}
	said := strings.Replace(err.Error(), server.Text, server.What(), 1) // what to do is on a line of its own
	fmt.Fprintf(a.streams.err, "%s %s\n", a.paint(a.streams.err, red, "trunkline:"), said)
	f := explain(err)
	for _, row := range [][2]string{{"cause", f.Cause}, {"fix", f.Fix}} {
		if row[1] != "" {
			fmt.Fprintf(a.streams.err, "%s: %s\n", row[0], row[1])
		}
	}
}

// complain prints an error in one line. exit is 0 if the program continues.
func (a *app) complain(err error, exit int) {
	if !a.json {
		prefix := "trunkline:"
		if exit != 0 && exit != exitInterrupted {
			prefix = a.paint(a.streams.err, red, prefix)
		}
		fmt.Fprintf(a.streams.err, "%s %v\n", prefix, err)
		return
	}
	f := explain(err)
	f.Exit = exit
	_ = encodeTo(a.streams.err, map[string]failure{"error": f}) // standard error is closed
}

// fix returns what to do about a server's error: the server's own advice, or else the advice for the code.
func fix(e *trunkline.ServerError) string {
	if e.Code == errcode.GroupActive {
		return fixActive
	}
	hint := e.Hint()
	if hint == "" || inVerbs(e.Code) && e.Fix() != "" {
		return e.Fix()
	}
	return hint
}

// fixActive is the advice for a group that has members, in the words of this program.
const fixActive = "stop the members, or add --force"

// inVerbs reports whether the server's advice on a code names verbs of the protocol, where this program has commands.
func inVerbs(c errcode.Code) bool {
	switch c {
	case errcode.UnknownTopic, errcode.UnknownPartition, errcode.UnknownGroup, errcode.UnknownPlugin, errcode.UnknownBridge, errcode.PluginNotReplaced, errcode.MetadataUnavailable:
		return true
	}
	return false
}

// The exit codes of failures.
const (
	exitFailed      = 1
	exitUsage       = 2
	exitUnconnected = 3
	exitNotAllowed  = 4
	exitNotFound    = 5
	exitUnhealthy   = 10
	exitInterrupted = 130
	exitClosed      = 128 + int(syscall.SIGPIPE)
)

// exitCode is the same for the same mistake, whether it was found out here or by the server.
func exitCode(err error) int {
	_, wrong := errors.AsType[*usageError](err)
	_, unconnected := errors.AsType[*connectError](err)
	_, noCode := errors.AsType[*noCodeError](err)
	_, closed := errors.AsType[*outputError](err)
	server, answered := errors.AsType[*trunkline.ServerError](err)
	switch {
	case closed && platform.IsClosedPipe(err):
		return exitClosed
	case wrong:
		return exitUsage
	case errors.Is(err, errUnhealthy):
		return exitUnhealthy
	case errors.Is(err, trunkline.ErrNotAllowed):
		return exitNotAllowed
	case unconnected:
		return exitUnconnected
	case answered && strings.HasPrefix(string(server.Code), "UNKNOWN_"), errors.Is(err, profile.ErrUnknown), noCode:
		return exitNotFound
	case errors.Is(err, trunkline.ErrInvalid):
		return exitUsage
	}
	return exitFailed
}

// command builds the tree of commands.
func (a *app) command() *cobra.Command {
	root := a.group("trunkline", "Publish to, read from and manage a Trunkline server")
	root.SilenceErrors, root.SilenceUsage = true, true
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetFlagErrorFunc(flagError)
	a.server.declare(root)
	showVersion := root.Flags().Bool("version", false, "print this program's version")
	named := root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if *showVersion {
			return a.printVersion()
		}
		return named(cmd, args)
	}
	root.PersistentFlags().BoolVar(&a.json, "json", false, "print JSON, one object a line for streams; errors too, on standard error")
	root.AddCommand(a.topicCommand(), a.groupCommand(), a.pubCommand(), a.subCommand(), a.getCommand(), a.benchCommand(), a.logCommand(),
		a.contextCommand(), a.pluginCommand(), a.bridgeCommand(), a.clusterCommand(), a.doctorCommand(), a.errorsCommand(), a.completionCommand(), a.versionCommand())
	completeNoFiles(root)
	return root
}

// group returns a command that only has subcommands. Without a valid subcommand it lists them.
func (a *app) group(name, short string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: short, SuggestionsMinimumDistance: 2,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			near := ""
			if s := cmd.SuggestionsFor(args[0]); len(s) > 0 {
				near = fmt.Sprintf("; did you mean %s?", s[0])
			}
			return usage("unknown command %q%s; %s --help lists what there is", args[0], near, cmd.CommandPath())
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			var names []string
			for _, c := range cmd.Commands() {
				if c.IsAvailableCommand() && c.Name() != "help" {
					names = append(names, c.Name())
				}
			}
			slices.Sort(names)
			return usage("name a command: %s; %s --help explains them", strings.Join(names, ", "), cmd.CommandPath())
		},
	}
}

// flagError names the flag that was probably meant.
func flagError(cmd *cobra.Command, err error) error {
	if value, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return fmt.Errorf("--%s %q is not %s; %s --help explains it", value.GetFlag().Name, value.GetValue(), kindOf(value.GetFlag()), cmd.CommandPath())
	}
	unknown, ok := strings.CutPrefix(err.Error(), "unknown flag: --")
	if !ok {
		return fmt.Errorf("%w; %s --help lists the flags", err, cmd.CommandPath())
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	if near := typo.Nearest(unknown, names, len(unknown)/3+1); near != "" {
		return fmt.Errorf("%w; did you mean --%s?", err, near)
	}
	return fmt.Errorf("%w; %s --help lists the flags", err, cmd.CommandPath())
}

// kindOf returns the type of a flag's value for the help.
func kindOf(f *pflag.Flag) string {
	switch f.Value.Type() {
	case "bool":
		return "true or false"
	case "int":
		return "a whole number"
	case "float64":
		return "a number"
	}
	return f.Value.Type()
}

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

// checkAddress refuses invalid addresses before anything is connected or read.
func checkAddress(text string, forUse func(*address.Address) error) (address.Address, error) {
	addr, err := address.Parse([]byte(text))
	if err == nil {
		err = forUse(&addr)
	}
	if err == nil && strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		err = fmt.Errorf("address %q has a blank or control byte in it", text)
	}
	if err != nil {
		return addr, &usageError{err}
	}
	return addr, nil
}

// liveHelp describes the flag --live.
const liveHelp = "allow names of live subjects, whose messages are not stored"

// isLive reports whether a name is that of a live subject by convention.
func isLive(name string) bool {
	return strings.HasPrefix(name, "$") || strings.HasPrefix(name, "_INBOX.")
}

// checkName refuses a name that no topic can have, because the server would treat it as a live subject and store
// nothing. Names that are always live, $… and _INBOX.…, need no --live.
func checkName(addr *address.Address, live bool) error {
	name := string(addr.Topic)
	if live || isLive(name) {
		return nil
	}
	err := address.ValidTopic(name)
	if fault, ok := errors.AsType[*errcode.Error](err); ok {
		return &usageError{errcode.New(fault.Code, fault.What, fault.Hint+"; --live allows a live subject, whose messages are not stored")}
	}
	return nil
}

// checkPattern is checkName for a subscription, whose name may have wildcards.
func checkPattern(addr *address.Address, live bool) error {
	tokens := strings.Split(string(addr.Topic), ".")
	for i, token := range tokens {
		switch {
		case token == "*" || token == ">" && i == len(tokens)-1:
			tokens[i] = "x"
		case !live && strings.ContainsAny(token, "*>"):
			return &usageError{errcode.New(errcode.BadName, fmt.Sprintf("%q matches nothing: a wildcard stands for whole tokens between dots", addr.Topic),
				"write orders.* for one token, orders.> for all that follow, or > for every topic")}
		}
	}
	plain := address.Address{Topic: []byte(strings.Join(tokens, "."))}
	return checkName(&plain, live)
}

// argCount is cobra.RangeArgs with the command's own line in the message.
func argCount(low, high int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < low:
			return fmt.Errorf("an argument is missing; use %s", cmd.UseLine())
		case len(args) > high:
			return fmt.Errorf("%d arguments are too many; use %s", len(args), cmd.UseLine())
		}
		return nil
	}
}

func (a *app) printJSON(v any) error { return encodeTo(a.out, v) }

func encodeTo(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// note prints to standard error after flushing standard output.
func (a *app) note(format string, args ...any) {
	a.out.Flush() // its error stays in the writer and is reported at the end
	fmt.Fprintf(a.streams.err, format+"\n", args...)
}

// warn prints an error after which the command continues, after flushing standard output.
func (a *app) warn(err error) {
	a.out.Flush() // as in note
	a.complain(err, 0)
}

// table prints columns for people.
type table struct{ w *tabwriter.Writer }

func (a *app) table() table { return table{tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)} }

func (t table) row(cells ...string) { fmt.Fprintln(t.w, strings.Join(cells, "\t")) }

func (t table) flush() error { return t.w.Flush() }

// terminal reports whether a stream is one.
func (a *app) terminal(stream any) bool {
	f, ok := fileOf(stream)
	return ok && platform.IsTerminal(f)
}

// fileOf returns the file that a stream is, if it is one.
func fileOf(stream any) (*os.File, bool) {
	if w, ok := stream.(*lockedWriter); ok {
		stream = w.Writer
	}
	f, ok := stream.(*os.File)
	return f, ok
}

// The colours that are used, as terminals take them.
const (
	red    = "\x1b[31m"
	green  = "\x1b[32m"
	yellow = "\x1b[33m"
	plain  = "\x1b[0m"
)

// paint colours text for a stream that is a terminal, unless NO_COLOR or a dumb terminal says otherwise.
func (a *app) paint(stream any, colour, text string) string {
	f, ok := fileOf(stream)
	if !ok || a.env("NO_COLOR") != "" || a.env("TERM") == "dumb" || !platform.TakesColour(f) {
		return text
	}
	return colour + text + plain
}

// confirm asks on a terminal before a destructive action. Without a terminal, the command itself is the confirmation.
func (a *app) confirm(ctx context.Context, yes bool, question string) error {
	if yes || !a.terminal(a.in) || !a.terminal(a.streams.err) {
		return nil
	}
	a.out.Flush()
	fmt.Fprintf(a.streams.err, "%s [y/N] ", question)
	answer, err := bufio.NewReader(waiting(ctx, a.in)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the answer: %w", err)
	}
	if s := strings.ToLower(strings.TrimSpace(answer)); s != "y" && s != "yes" {
		return errors.New("not confirmed; nothing was changed")
	}
	return nil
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
