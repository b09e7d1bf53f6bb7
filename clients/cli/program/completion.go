package program

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/profile"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/typo"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (a *app) completionCommand() *cobra.Command {
	scripts := map[string]func(root *cobra.Command) error{
		"bash":       func(root *cobra.Command) error { return root.GenBashCompletionV2(a.out, true) },
		"zsh":        func(root *cobra.Command) error { return root.GenZshCompletion(a.out) },
		"fish":       func(root *cobra.Command) error { return root.GenFishCompletion(a.out, true) },
		"powershell": func(root *cobra.Command) error { return root.GenPowerShellCompletionWithDesc(a.out) },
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
		Args: argCount(1, 1), ValidArgs: shells,
		RunE: func(cmd *cobra.Command, args []string) error {
			script, ok := scripts[args[0]]
			if !ok {
				return usage("no completion for %q; there is one for %s", args[0], strings.Join(shells, ", "))
			}
			a.started = true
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

// completionPatience limits how long the tab key waits for a server.
const completionPatience = time.Second

// completeTopics completes a topic's name, as the first argument, with those that the server has. Silence is the answer
// where it cannot be asked.
func (a *app) completeTopics(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 || strings.ContainsAny(begun, "/@#") {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeNames(cmd, namesOf, begun)
}

// completeSources completes what can be read: topics, and the patterns of recorded subjects.
func (a *app) completeSources(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if strings.ContainsAny(begun, "/@#") {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeNames(cmd, sourcesOf, begun)
}

// completeGroupFlag completes the value of a flag that names a group.
func (a *app) completeGroupFlag(cmd *cobra.Command, flag string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return a.completeGroups(cmd, nil, begun)
	}) // it fails only for a flag that does not exist
}

// completeGroups completes a group's name, as the first argument.
func (a *app) completeGroups(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeNames(cmd, groupNames, begun)
}

// completeGroupAndTopics completes a group's name, and then names of topics.
func (a *app) completeGroupAndTopics(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return a.completeGroups(cmd, nil, begun)
	}
	return a.completeTopics(cmd, nil, begun)
}

// completeNames completes one of the names that list returns. Errors are dropped, because a message would disturb the
// command line.
func (a *app) completeNames(cmd *cobra.Command, list func(context.Context, *trunkline.Client) ([]string, error), begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	names, _ := a.askNames(cmd.Context(), list)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, begun) }), cobra.ShellCompDirectiveNoFileComp
}

func (a *app) askNames(ctx context.Context, list func(context.Context, *trunkline.Client) ([]string, error)) ([]string, error) {
	to, err := a.server.Resolve(a.env, nil)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, completionPatience)
	defer cancel()
	c, err := to.Dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return list(ctx, c)
}

// namesOf are the topics there are, in order.
func namesOf(ctx context.Context, c *trunkline.Client) ([]string, error) {
	topics, err := c.Topics(ctx)
	return sortedNames(topics), err
}

func sortedNames(topics []trunkline.Topic) []string {
	var names []string
	for _, t := range topics {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	return names
}

// sourcesOf returns the names of all topics and the patterns of the subjects that they record, in order.
func sourcesOf(ctx context.Context, c *trunkline.Client) ([]string, error) {
	topics, err := c.Topics(ctx)
	names := append(sortedNames(topics), subjectsOf(topics)...)
	slices.Sort(names)
	return names, err
}

// subjectsOf returns the patterns of the subjects that topics record.
func subjectsOf(topics []trunkline.Topic) (patterns []string) {
	for _, t := range topics {
		if subjects, _ := t.Settings["subjects"].(string); subjects != "" {
			patterns = append(patterns, strings.Split(subjects, ",")...)
		}
	}
	return patterns
}

// areRecorded reports whether a topic records subjects that match a pattern.
func areRecorded(topics []trunkline.Topic, pattern string) bool {
	return slices.ContainsFunc(subjectsOf(topics), func(p string) bool { return address.Overlap(p, pattern) })
}

// meantTopic adds to the error of a topic that does not exist the one that was probably meant. The server is asked for its
// topics only then.
func meantTopic(ctx context.Context, c *trunkline.Client, args []string, err error) error {
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok || server.Code != errcode.UnknownTopic {
		return err
	}
	if near := nearestTopic(ctx, c, args); near != "" {
		return fmt.Errorf("%w; did you mean %s?", err, near)
	}
	return err
}

// nearestTopic returns an existing topic with a similar name to the first address whose topic does not exist, or "".
func nearestTopic(ctx context.Context, c *trunkline.Client, addresses []string) string {
	ctx, cancel := context.WithTimeout(ctx, completionPatience)
	defer cancel()
	names, _ := namesOf(ctx, c) // without the names there is no advice, but the error is still reported
	return nearestName(names, addresses)
}

func nearestName(names, addresses []string) string {
	for _, text := range addresses {
		addr, err := address.Parse([]byte(text))
		if name := string(addr.Topic); err == nil && address.ValidTopic(name) == nil && !slices.Contains(names, name) {
			return typo.Nearest(name, names, len(name)/3)
		}
	}
	return ""
}

// completeContexts completes a context's name.
func (a *app) completeContexts(_ *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	store, err := profile.Open(a.env)
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	names, _ := store.Names() // as above
	return slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, begun) }), cobra.ShellCompDirectiveNoFileComp
}
