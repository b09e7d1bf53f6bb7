package program

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func (a *app) contextCommand() *cobra.Command {
	cmd := shell.Parent("context", "Manage saved server connections")
	cmd.Long = "A context is a saved server connection with a name. A command uses the first of: -s, --context, TRUNKLINE_URL,\n" +
		"TRUNKLINE_CONTEXT, the selected context, 127.0.0.1:8765. Contexts are stored in $XDG_CONFIG_HOME/trunkline/context or\n" +
		"~/.config/trunkline/context, readable only by you.\n\n" +
		"A context also stores the authentication and TLS flags that you pass to trunkline context add; trunkline help login\n" +
		"lists them."
	var description string
	add := &cobra.Command{
		Use: "add NAME URL [--description TEXT]", Short: "Save a server under a name", Args: shell.ArgCount(2, 2), DisableFlagsInUseLine: true,
		Long: "Save a server's URL under a name, together with the authentication and TLS flags. For files, the context stores only\n" +
			"the path. If you give - as the password or token file, the secret is read from standard input and stored in the\n" +
			"context. The context also stores the flags for a schema registry.",
		Example: "  trunkline context add test 10.0.0.7\n  trunkline context add prod tls://mq.example.com --ca-file ca.pem --user alice\n" +
			"  trunkline user add shop --token | trunkline context add shop 10.0.0.7 --token-file -",
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withContexts(func(s profile.Store, args []string) error { return a.addContext(cmd.Context(), s, args, description) })(cmd, args)
		},
	}
	add.Flags().StringVar(&description, "description", "", "a `TEXT` that ls shows")
	a.shell.DeclareRegistry(add)
	var yes bool
	rm := &cobra.Command{
		Use: "rm NAME [--yes]", Short: "Delete a context", Args: shell.ArgCount(1, 1), DisableFlagsInUseLine: true, ValidArgsFunction: a.shell.CompleteContexts,
	}
	rm.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		return a.withContexts(func(s profile.Store, args []string) error {
			if err := a.shell.Confirm(cmd.Context(), yes, "Delete the context "+args[0]+"?"); err != nil {
				return err
			}
			return a.removeContext(s, args[0])
		})(cmd, args)
	}
	cmd.AddCommand(add, rm, &cobra.Command{
		Use: "ls", Short: "List the contexts", Args: shell.ArgCount(0, 0), RunE: a.withContexts(a.listContexts),
	}, &cobra.Command{
		Use: "show [NAME]", Short: "Show a context, or the one that is selected", Args: shell.ArgCount(0, 1),
		RunE: a.withContexts(a.showContext), ValidArgsFunction: a.shell.CompleteContexts,
	}, &cobra.Command{
		Use: "select NAME", Short: "Use a context by default", Args: shell.ArgCount(1, 1),
		RunE: a.withContexts(a.selectContext), ValidArgsFunction: a.shell.CompleteContexts,
	})
	return cmd
}

// withContexts opens the store for a command. A missing context is then a "not found" error, because the command is
// about it.
func (a *app) withContexts(do func(s profile.Store, args []string) error) func(*cobra.Command, []string) error {
	return func(_ *cobra.Command, args []string) error {
		a.shell.Begin()
		s, err := profile.Open(a.shell.Env)
		if err != nil {
			return shell.AsUsage(err)
		}
		for _, name := range args[:min(len(args), 1)] {
			if err := profile.CheckName(name); err != nil {
				return shell.AsUsage(err)
			}
		}
		return do(s, args)
	}
}

// contextJSON is a context as --json prints it.
type contextJSON struct {
	Name string `json:"name"`
	profile.Context
	Selected     bool   `json:"selected"`
	OverriddenBy string `json:"overridden_by,omitempty"` // the variable that commands use instead of the selected context
}

// overriding returns the environment variable because of which commands do not use the selected context; empty where they do.
func (a *app) overriding(selected string) string {
	if a.shell.Env("TRUNKLINE_URL") != "" {
		return "TRUNKLINE_URL"
	}
	if name := a.shell.Env("TRUNKLINE_CONTEXT"); name != "" && name != selected {
		return "TRUNKLINE_CONTEXT"
	}
	return ""
}

// noteOverriding says that the selected context is not used, and why.
func (a *app) noteOverriding(selected string) {
	if name := a.overriding(selected); name != "" {
		a.shell.Note("commands use %s=%s instead, as long as it is set in this shell; unset %s to use the context",
			name, trunkline.RedactURL(a.shell.Env(name)), name)
	}
}

func (a *app) addContext(ctx context.Context, s profile.Store, args []string, description string) error {
	login, err := a.shell.Server.ToSave(args[1], shell.Interruptible(ctx, a.shell.Stdin), a.shell.Prompt(ctx))
	if err != nil {
		return shell.AsUsage(err)
	}
	registry, err := a.shell.RegistryToSave()
	if err != nil {
		return shell.AsUsage(err)
	}
	added := profile.Context{URL: args[1], Description: description, Login: login, Registry: registry}
	if err := s.Add(args[0], added); err != nil {
		return err
	}
	if a.shell.JSON {
		return a.shell.PrintJSON(contextJSON{Name: args[0], Context: added.Redacted()})
	}
	_, err = fmt.Fprintf(a.shell.Out, "context %s is %s\n", args[0], added.Redacted().URL)
	return err
}

func (a *app) removeContext(s profile.Store, name string) error {
	selected, err := s.Remove(name)
	if err != nil {
		return err
	}
	if a.shell.JSON {
		return a.shell.PrintJSON(map[string]any{"name": name, "selected": selected})
	}
	fmt.Fprintf(a.shell.Out, "context %s is deleted\n", name)
	if selected {
		a.shell.Note("it was the selected one; none is selected now")
	}
	return nil
}

func (a *app) listContexts(s profile.Store, _ []string) error {
	names, err := s.Names()
	if err != nil {
		return err
	}
	selected, err := s.Selected()
	if err != nil {
		return err
	}
	all := []contextJSON{}
	faults := error(nil)
	for _, name := range names {
		c, err := s.Get(name)
		if err != nil {
			faults = errors.Join(faults, err)
			continue
		}
		all = append(all, contextJSON{Name: name, Context: c.Redacted(), Selected: name == selected})
	}
	if a.shell.JSON {
		return errors.Join(a.shell.PrintJSON(map[string]any{"contexts": all}), faults)
	}
	w := a.shell.Table()
	w.Row("CONTEXT", "SELECTED", "URL", "DESCRIPTION")
	for _, c := range all {
		mark := ""
		if c.Selected {
			mark = "yes"
		}
		w.Row(c.Name, mark, c.URL, c.Description)
	}
	return errors.Join(w.Flush(), faults)
}

func (a *app) showContext(s profile.Store, args []string) error {
	selected, err := s.Selected()
	if err != nil {
		return err
	}
	name := selected
	if len(args) == 1 {
		name = args[0]
	}
	if name == "" {
		return fmt.Errorf("%w is selected; trunkline context select NAME selects one", profile.ErrUnknown)
	}
	c, err := s.Get(name)
	if err != nil {
		return err
	}
	c = c.Redacted()
	if a.shell.JSON {
		shown := contextJSON{Name: name, Context: c, Selected: name == selected}
		if shown.Selected {
			shown.OverriddenBy = a.overriding(selected)
		}
		return a.shell.PrintJSON(shown)
	}
	fmt.Fprintf(a.shell.Out, "%s  %s\n", name, c.URL)
	if c.Description != "" {
		fmt.Fprintln(a.shell.Out, c.Description)
	}
	fmt.Fprint(a.shell.Out, c.Login)
	if c.Registry.URL != "" {
		fmt.Fprintf(a.shell.Out, "\nschema registry  %s\n%s", c.Registry.URL, c.Registry.Login)
	}
	if len(args) == 0 {
		a.noteOverriding(selected)
	}
	return nil
}

func (a *app) selectContext(s profile.Store, args []string) error {
	if err := s.Select(args[0]); err != nil {
		return err
	}
	if a.shell.JSON {
		c, err := s.Get(args[0])
		if err != nil {
			return err
		}
		return a.shell.PrintJSON(contextJSON{Name: args[0], Context: c.Redacted(), Selected: true, OverriddenBy: a.overriding(args[0])})
	}
	if a.overriding(args[0]) != "" {
		fmt.Fprintf(a.shell.Out, "context %s is selected\n", args[0])
		a.noteOverriding(args[0])
		return nil
	}
	_, err := fmt.Fprintf(a.shell.Out, "context %s is used from now on\n", args[0])
	return err
}
