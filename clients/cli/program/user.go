package program

import (
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/logincmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/usercmd"
)

// accessCommands returns the commands for users, rules and logins.
func (a *app) accessCommands() []*cobra.Command {
	user := shell.Parent("user", "Manage users and their credentials")
	acl := shell.Parent("acl", "Manage permissions (ACLs)")
	user.AddCommand(usercmd.UserCommands(a.shell)...)
	acl.AddCommand(usercmd.ACLCommands(a.shell)...)
	acl.Long = "Manage the permissions of users with ACL rules.\n\n" + usercmd.RulesHelp
	for _, cmd := range []*cobra.Command{user, acl} {
		cmd.PersistentFlags().StringVar(&a.shell.Server.Data, "data", "", "connect without credentials to the local server that uses the data directory `DIR`")
		_ = cmd.MarkPersistentFlagDirname("data") // fails only for a flag that does not exist
	}
	return append(logincmd.Commands(a.shell), user, acl)
}
