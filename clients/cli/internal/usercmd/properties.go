package usercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// properties are the flags that describe a user.
type properties struct {
	flags                           *pflag.FlagSet
	admin, token, noPassword        bool
	passwordFile, nkey, certificate string
	bytesIn, bytesOut               string
	connections                     int
	identities, added, removed      []string

	earlier     []string               // the identities that --identity replaces
	askPassword bool                   // from the terminal or from standard input
	options     []trunkline.UserOption // set by check: for the given flags, except for a new password
}

const passwordFileHelp = "read the new password from `FILE`; - is standard input"

func (s *commands) declare(cmd *cobra.Command) *properties {
	f := cmd.Flags()
	p := &properties{flags: f}
	f.BoolVar(&p.admin, "admin", false, "allow everything, including user management")
	f.StringVar(&p.passwordFile, "password-file", "", passwordFileHelp)
	f.BoolVar(&p.token, "token", false, "create a token, which is printed only once")
	f.StringVar(&p.nkey, "nkey", "", "accept the nkey with the `PUBLIC` key, which begins with U")
	f.StringVar(&p.certificate, "certificate", "", "accept client certificates with the common or alternative `NAME`")
	f.StringArrayVar(&p.identities, "identity", nil, "accept tokens with the `IDENTITY`, and remove the identities that are not named")
	f.StringArrayVar(&p.added, "add-identity", nil, "also accept tokens with the `IDENTITY`")
	f.StringVar(&p.bytesIn, "bytes-in", "", "let each broker receive at most `SIZE` a second from the user, such as 10MiB")
	f.StringVar(&p.bytesOut, "bytes-out", "", "let each broker send at most `SIZE` a second to the user")
	f.IntVar(&p.connections, "connections", 0, "allow at most `N` connections to each broker; a client needs several")
	for _, name := range []string{"nkey", "certificate", "identity", "add-identity", "bytes-in", "bytes-out"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions) // fails only for a flag that does not exist
	}
	cmd.PreRunE = func(*cobra.Command, []string) error { return p.check() }
	return p
}

// check sets options. Its errors are those of the command line.
func (p *properties) check() error {
	switch {
	case strings.HasPrefix(p.nkey, "S"):
		return errors.New("--nkey has a seed, which must stay secret; name the public key, which begins with U")
	case strings.HasPrefix(p.certificate, "CN="), strings.HasSuffix(p.certificate, ".pem"), strings.HasSuffix(p.certificate, ".crt"):
		return errors.New("--certificate takes a name that the certificate has, such as shop for CN=shop, and no file")
	case len(p.identities) > 1 && slices.Contains(p.identities, ""):
		return errors.New("--identity '' removes all identities, and contradicts another --identity; leave one of them out")
	case slices.Contains(p.added, ""), slices.Contains(p.removed, ""):
		return errors.New("an identity is empty; write PROVIDER:sub=SUBJECT or PROVIDER:group=GROUP")
	case p.connections < 0:
		return errors.New("--connections is negative; 0 means no limit")
	case p.noPassword && p.passwordFile != "":
		return errors.New("--no-password and --password-file contradict each other; leave one of them out")
	case p.noPassword:
		p.options = append(p.options, trunkline.UserPassword(""))
	}
	var err error
	size := func(f *pflag.Flag) int64 {
		n, wrong := address.ParseBytes(f.Value.String())
		if wrong != nil {
			err = fmt.Errorf("--%s: %w", f.Name, wrong)
		}
		return n
	}
	p.flags.Visit(func(f *pflag.Flag) {
		switch f.Name {
		case "admin":
			p.options = append(p.options, trunkline.UserAdmin(p.admin))
		case "token":
			p.options = append(p.options, trunkline.UserToken(p.token))
		case "nkey":
			p.options = append(p.options, trunkline.UserNKey(p.nkey))
		case "certificate":
			p.options = append(p.options, trunkline.UserCertificate(p.certificate))
		case "identity":
			p.options = append(p.options, trunkline.UserIdentities(p.identities...))
		case "bytes-in":
			p.options = append(p.options, trunkline.UserBytesIn(size(f)))
		case "bytes-out":
			p.options = append(p.options, trunkline.UserBytesOut(size(f)))
		case "connections":
			p.options = append(p.options, trunkline.UserConnections(p.connections))
		}
	})
	for _, identity := range p.added {
		p.options = append(p.options, trunkline.UserAddIdentity(identity))
	}
	for _, identity := range p.removed {
		p.options = append(p.options, trunkline.UserRemoveIdentity(identity))
	}
	return err
}

// hasCredential reports whether a flag gives the user a way to log in.
func (p *properties) hasCredential() bool {
	hasIdentity := len(p.added) > 0 || len(p.identities) > 0 && p.identities[0] != ""
	return p.passwordFile != "" || p.token || p.nkey != "" || p.certificate != "" || hasIdentity
}

// userJSON is a user after a change.
type userJSON struct {
	*trunkline.User
	Token   string   `json:"new_token,omitempty"`
	Dropped []string `json:"removed_identities,omitempty"` // by --identity
}

// setUser is AddUser or AlterUser of a client.
type setUser func(context.Context, string, ...trunkline.UserOption) (*trunkline.User, string, error)

// apply adds or changes a user, and prints the result. With a new token, standard output has only that token.
func (s *commands) apply(ctx context.Context, p *properties, name, done string, set setUser) (*trunkline.User, error) {
	if p.askPassword || p.passwordFile != "" {
		password, err := s.newPassword(ctx, name, p.passwordFile)
		if err != nil {
			return nil, shell.Usage("new password: %w", err)
		}
		if strings.TrimSpace(password) != password {
			s.Note("the password begins or ends with white space, which is part of it")
		}
		p.options = append(p.options, trunkline.UserPassword(password))
	}
	u, token, err := set(ctx, name, p.options...)
	if err != nil {
		return nil, err
	}
	dropped := droppedIdentities(p.earlier, u)
	switch {
	case s.JSON:
		return u, s.PrintJSON(userJSON{u, token, dropped})
	case token != "":
		s.Note("%s user %s; keep this token, because it is not shown again", done, name)
		_, err = fmt.Fprintln(s.Out, token)
	default:
		_, err = fmt.Fprintf(s.Out, "%s user %s\n", done, name)
	}
	for _, identity := range dropped {
		s.Note("removed the identity %s, because --identity replaces the list", identity)
	}
	return u, err
}

// newPassword reads a password from a file. Without one it asks twice on a terminal, or else reads standard input.
func (s *commands) newPassword(ctx context.Context, name, file string) (string, error) {
	if file != "" && file != "-" {
		return target.ReadSecretFile(file)
	}
	password, onTerminal, err := s.AskSecret(ctx, "New password of "+name+": ")
	switch {
	case err != nil:
		return "", err
	case !onTerminal:
		if password, err = target.ReadSecret("standard input", shell.Interruptible(ctx, s.Stdin)); err != nil && file == "" {
			err = fmt.Errorf("%w, unless --password-file names a file", err)
		}
		return password, err
	case password == "":
		return "", errors.New("it is empty; nothing was changed")
	}
	again, _, err := s.AskSecret(ctx, "The same again: ")
	if err == nil && again != password {
		err = errors.New("the two entries differ; nothing was changed")
	}
	return password, err
}
