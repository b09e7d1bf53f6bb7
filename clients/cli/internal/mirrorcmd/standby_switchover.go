package mirrorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	switchoverWaitDefault = 5 * time.Minute
	switchoverLimits      = "a retry across the switch can be stored twice, and unacknowledged deliveries repeat; " +
		"bridges miss the core NATS messages that arrive meanwhile, and streams may not republish their last messages"
	resumeWarning = "copied groups and users that the source lacks are kept, and the others are replaced by the source's state, which may be older"
)

type switchover struct {
	shell   *shell.Shell
	options trunkline.SwitchoverOptions
	primary target.Flags // only Server and Context are flags
	wait    time.Duration
}

func (cs commands) switchoverCommand() *cobra.Command {
	s := &switchover{shell: cs.shell}
	cmd := &cobra.Command{
		Use:   "switchover NAME [--primary URL | --primary-context NAME] [--dry-run] [--force] [--abandon] [--wait DURATION]",
		Short: "Make a standby the primary, and the primary its standby",
		Long: "Make a standby the primary, and the primary its standby. Send the command to the standby, and name its mirror. The\n" +
			"command checks both clusters, fences the primary, waits for the copy and promotes the standby. After a forced\n" +
			"promotion, it fences the former primary, and reports the records that only that cluster has.\n\n" +
			"You must be an administrator of both clusters. By default, the command connects to the mirror's source with the same\n" +
			"login and TLS settings. If the command is interrupted, the primary may stay fenced: repeat it, or add --abandon.\n\n" +
			"Limits: " + switchoverLimits + ".",
		Example: "  trunkline mirror switchover primary -s standby:8765 --dry-run\n" +
			"  trunkline mirror switchover primary --context west --primary-context east\n" +
			"  trunkline mirror switchover primary -s standby:8765 --abandon",
		Args: shell.ArgCount(1, 1), ValidArgsFunction: cs.completeName, DisableFlagsInUseLine: true, SuggestFor: []string{"failover"},
		PreRunE: s.checkFlags, RunE: cs.shell.Dialled(s.run, s.hooks()),
	}
	cmd.Flags().StringVar(&s.primary.Server, "primary", "", "`URL` of the present primary; default is the mirror's source")
	cmd.Flags().StringVar(&s.primary.Context, "primary-context", "", "`NAME` of the context for the present primary")
	cmd.Flags().BoolVar(&s.options.DryRun, "dry-run", false, "make all checks and print the steps, but change nothing")
	cmd.Flags().BoolVar(&s.options.Force, "force", false, "accept old transactions, and owners and consumers that are not copied")
	cmd.Flags().BoolVar(&s.options.Abandon, "abandon", false, "end an incomplete switchover, and lift the fence of the primary")
	cmd.Flags().DurationVar(&s.wait, "wait", switchoverWaitDefault, "give up after this `DURATION`; 0 means no limit")
	_ = cmd.RegisterFlagCompletionFunc("primary-context", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return cs.shell.CompleteContexts(cmd, nil, begun)
	}) // it fails only for a flag that does not exist
	return cmd
}

func (s *switchover) hooks() trunkline.Option {
	return trunkline.WithHooks(s.shell.ConnectionHooks("", "the switchover"))
}

func (s *switchover) checkFlags(*cobra.Command, []string) error {
	if s.primary.Server != "" && s.primary.Context != "" {
		return shell.Usage("--primary and --primary-context both name a server; leave one of them out")
	}
	if s.wait < 0 {
		return shell.Usage("--wait %v is negative", s.wait)
	}
	return nil
}

// dialPrimary connects to the other cluster, and completes s.primary to the flags with which further commands reach it.
func (s *switchover) dialPrimary(ctx context.Context, c *trunkline.Client, name string) (*trunkline.Client, error) {
	m, err := c.MirrorInfo(ctx, name)
	if err != nil {
		return nil, err
	}
	var to *target.Target
	switch {
	case m.Standby == nil:
		return nil, shell.Usage("mirror %s does not have the option trunkline; use trunkline mirror promote", name)
	case s.primary.Server+s.primary.Context != "":
		if to, err = s.shell.Server.Second(s.primary.Server, s.primary.Context, s.shell.Env, s.shell.Prompt(ctx)); err != nil {
			return nil, shell.AsUsage(err)
		}
	case m.Source == "":
		return nil, shell.Usage("no running broker has the source of mirror %s in its configuration; name it with --primary", name)
	default:
		s.primary.Server = strings.ReplaceAll(m.Source, " ", "")
		to = &target.Target{URL: s.primary.Server, Options: []trunkline.Option{trunkline.WithLoginOf(c)}}
	}
	if s.primary.Context == "" {
		s.primary.Login = s.shell.Server.Login
	}
	other, err := shell.Dial(ctx, to, s.hooks())
	if err != nil {
		s.note("hint: --primary or --primary-context names the other cluster and its login; " +
			"if that cluster is lost, see docs/guides/standby.md#fail-over-after-a-disaster")
		return nil, fmt.Errorf("the other cluster: %w", err)
	}
	return other, nil
}

func (s *switchover) note(text string) {
	if !s.shell.JSON {
		s.shell.Note("%s", text)
	}
}

func (s *switchover) run(interruptible context.Context, c *trunkline.Client, args []string) error {
	ctx := interruptible
	if s.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, s.wait, fmt.Errorf("it is incomplete after %v", s.wait))
		defer cancel()
	}
	other, err := s.dialPrimary(ctx, c, args[0])
	if err != nil {
		return err
	}
	defer other.Close()
	s.note("note: " + switchoverLimits)
	var lastStep string
	var lastReasons []string
	s.options.Progress = func(step string, reasons []string) {
		if step != lastStep {
			s.note("step: " + step)
		}
		printNewReasons(s.shell, args[0], lastReasons, reasons)
		lastStep = step
		lastReasons = reasons
	}
	result, err := c.SwitchOver(ctx, args[0], other, s.options)
	switch {
	case err == nil:
	case errors.Is(err, trunkline.ErrDiverged):
		err = fmt.Errorf("%w; save their records, and then delete these topics there, so that it copies them again", err)
	case interruptible.Err() != nil:
		return errors.New(err.Error()) // the shell does not print an error that wraps the interruption, but a fence may remain
	default:
		return err
	}
	return cmp.Or(s.print(result), err)
}

func (s *switchover) print(r trunkline.Switchover) error {
	there := s.primary.Text()
	if s.shell.JSON {
		for i, d := range r.Differences {
			if d.Save != "" {
				r.Differences[i].Save += there
			}
		}
		return s.shell.PrintJSON(struct {
			trunkline.Switchover
			DryRun bool   `json:"dry_run,omitempty"`
			Limits string `json:"limits"`
		}{r, s.options.DryRun, switchoverLimits})
	}
	fmt.Fprintln(s.shell.Out, s.summary(r))
	for _, text := range slices.Concat(describeKept(r.Kept, s.shell.Server.Text()), describeKept(r.PeerKept, there)) {
		fmt.Fprintln(s.shell.Out, "kept: "+text)
	}
	for _, text := range describeDifferences(r.Differences, there) {
		fmt.Fprintln(s.shell.Out, "difference: "+text)
	}
	for _, warning := range r.Warnings {
		s.note("warning: " + warning)
	}
	return nil
}

func (s *switchover) summary(r trunkline.Switchover) string {
	const done = "this cluster is the primary, and the other cluster is its standby"
	switch {
	case len(r.Steps) == 0 && s.options.Abandon:
		return "nothing to abandon: the other cluster is not fenced"
	case len(r.Steps) == 0:
		return "already done: " + done
	case s.options.DryRun && len(r.Differences) > 0:
		return "nothing was changed; the command would take these steps, and then exit with 1 because of the differences below:\n  " +
			strings.Join(r.Steps, "\n  ")
	case s.options.DryRun:
		return "the checks have passed, and nothing was changed; the command would:\n  " + strings.Join(r.Steps, "\n  ")
	case s.options.Abandon:
		return "abandoned: the other cluster is the primary, and accepts writes again"
	case r.RefusedSeconds > 0:
		return fmt.Sprintf("switched over: %s; writes were refused for %.1f s", done, r.RefusedSeconds)
	}
	return "switched over: " + done
}

// describeKept describes the copies of deleted topics. The parameter server has the flags that name their cluster.
func describeKept(topics []string, server string) (lines []string) {
	for _, topic := range topics {
		lines = append(lines, fmt.Sprintf("topic %s is the read-only copy of a deleted topic; delete it with trunkline topic rm %s%s",
			words.Name(topic), errcode.Quote(topic), server))
	}
	return lines
}

// describeDifferences works like describeKept for the topics of a former primary.
func describeDifferences(all []trunkline.Difference, server string) (lines []string) {
	for _, d := range all {
		topic := "topic " + words.Name(d.Topic)
		if len(d.Partitions) == 0 {
			lines = append(lines, topic+" does not continue at the new primary")
		}
		for _, p := range d.Partitions {
			lines = append(lines, topic+", "+words.Difference(p))
		}
		if d.Save != "" {
			lines = append(lines, topic+": save these records with "+d.Save+server)
		}
	}
	return lines
}

func (cs commands) resumeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "resume NAME", Short: "Let a stopped standby follow its primary as that is now",
		Long: "Let a standby follow its primary again, after a restore or a metadata recovery of the primary has stopped the mirror.\n" +
			"The standby may have newer data than the primary, so consider stopping the primary and failing over instead.\n\n" +
			"After this command, " + strings.Replace(resumeWarning, "replaced by ", "replaced by\n", 1) + ".",
		Example: "  trunkline mirror resume primary -s standby:8765",
		Args:    shell.ArgCount(1, 1), ValidArgsFunction: cs.completeName, RunE: cs.shell.Connected(cs.resume),
	}
}

func (cs commands) resume(ctx context.Context, c *trunkline.Client, args []string) error {
	if err := c.ResumeMirror(ctx, args[0]); err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(map[string]any{"mirror": args[0], "warnings": []string{resumeWarning}})
	}
	fmt.Fprintln(cs.shell.Out, "resumed mirror "+args[0])
	cs.shell.Note("warning: %s", resumeWarning)
	return nil
}
