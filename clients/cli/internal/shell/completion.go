package shell

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// CompletionPatience limits how long the tab key waits for a server.
const CompletionPatience = time.Second

// CompleteTopics completes a topic's name, as the first argument, with those that the server has. Silence is the answer
// where it cannot be asked.
func (sh *Shell) CompleteTopics(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 || strings.ContainsAny(begun, "/@#") {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return sh.CompleteNames(cmd, lookup.TopicNames, begun)
}

// CompleteSources completes what can be read: topics, and the patterns of recorded subjects.
func (sh *Shell) CompleteSources(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if strings.ContainsAny(begun, "/@#") {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return sh.CompleteNames(cmd, lookup.Sources, begun)
}

// CompleteGroupFlag completes the value of a flag that names a group.
func (sh *Shell) CompleteGroupFlag(cmd *cobra.Command, flag string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return sh.CompleteGroups(cmd, nil, begun)
	}) // it fails only for a flag that does not exist
}

// CompleteGroups completes a group's name, as the first argument.
func (sh *Shell) CompleteGroups(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return sh.CompleteNames(cmd, lookup.GroupNames, begun)
}

// CompleteGroupAndTopics completes a group's name, and then names of topics.
func (sh *Shell) CompleteGroupAndTopics(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return sh.CompleteGroups(cmd, nil, begun)
	}
	return sh.CompleteTopics(cmd, nil, begun)
}

// CompleteNames completes one of the names that list returns. Errors are dropped, because a message would disturb the
// command line.
func (sh *Shell) CompleteNames(cmd *cobra.Command, list func(context.Context, *trunkline.Client) ([]string, error),
	begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	names, _ := sh.askNames(cmd.Context(), list)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, begun) }), cobra.ShellCompDirectiveNoFileComp
}

func (sh *Shell) askNames(ctx context.Context, list func(context.Context, *trunkline.Client) ([]string, error)) ([]string, error) {
	to, err := sh.Server.Resolve(sh.Env, nil)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, CompletionPatience)
	defer cancel()
	c, err := to.Dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return list(ctx, c)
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
	ctx, cancel := context.WithTimeout(ctx, CompletionPatience)
	defer cancel()
	names, _ := lookup.TopicNames(ctx, c) // without the names there is no advice, but the error is still reported
	return lookup.NearestName(names, addresses)
}

// CompleteContexts completes a context's name.
func (sh *Shell) CompleteContexts(_ *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	store, err := profile.Open(sh.Env)
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	names, _ := store.Names() // as above
	return slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, begun) }), cobra.ShellCompDirectiveNoFileComp
}
