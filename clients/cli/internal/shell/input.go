package shell

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
)

// AskSecret reads a line from the terminal without showing it. ok is false if standard input is no terminal.
func (sh *Shell) AskSecret(ctx context.Context, question string) (secret string, ok bool, _ error) {
	in, ok := FileOf(sh.Stdin)
	if !ok || !platform.IsTerminal(in) {
		return "", false, nil
	}
	restore, err := platform.HideInput(in)
	if err != nil {
		return "", true, fmt.Errorf("turn off the terminal's echo: %w", err)
	}
	defer restore()
	fmt.Fprint(sh.Stderr, question)
	secret, err = bufio.NewReader(Interruptible(ctx, sh.Stdin)).ReadString('\n')
	fmt.Fprintln(sh.Stderr)
	if errors.Is(err, io.EOF) {
		return "", true, nil
	}
	return strings.TrimRight(secret, "\r\n"), true, err
}

// Prompt returns AskSecret for package target.
func (sh *Shell) Prompt(ctx context.Context) target.Prompt {
	return func(question string) (string, bool, error) { return sh.AskSecret(ctx, question) }
}

// Confirm asks on a terminal before a destructive action. Without a terminal, the command itself is the confirmation.
func (sh *Shell) Confirm(ctx context.Context, yes bool, question string) error {
	if !sh.asks(yes) {
		return nil
	}
	sh.Out.Flush()
	fmt.Fprintf(sh.Stderr, "%s [y/N] ", question)
	answer, err := bufio.NewReader(Interruptible(ctx, sh.Stdin)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the answer: %w", err)
	}
	if s := strings.ToLower(strings.TrimSpace(answer)); s != "y" && s != "yes" {
		return errors.New("not confirmed; nothing was changed")
	}
	return nil
}

// ConfirmSame works like Confirm for an action on a topic or group. identify returns its id. It fails if the name has
// another id after the answer, because the user has then confirmed something else.
func (sh *Shell) ConfirmSame(ctx context.Context, yes bool, question string, identify func() string) error {
	if !sh.asks(yes) {
		return nil
	}
	before := identify()
	if err := sh.Confirm(ctx, yes, question); err != nil {
		return err
	}
	if now := identify(); now != before && now != "" {
		return errors.New("it was created again while the question was open; nothing was changed")
	}
	return nil
}

func (sh *Shell) asks(yes bool) bool {
	return !yes && sh.IsTerminal(sh.Stdin) && sh.IsTerminal(sh.Stderr)
}

// Choose asks on a terminal for the value of a flag that was not given. Without a terminal, its error lists the choices.
func (sh *Shell) Choose(ctx context.Context, flag string, choices []string) (string, error) {
	list := strings.Join(choices, ", ")
	in := bufio.NewReader(Interruptible(ctx, sh.Stdin))
	for sh.IsTerminal(sh.Stdin) && sh.IsTerminal(sh.Stderr) {
		fmt.Fprintf(sh.Stderr, "Choose a %s (%s): ", flag, list)
		answer, err := in.ReadString('\n')
		if err != nil {
			return "", fmt.Errorf("read the answer: %w", err)
		}
		if choice := strings.TrimSpace(answer); slices.Contains(choices, choice) {
			return choice, nil
		}
	}
	return "", Usage("choose a %s with --%[1]s: %s", flag, list)
}

// Interruptible makes reads of a file end with ctx. Other readers are left as they are.
func Interruptible(ctx context.Context, in io.Reader) io.Reader {
	if f, ok := in.(*os.File); ok {
		return platform.NewInput(ctx, f)
	}
	return in
}
