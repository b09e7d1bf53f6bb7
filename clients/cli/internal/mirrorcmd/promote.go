package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// responsePatience is how long the request in flight may take after --wait has passed, so that its outcome is known.
	responsePatience = 15 * time.Second
	reasonsShownMax  = 10
)

type promotion struct {
	shell   *shell.Shell
	options trunkline.PromoteOptions
	wait    time.Duration
	reasons []string // of the previous response
}

func (cs commands) promoteCommand() *cobra.Command {
	p := &promotion{shell: cs.shell}
	cmd := &cobra.Command{
		Use: "promote NAME [TOPIC...] [--force] [--wait DURATION]", Short: "Wait until the copies are complete, and make them writable",
		Long: "Wait until the copies of a mirror are complete, and make them writable. Stop the source's producers and consumers\n" +
			"first. Without a TOPIC, the command promotes all topics. In a TOPIC, * matches any characters. If the mirror has\n" +
			"refused a selected topic, the command promotes nothing without --force.\n\n" +
			"A promotion cannot be undone. If the command is interrupted, repeat it.",
		Example: "  trunkline mirror promote old\n  trunkline mirror promote old orders 'billing.*' --wait 5m",
		Args:    shell.ArgCount(1, math.MaxInt), ValidArgsFunction: cs.completeNameAndTopics, DisableFlagsInUseLine: true,
		RunE: cs.shell.Dialled(p.run, trunkline.WithHooks(cs.shell.ConnectionHooks("", "the promotion"))),
	}
	cmd.Flags().StringArrayVar(&p.options.Topics, "topic", nil, "promote this `TOPIC`, like an argument; can be repeated")
	cmd.Flags().BoolVar(&p.options.Force, "force", false, "promote the copies as they are, skip refused topics, and report what may be missing")
	cmd.Flags().DurationVar(&p.wait, "wait", 0, "give up after about this `DURATION` (default: no limit)")
	_ = cmd.RegisterFlagCompletionFunc("topic", cs.completeNameAndTopics) // fails only for a flag that does not exist
	return cmd
}

func (p *promotion) run(ctx context.Context, c *trunkline.Client, args []string) error {
	if p.wait < 0 {
		return shell.Usage("--wait %v is negative", p.wait)
	}
	begin := time.Now()
	expired := fmt.Errorf("the promotion is incomplete after %v; repeat the command to continue it", p.wait)
	if p.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, p.wait+responsePatience, expired)
		defer cancel()
	}
	p.options.Topics = append(p.options.Topics, args[1:]...)
	p.options.Waiting = func(reasons []string) error {
		p.printReasons(ctx, c, args[0], reasons)
		if p.wait > 0 && time.Since(begin) >= p.wait {
			return expired
		}
		return nil
	}
	result, err := c.PromoteMirror(ctx, args[0], p.options)
	if len(result.Promoted) == 0 && len(result.Waiting) == 0 && len(result.Warnings) == 0 {
		return err
	}
	if p.shell.JSON {
		return cmp.Or(err, p.shell.PrintJSON(result))
	}
	for _, topic := range result.Promoted {
		fmt.Fprintln(p.shell.Out, "promoted "+topic)
	}
	for _, warning := range result.Warnings {
		p.shell.Note("warning: %s", warning)
	}
	return err
}

// printNewReasons prints the reasons that the previous response did not have, and reports whether it has printed any.
func printNewReasons(sh *shell.Shell, name string, previous, reasons []string) bool {
	changed := slices.DeleteFunc(slices.Clone(reasons), func(reason string) bool { return slices.Contains(previous, reason) })
	if len(changed) == 0 || sh.JSON {
		return false
	}
	if more := len(changed) - reasonsShownMax; more > 0 {
		changed = append(changed[:reasonsShownMax], fmt.Sprintf("and %d more, which trunkline mirror info %s shows", more, errcode.Quote(name)))
	}
	sh.Note("waiting: %s", strings.Join(changed, "\nwaiting: "))
	return true
}

func (p *promotion) printReasons(ctx context.Context, c *trunkline.Client, name string, reasons []string) {
	hasPrinted := printNewReasons(p.shell, name, p.reasons, reasons)
	p.reasons = reasons
	if !hasPrinted {
		return
	}
	if m, err := c.MirrorInfo(ctx, name); err == nil && m.Error != "" && !p.options.Force {
		p.shell.Note("hint: if the source is permanently unavailable, --force promotes the copies as they are, without the records that they lack")
	}
}
