package plugincmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/skeleton"
)

// serverProgram is the program that knows plugins.
const serverProgram = "trunkline-server"

// fileCommands returns the commands that work on a plugin's file.
func (s *commands) fileCommands() []*cobra.Command {
	return []*cobra.Command{{
		Use: "verify FILE", Short: "Print the configuration for an executable, and check its permissions",
		DisableFlagParsing: true, DisableFlagsInUseLine: true, RunE: s.byServer("verify"),
	}, {
		Use: "test FILE [--kind KIND] [--name NAME] [--config JSON] [--topic NAME] [--set key=value]…", Short: "Run the conformance suite on an executable",
		Long: "Run the conformance suite of a plugin's kind on an executable.\n\n" +
			"For a partitioner, --set partitioner.NAME=VALUE gives settings to the topic in the tests, and --topic its name.\n\n" +
			"For an auth plugin, add --secret-file FILE with a secret that it accepts, and --secret-user NAME if it also needs a\n" +
			"user name. Otherwise no successful login is tested.",
		DisableFlagParsing: true, DisableFlagsInUseLine: true, RunE: s.byServer("test"), ValidArgsFunction: completeKind,
	}, {
		Use:   "install FILE [--data DIR] [--dir DIR] [--write-config YAML] [--kind KIND] [--name NAME] [--config JSON]",
		Short: "Install a plugin on this machine",
		Long: "Copy a partitioner or a storage plugin into the data directory of a broker on this machine, and reload that broker.\n" +
			"--data has the same default as for the server. The command first checks the permissions, starts the copy, and compares\n" +
			"its kind and name. If the broker refuses the new version, the old one stays. Run the command on each broker.\n\n" +
			"--config gives the plugin its configuration, unless the broker's file has one. Without it, the last one stays.\n\n" +
			"--dir and --write-config take precedence over --data, work for all kinds of plugins, and reload nothing. --dir copies\n" +
			"FILE into that directory (plugins.dir in the server's configuration), and prints the lines for the configuration.\n" +
			"--write-config writes the hashes, and the value of --config, into the server's configuration file YAML instead.\n" +
			"DIR then defaults to plugins.dir in that file. Other options and comments are preserved, but empty lines may be removed.",
		Example:            "  trunkline plugin install trunkline-plugin-partitioner-mine --data /var/lib/trunkline",
		DisableFlagParsing: true, DisableFlagsInUseLine: true, RunE: s.byServer("install"), ValidArgsFunction: completeKind,
	}, {
		Use: "rollback [KIND/NAME] [--data DIR]", Short: "Return to the version before the last installation on this machine",
		Long: "Return a plugin in the data directory of a broker on this machine to the version before its last installation, and\n" +
			"reload that broker. Without KIND/NAME, take the plugin that was installed last. Only one earlier version is kept.",
		Example:            "  trunkline plugin rollback partitioner/mine --data /var/lib/trunkline",
		DisableFlagParsing: true, DisableFlagsInUseLine: true, RunE: s.byServer("rollback"), ValidArgsFunction: s.completePlugin,
	}}
}

// completeKind completes the value of --kind, and otherwise files. Cobra completes only flags that it parses.
func completeKind(_ *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if strings.HasPrefix(begun, "--kind=") || len(args) > 0 && args[len(args)-1] == "--kind" {
		return skeleton.Kinds(), cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveDefault
}

// byServer hands the rest of the command line over to the server's program, which takes the place of this process.
func (s *commands) byServer(command string) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		for _, arg := range args {
			if arg == "--help" || arg == "-h" {
				return cmd.Help()
			}
		}
		args, named := withoutServer(args)
		s.JSON = s.JSON || shell.AsksJSON(args) // the flags behind the command are the server's to read
		args = slices.DeleteFunc(args, func(arg string) bool { return arg == "--json" })
		if len(args) == 0 && command != "rollback" {
			return shell.Usage("no file is named; use %s", cmd.UseLine())
		}
		if s.JSON {
			args = append([]string{"--json"}, args...)
		}
		s.Begin()
		program, err := FindServer()
		if err != nil {
			return err
		}
		if named {
			s.Warn(fmt.Errorf("plugin %s works with files on this machine; the server that the command line names is not asked", command))
		}
		err = platform.Exec(program, append([]string{serverProgram, "plugin", command}, args...))
		return fmt.Errorf("run %s: %w", program, err)
	}
}

// withoutServer removes the flags that name a server, which every command of this program takes. named reports whether there were
// any.
func withoutServer(args []string) (rest []string, named bool) {
	for i := 0; i < len(args); i++ {
		arg := args[i]
		switch {
		case arg == "--":
			return append(rest, args[i:]...), named
		case arg == "-s", arg == "--server", arg == "--context":
			named = true
			i++ // its value
		case strings.HasPrefix(arg, "-s"), strings.HasPrefix(arg, "--server="), strings.HasPrefix(arg, "--context="):
			named = true
		default:
			rest = append(rest, arg)
		}
	}
	return rest, named
}

// FindServer returns the server program next to this one, or else the first in PATH.
func FindServer() (string, error) {
	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), serverProgram)
		if info, err := os.Stat(beside); err == nil && info.Mode().IsRegular() {
			return beside, nil
		}
	}
	program, err := exec.LookPath(serverProgram)
	if err != nil {
		return "", errors.Join(fmt.Errorf("%s is needed for the files of plugins, but is neither beside this program nor in PATH", serverProgram), err)
	}
	return program, nil
}
