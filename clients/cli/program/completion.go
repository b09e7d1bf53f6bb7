package program

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
)

func (a *app) completionCommand() *cobra.Command {
	scripts := map[string]func(root *cobra.Command) error{
		"bash":       func(root *cobra.Command) error { return root.GenBashCompletionV2(a.shell.Out, true) },
		"zsh":        func(root *cobra.Command) error { return root.GenZshCompletion(a.shell.Out) },
		"fish":       func(root *cobra.Command) error { return root.GenFishCompletion(a.shell.Out, true) },
		"powershell": func(root *cobra.Command) error { return root.GenPowerShellCompletionWithDesc(a.shell.Out) },
	}
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return &cobra.Command{
		Use:   "completion SHELL",
		Short: "Print a completion script for your shell",
		Long: "Print a completion script for bash, zsh, fish or powershell. It completes commands, flags, contexts, and the\n" +
			"topics and groups of the current server.",
		Example: "  source <(trunkline completion bash)\n" +
			"  trunkline completion zsh > \"${fpath[1]}/_trunkline\"\n" +
			"  trunkline completion fish > ~/.config/fish/completions/trunkline.fish",
		Args: shell.ArgCount(1, 1), ValidArgs: shells,
		RunE: func(cmd *cobra.Command, args []string) error {
			script, ok := scripts[args[0]]
			if !ok {
				return shell.Usage("no completion for %q; there is one for %s", args[0], strings.Join(shells, ", "))
			}
			a.shell.Begin()
			return script(cmd.Root())
		},
	}
}

// completeNoFiles keeps shells from offering file names for the flags that take numbers or durations.
func completeNoFiles(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		switch f.Value.Type() {
		case "int", "int32", "int64", "float64", "duration":
			_ = cmd.RegisterFlagCompletionFunc(f.Name, cobra.NoFileCompletions) // an existing completion stays
		}
	})
	for _, sub := range cmd.Commands() {
		completeNoFiles(sub)
	}
}
