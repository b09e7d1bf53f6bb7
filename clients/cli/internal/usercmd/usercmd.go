// Package usercmd contains the commands that manage users and their rules.
package usercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

type commands struct{ *shell.Shell }

// completeUser completes a user's name as the first argument.
func (s *commands) completeUser(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return s.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
		users, err := c.Users(ctx)
		for _, u := range users {
			names = append(names, u.Name)
		}
		return names, err
	}, begun)
}
