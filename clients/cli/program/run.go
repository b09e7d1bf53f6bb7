package program

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/typo"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/target"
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
	server  target.Flags
	target  *target.Target // set by resolve
	json    bool
	started bool // a command has started, so later errors are not usage errors

	// ifMissing has the errors for names that are valid only if their topics exist.
	ifMissing map[string]error

	toldLive bool // the note about live subjects was printed
}

const (
	connectPatience  = 5 * time.Second
	connectPause     = 100 * time.Millisecond
	greetingPatience = time.Second // how long a server may take to greet before the client looks for a reason
	outputBytes      = 64 << 10
)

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

// command builds the tree of commands.
func (a *app) command() *cobra.Command {
	root := a.group("trunkline", "Publish to, read from and manage a Trunkline server")
	root.SilenceErrors, root.SilenceUsage = true, true
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetFlagErrorFunc(flagError)
	a.server.Declare(root)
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
	root.AddCommand(a.requestCommand(), a.clientCommand())
	root.AddCommand(a.accessCommands()...)
	root.AddCommand(a.backupCommands()...)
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
	if slices.Contains([]string{"password", "pass", "token"}, unknown) {
		return fmt.Errorf("%w; a secret is given in a file or a variable, as trunkline help login and %s --help explain", err, cmd.CommandPath())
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
	case "duration":
		return "a time such as 5s"
	case "float64":
		return "a number"
	}
	return f.Value.Type()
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
func (a *app) checkName(addr *address.Address, live bool) error {
	name := string(addr.Topic)
	if live || isLive(name) {
		return nil
	}
	fault, ok := errors.AsType[*errcode.Error](address.ValidPlainTopic(name))
	if !ok {
		return nil
	}
	err := &usageError{errcode.New(fault.Code, fault.What, fault.Hint+"; --live allows a live subject, whose messages are not stored")}
	if address.ValidTopic(name) != nil {
		return err
	}
	if a.ifMissing == nil {
		a.ifMissing = make(map[string]error)
	}
	a.ifMissing[name] = err
	return nil
}

// checkPattern is checkName for a subscription, whose name may have wildcards.
func (a *app) checkPattern(addr *address.Address, live bool) error {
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
	if address.HasWildcard(addr.Topic) && address.ValidSubject(addr.Topic) && address.ValidTopic(string(plain.Topic)) == nil {
		return nil
	}
	return a.checkName(&plain, live)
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
