// Package logincmd contains the commands login and logout.
package logincmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/savedlogin"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
)

const loginHelp = `Log in with a browser, at an identity provider of the server. Later commands for the same server use this login, and
refresh its token. The browser is $BROWSER, or else the system's default. If your groups match several users, choose one
with --user. On a remote machine, use --no-browser and --callback-port, and forward that port with ssh -L.

`

// Commands returns the commands login and logout.
func Commands(sh *shell.Shell) []*cobra.Command {
	l := &login{shell: sh}
	cmd := &cobra.Command{
		Use: "login [flags]", Short: "Log in with a browser; its help explains all credentials and TLS", Long: loginHelp + target.Help,
		Args: shell.ArgCount(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error { return l.run(cmd.Context()) },
	}
	f := cmd.Flags()
	f.StringVar(&l.provider, "provider", "", "log in at the provider `NAME`, if the server has several")
	f.BoolVar(&l.noBrowser, "no-browser", false, "only print the URL, without opening a browser")
	f.IntVar(&l.port, "callback-port", 0, "receive the browser's redirect at this `PORT` of 127.0.0.1; default: a free port")
	f.DurationVar(&l.timeout, "timeout", 5*time.Minute, "wait at most this `TIME` for the browser")
	_ = cmd.RegisterFlagCompletionFunc("provider", l.completeProvider) // the flag exists
	return []*cobra.Command{cmd, {
		Use: "logout", Short: "Delete the tokens that trunkline login has saved for a server",
		Long:    "Delete the tokens that trunkline login has saved for a server. Your session at the identity provider continues.",
		Example: "  trunkline logout\n  trunkline logout --context prod", Args: shell.ArgCount(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error { return logOut(cmd.Context(), sh) },
	}}
}

// begin starts a command, and returns its server and that server's login file.
func begin(sh *shell.Shell) (*target.Target, *savedlogin.File, error) {
	to, err := sh.Server.WithoutCredentials(sh.Env)
	if err != nil {
		return nil, nil, err
	}
	file, err := to.LoginFile(sh.Env)
	if err != nil {
		return nil, nil, err
	}
	sh.Begin()
	return to, file, nil
}

func logOut(ctx context.Context, sh *shell.Shell) error {
	_, file, err := begin(sh)
	if err != nil {
		return err
	}
	existed, err := file.Remove(ctx)
	switch {
	case err != nil:
	case sh.JSON:
		err = sh.PrintJSON(map[string]any{"server": file.Server, "removed": existed})
	case existed:
		_, err = fmt.Fprintln(sh.Out, "logged out of", file.Server)
	default:
		_, err = fmt.Fprintln(sh.Out, "no login is saved for", file.Server)
	}
	return err
}

func (l *login) completeProvider(cmd *cobra.Command, _ []string, _ string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), shell.CompletionPatience)
	defer cancel()
	if to, err := l.shell.Server.WithoutCredentials(l.shell.Env); err == nil {
		if list, err := to.Providers(ctx); err == nil {
			names = providerNames(list)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
