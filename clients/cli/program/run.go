package program

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bucketcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/groupcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/mirrorcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/recordcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/topiccmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/txncmd"
)

// app builds the tree of commands, and has those without a package of their own.
type app struct{ shell *shell.Shell }

// run executes a command line and returns the exit code.
func run(ctx context.Context, args []string, streams shell.Streams) int {
	a := &app{shell: shell.New(streams)}
	return a.shell.Run(ctx, a.command(), args)
}

// command builds the tree of commands.
func (a *app) command() *cobra.Command {
	root := shell.Parent("trunkline", "Publish to, read from and manage a Trunkline server")
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetFlagErrorFunc(flagError)
	root.PersistentPreRun = shell.UnquoteAll
	a.shell.Server.Declare(root)
	showVersion := root.Flags().Bool("version", false, "print this program's version")
	named := root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if *showVersion {
			return a.printVersion()
		}
		return named(cmd, args)
	}
	root.PersistentFlags().BoolVar(&a.shell.JSON, "json", false,
		"print JSON (one object per line for streaming output); errors are JSON too, on standard error")
	root.AddCommand(topiccmd.Command(a.shell), groupcmd.Command(a.shell), a.benchCommand(), a.logCommand(),
		a.contextCommand(), a.pluginCommand(), a.bridgeCommand(), a.clusterCommand(),
		a.doctorCommand(), a.errorsCommand(), a.completionCommand(), a.versionCommand())
	root.AddCommand(a.clientCommand(), txncmd.Command(a.shell), topiccmd.TierCommand(a.shell), mirrorcmd.Command(a.shell))
	root.AddCommand(recordcmd.Commands(a.shell)...)
	root.AddCommand(a.accessCommands()...)
	root.AddCommand(a.backupCommands()...)
	root.AddCommand(bucketcmd.Command(a.shell))
	completeNoFiles(root)
	return root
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
