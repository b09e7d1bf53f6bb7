package usercmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
)

const identityHelp = "An IDENTITY is PROVIDER:sub=SUBJECT or PROVIDER:group=GROUP, where PROVIDER is the name of an identity provider in the\n" +
	"server's configuration. Tokens with that subject or group log in as the user. Repeat a flag for several identities."

func identityNames(u *trunkline.User) (names []string) {
	for _, identity := range u.Identities {
		names = append(names, identity.Name)
	}
	return names
}

// droppedIdentities returns the earlier identities that a user no longer has.
func droppedIdentities(earlier []string, u *trunkline.User) []string {
	kept := identityNames(u)
	return slices.DeleteFunc(slices.Clone(earlier), func(name string) bool { return slices.Contains(kept, name) })
}

// completeIdentity completes an identity of the user that the first argument names.
func (s *commands) completeIdentity(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return s.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) ([]string, error) {
		u, err := c.UserInfo(ctx, strings.Join(args, ""))
		if err != nil {
			return nil, err
		}
		return identityNames(u), nil
	}, begun)
}

func (s *commands) testTokenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "test-token FILE|- [--as USER]", Short: "Show which user a token selects, or which check it fails", DisableFlagsInUseLine: true,
		Long: "Show which user a token selects, or which check it fails. The token is read from FILE, or with - from standard input.\n" +
			"The exit code is 1 if the server would refuse the token. You must be an administrator.",
		Example: "  trunkline user test-token token.txt\n  kubectl create token orders --audience trunkline | trunkline user test-token -",
		Args: func(_ *cobra.Command, args []string) error { // the usual check would print an argument, which may be a token
			if len(args) != 1 {
				return shell.Usage("name one file that contains the token, or - for standard input")
			}
			return nil
		},
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault),
	}
	user := cmd.Flags().String("as", "", "test a client that chooses the `USER`")
	_ = cmd.RegisterFlagCompletionFunc("as", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return s.completeUser(cmd, nil, begun)
	}) // the flag exists
	var token string
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		token, err = s.readToken(cmd.Context(), args[0])
		return err
	}
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
		result, err := c.TestToken(ctx, strings.TrimSpace(token), *user)
		if err != nil {
			return err
		}
		if err := s.printTokenTest(result); err != nil || result.Accepted {
			return err
		}
		return errors.New("the server would refuse this token")
	})
	return cmd
}

// readToken does not name a file that cannot be opened, because the name may be a token of any form.
func (s *commands) readToken(ctx context.Context, file string) (string, error) {
	if file == "-" {
		return target.ReadSecret("standard input", shell.Interruptible(ctx, s.Stdin))
	}
	token, err := target.ReadSecretFile(file)
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return "", fmt.Errorf("read the token's file: %w; name a file, or - for standard input, but not the token itself", failure.Err)
	}
	return token, err
}

func (s *commands) printTokenTest(t *trunkline.TokenTest) error {
	if s.JSON {
		return s.PrintJSON(t)
	}
	rows := [][2]string{
		{"accepted", yesOrNo(t.Accepted)}, {"reason", t.Reason}, {"user", t.User}, {"matched", t.Matched},
		{"choices", strings.Join(t.Choices, ", ")}, {"identity", t.Identity}, {"issuer", t.Issuer},
	}
	for _, group := range t.Groups {
		rows = append(rows, [2]string{"group", group})
	}
	if !t.Expires.IsZero() {
		rows = append(rows, [2]string{"expires", t.Expires.UTC().Format(time.RFC3339)})
	}
	return s.printFields(append(rows, [2]string{"note", t.Note}))
}

// printFields prints pairs of a name and a value, except those with an empty value.
func (s *commands) printFields(rows [][2]string) error {
	t := s.Table()
	for _, row := range rows {
		if row[1] != "" {
			t.Row(row[0], printable(row[1]))
		}
	}
	return t.Flush()
}

func yesOrNo(is bool) string {
	if is {
		return "yes"
	}
	return "no"
}

// printable escapes a text with control characters, which the claims of a token may contain.
func printable(text string) string {
	if strings.ContainsFunc(text, unicode.IsControl) {
		return words.Name(text)
	}
	return text
}
