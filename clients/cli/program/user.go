package program

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/target"
	"github.com/trunkline-mq/trunkline/clients/cli/usercmd"
)

// accessCommands returns the commands for users and rules, and the help on logins.
func (a *app) accessCommands() []*cobra.Command {
	shell := &usercmd.Shell{
		Out: a.out, JSON: &a.json, Args: argCount, Connected: a.connected, PrintJSON: a.printJSON, Usage: usage, Note: a.note, Complete: a.completeNames,
		Confirm: a.confirm, Prompt: a.askSecret, In: func(ctx context.Context) io.Reader { return waiting(ctx, a.in) }, Denied: errUnhealthy,
	}
	user, acl := a.group("user", "Manage users and their logins"), a.group("acl", "Manage what users may do")
	user.AddCommand(shell.UserCommands()...)
	acl.AddCommand(shell.ACLCommands()...)
	acl.Long = "Manage what users may do.\n\n" + usercmd.RulesHelp
	for _, cmd := range []*cobra.Command{user, acl} {
		cmd.PersistentFlags().StringVar(&a.server.Data, "data", "", "work without a login, through the running server that has the data directory `DIR`")
		_ = cmd.MarkPersistentFlagDirname("data") // fails only for a flag that does not exist
	}
	return []*cobra.Command{user, acl, {Use: "login", Short: "How commands log in and use TLS", Long: target.Help}}
}

// askSecret reads a line from the terminal without showing it. ok is false if standard input is no terminal.
func (a *app) askSecret(ctx context.Context, question string) (secret string, ok bool, _ error) {
	in, ok := fileOf(a.in)
	if !ok || !platform.IsTerminal(in) {
		return "", false, nil
	}
	restore, err := platform.HideInput(in)
	if err != nil {
		return "", true, fmt.Errorf("turn off the terminal's echo: %w", err)
	}
	defer restore()
	fmt.Fprint(a.streams.err, question)
	secret, err = bufio.NewReader(waiting(ctx, a.in)).ReadString('\n')
	fmt.Fprintln(a.streams.err)
	if errors.Is(err, io.EOF) {
		return "", true, nil
	}
	return strings.TrimRight(secret, "\r\n"), true, err
}

// prompt returns askSecret for package target.
func (a *app) prompt(ctx context.Context) target.Prompt {
	return func(question string) (string, bool, error) { return a.askSecret(ctx, question) }
}
