package usercmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// UserCommands returns the commands of trunkline user.
func UserCommands(sh *shell.Shell) []*cobra.Command {
	s := &commands{sh}
	return []*cobra.Command{s.addCommand(), s.alterCommand(), s.passwdCommand(), s.removeCommand(), s.testTokenCommand(), {
		Use: "ls", Short: "List the users", Args: shell.ArgCount(0, 0), RunE: s.Connected(s.list),
		Example:    "  trunkline user ls\n  trunkline user ls --data /var/lib/trunkline",
		SuggestFor: []string{"list"}, ValidArgsFunction: cobra.NoFileCompletions,
	}, {
		Use: "info [NAME]", Short: "Show a user with its identities, or your own user and session", Args: shell.ArgCount(0, 1), RunE: s.Connected(s.info),
		Example: "  trunkline user info support\n  trunkline user info", SuggestFor: []string{"show"}, ValidArgsFunction: s.completeUser,
	}, {
		Use: "whoami", Short: "Show the user that you are authenticated as", Args: shell.ArgCount(0, 0), RunE: s.Connected(s.whoami),
		Example: "  trunkline user whoami\n  trunkline user whoami --token-file token.txt", ValidArgsFunction: cobra.NoFileCompletions,
	}}
}

func (s *commands) addCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add NAME [flags]", Short: "Add a user", Args: shell.ArgCount(1, 1),
		SuggestFor: []string{"create", "new"}, ValidArgsFunction: cobra.NoFileCompletions,
		Long: "Add a user. Unless a flag sets another credential, the command reads a password from the terminal or from standard\n" +
			"input. A user that is not an administrator has no permissions until you grant them with trunkline acl add.\n\n" +
			"The first user must be an administrator, and be added on the server's machine. From then on, clients must authenticate.\n\n" +
			identityHelp,
		Example: "  trunkline user add root --admin\n  trunkline user add alice --password-file alice.txt\n" +
			"  trunkline user add shop --token --bytes-in 10MiB > token.txt\n  trunkline user add billing --certificate billing.example.com\n" +
			"  trunkline user add support --identity corp:group=helpdesk",
	}
	p := s.declare(cmd)
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		p.askPassword = !p.hasCredential()
		before, _ := c.UserInfo(ctx, "") // only for the note below
		u, err := s.apply(ctx, p, args[0], "added", c.AddUser)
		switch {
		case err != nil || s.JSON:
		case before != nil && before.Name == "":
			if now, _ := c.UserInfo(ctx, ""); now == nil || now.Name != u.Name { // otherwise auth.anonymous_user names it
				s.Note("from now on, clients must authenticate; trunkline help login shows how")
			}
		case !u.Admin:
			s.Note("the user has no permissions yet; grant them with: trunkline acl add %s ACTION RESOURCE", errcode.Quote(u.Name))
		}
		return err
	})
	return cmd
}

func (s *commands) alterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "alter NAME [flags]", Short: "Change the credentials, limits or role of a user", Args: shell.ArgCount(1, 1), ValidArgsFunction: s.completeUser,
		Long: "Change only the properties that you give as flags. Connections that authenticated with a changed credential are closed.\n" +
			"--no-password, --token=false, --nkey '', --certificate '' and --identity '' remove a credential, and 0 removes a limit.\n\n" +
			identityHelp,
		Example: "  trunkline user alter alice --admin=false\n  trunkline user alter shop --token > token.txt\n" +
			"  trunkline user alter shop --bytes-in 0 --connections 50\n  trunkline user alter shop --add-identity corp:sub=robot",
		SuggestFor: []string{"edit", "update", "set"},
	}
	p := s.declare(cmd)
	cmd.Flags().BoolVar(&p.noPassword, "no-password", false, "remove the password")
	cmd.Flags().StringArrayVar(&p.removed, "remove-identity", nil, "remove the `IDENTITY`, and close its connections")
	_ = cmd.RegisterFlagCompletionFunc("remove-identity", s.completeIdentity) // the flag exists
	cmd.PreRunE = func(*cobra.Command, []string) error {
		err := p.check()
		if err == nil && len(p.options) == 0 && p.passwordFile == "" {
			return shell.Usage("name a change with a flag; trunkline user alter --help lists them")
		}
		return err
	}
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		if len(p.identities) > 0 {
			before, err := c.UserInfo(ctx, args[0])
			if err != nil {
				return err
			}
			p.earlier = identityNames(before)
		}
		_, err := s.apply(ctx, p, args[0], "changed", c.AlterUser)
		return err
	})
	return cmd
}

func (s *commands) passwdCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "passwd [NAME] [--password-file FILE]", Short: "Set the password of a user, or your own", Args: shell.ArgCount(0, 1), DisableFlagsInUseLine: true,
		Long: "Set a password, from the terminal, from standard input or from a file. Connections that authenticated with the old\n" +
			"password are closed. With --data, the command needs no credentials, so you can use it to reset a lost administrator\n" +
			"password.",
		Example: "  trunkline user passwd --user alice\n  trunkline user passwd alice --password-file new.txt\n" +
			"  trunkline user passwd root --data /var/lib/trunkline",
		SuggestFor: []string{"password"}, ValidArgsFunction: s.completeUser,
	}
	p := new(properties)
	cmd.Flags().StringVar(&p.passwordFile, "password-file", "", passwordFileHelp)
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		u, err := c.UserInfo(ctx, strings.Join(args, "")) // fails before the password is typed
		if err != nil {
			return err
		}
		if u.Name == "" || len(args) == 0 && cmd.Flags().Changed("data") {
			return shell.Usage("this connection is not authenticated; name the user, as in trunkline user passwd NAME")
		}
		p.askPassword = p.passwordFile == ""
		_, err = s.apply(ctx, p, u.Name, "changed the password of", c.AlterUser)
		return err
	})
	return cmd
}

func (s *commands) removeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "rm NAME [--yes]", Short: "Delete a user and its rules, and close its connections", Args: shell.ArgCount(1, 1), DisableFlagsInUseLine: true,
		Example: "  trunkline user rm alice", SuggestFor: []string{"delete", "remove"}, ValidArgsFunction: s.completeUser,
	}
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		deleted := answer.DeletedUser{Name: args[0], Ownership: ownedBy(ctx, c, args[0])}
		for _, w := range deleted.Owned {
			s.Note("%s owns %s, which will stop working\n  fix: %s", args[0], w, w.Repair)
		}
		for _, what := range deleted.Unchecked {
			s.Note("%s may own more; not checked: %s", args[0], what)
		}
		if err := s.Confirm(ctx, *yes, "Delete the user "+args[0]+" and its rules?"); err != nil {
			return err
		}
		if err := c.DeleteUser(ctx, args[0]); err != nil {
			return err
		}
		if s.JSON {
			return s.PrintJSON(deleted)
		}
		_, err := fmt.Fprintf(s.Out, "deleted user %s\n", args[0])
		return err
	})
	return cmd
}

// ownedBy returns what the server does with the rights of a user. It ignores a refusal, because then the server is older,
// or refuses the deletion too.
func ownedBy(ctx context.Context, c *trunkline.Client, user string) (all answer.Ownership) {
	if access.CheckName(user) != nil {
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	text, err := c.Command(ctx, "USER OWNED "+user, nil)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if _, isRefusal := errors.AsType[*trunkline.ServerError](err); err != nil && !isRefusal {
		all.Unchecked = []string{"streams and groups: " + err.Error()}
	}
	return all
}

func (s *commands) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	users, err := c.Users(ctx)
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(map[string]any{"users": append([]trunkline.User{}, users...)})
	}
	if len(users) == 0 {
		s.Note(noUsers)
		return nil
	}
	t := s.Table()
	head := []string{"USER", "ADMIN", "LOGINS", "RULES", "LIMITS"}
	hasIdentities := slices.ContainsFunc(users, func(u trunkline.User) bool { return len(u.Identities) > 0 })
	if hasIdentities {
		head = append(head, "IDENTITIES")
	}
	t.Row(head...)
	for _, u := range users {
		row := []string{u.Name, yesOrNo(u.Admin), cmp.Or(strings.Join(u.Logins, ","), "none"), fmt.Sprint(u.Rules), cmp.Or(limits(&u), "none")}
		if hasIdentities {
			row = append(row, cmp.Or(strings.Join(identityNames(&u), ", "), "none"))
		}
		t.Row(row...)
	}
	return t.Flush()
}

func (s *commands) info(ctx context.Context, c *trunkline.Client, args []string) error {
	u, err := c.UserInfo(ctx, strings.Join(args, ""))
	switch {
	case err != nil:
		return err
	case s.JSON:
		return s.PrintJSON(u)
	case u.Name == "":
		s.Note(noUsers)
		return nil
	}
	rows := [][2]string{
		{"user", u.Name}, {"admin", yesOrNo(u.Admin)}, {"logins", cmp.Or(strings.Join(u.Logins, ","), "none")},
		{"nkey", u.NKey}, {"certificate", u.Certificate}, {"rules", strconv.Itoa(u.Rules)}, {"limits", cmp.Or(limits(u), "none")},
	}
	for _, identity := range u.Identities {
		rows = append(rows, [2]string{"identity", identity.Name + " (" + identity.Issuer + ")"})
	}
	if u.Session != nil {
		rows = append(rows, [2]string{"session", u.Session.Identity + ", until " + u.Session.Expires.UTC().Format(time.RFC3339)})
	}
	return s.printFields(rows)
}

const noUsers = "the server has no users, so every client may do everything; trunkline user add NAME --admin adds the first"

// limits returns the limits of a user as text, or "".
func limits(u *trunkline.User) string {
	var all []string
	if u.BytesIn > 0 {
		all = append(all, address.FormatBytes(u.BytesIn)+"/s in")
	}
	if u.BytesOut > 0 {
		all = append(all, address.FormatBytes(u.BytesOut)+"/s out")
	}
	if u.Connections > 0 {
		all = append(all, "connections: "+strconv.Itoa(u.Connections))
	}
	return strings.Join(all, ", ")
}

func (s *commands) whoami(ctx context.Context, c *trunkline.Client, _ []string) error {
	u, err := c.UserInfo(ctx, "")
	switch {
	case err != nil:
	case s.JSON:
		err = s.PrintJSON(u)
	case u.Name == "":
		s.Note(noUsers)
	case u.Admin:
		_, err = fmt.Fprintln(s.Out, u.Name, "(administrator)")
	default:
		_, err = fmt.Fprintln(s.Out, u.Name)
	}
	return err
}
