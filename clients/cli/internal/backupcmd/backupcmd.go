// Package backupcmd contains the commands that back up a running server or cluster, and restore it. FORMAT.md describes
// the files.
package backupcmd

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

type commands struct{ *shell.Shell }

// Commands returns backup and restore.
func Commands(sh *shell.Shell) []*cobra.Command {
	s := &commands{sh}
	return []*cobra.Command{s.backupCommand(), s.restoreCommand()}
}

// summary is the result of both commands.
type summary struct {
	Directory string    `json:"directory"`
	Run       int       `json:"run"`
	Began     time.Time `json:"began"` // of the backup
	Topics    int       `json:"topics"`
	Groups    int       `json:"groups"`
	Users     int       `json:"users"`
	Records   int64     `json:"records"` // that this command has copied
	Bytes     int64     `json:"bytes"`
	Seconds   float64   `json:"seconds"`
	Missed    []missed  `json:"missed"`
	Notes     []string  `json:"notes"`
}

// notDirectory matches what other programs take for standard output, a URL or another host. It matches neither a drive
// of Windows nor a name with a time of day.
var notDirectory = regexp.MustCompile(`^-?$|^[^/\\]{2,}:(\D|$)|^[^/\\]+@[^/\\]+:`)

func (s *commands) backupCommand() *cobra.Command {
	b := &backingUp{}
	var list bool
	backUp := s.Dialled(func(ctx context.Context, c *trunkline.Client, args []string) error {
		b.start(s.Shell, args[0])
		return s.report(&b.task, b.run(ctx, c), "Backed up %s, %s and %s to %s as run %d")
	})
	cmd := &cobra.Command{
		Use: "backup DIR", Short: "Back up a running server or cluster", Args: shell.ArgCount(1, 1), ValidArgsFunction: completeDir,
		Long: `Copy topics, records, groups, streams and users to a directory. The backup contains everything that was acknowledged
when the command started. If the server has users, run the command as an administrator, or as a user with the rule
that this command adds: trunkline acl add USER backup cluster

Backups are incremental: each later run copies only new data, and an interrupted run resumes. Earlier runs can still
be restored, so the directory grows until you delete them with --keep.`,
		Example: "  trunkline backup /mnt/backup/trunkline\n" +
			"  trunkline backup /mnt/backup/trunkline --keep 7 --verify\n  trunkline backup /mnt/backup/trunkline --list",
		PreRunE: func(cmd *cobra.Command, args []string) error {
			if notDirectory.MatchString(args[0]) {
				return shell.Usage("%q is not a directory of this machine; back up to one, and copy it from there. "+
					"If it is one, begin its name with ./", args[0])
			}
			if list && cmd.Flags().Changed("keep") {
				return shell.Usage("--list deletes nothing; leave out --keep")
			}
			if b.keep < 1 && cmd.Flags().Changed("keep") {
				return shell.Usage("--keep must be 1 or more")
			}
			return s.checkWait(b.wait)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if list {
				s.Begin()
				return s.listRuns(args[0], b.verify)
			}
			return backUp(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&list, "list", false, "list the runs in DIR without contacting a server; with --verify, also check their files")
	cmd.Flags().IntVar(&b.keep, "keep", 0, "afterwards, delete all but the newest `N` runs (default: keep all)")
	cmd.Flags().BoolVar(&b.verify, "verify", false, "also check the files that this run reuses from earlier runs, and copy corrupt files again")
	cmd.Flags().BoolVar(&b.skipsInactive, "skip-inactive", false,
		"succeed although a standby's kept copies and the topics of an incomplete restore are left out")
	cmd.Flags().BoolVar(&b.allowsSplit, "allow-split", false, "back up a standby although it may "+splitRisk)
	b.declareWait(cmd)
	return cmd
}

func (s *commands) restoreCommand() *cobra.Command {
	r := &restoring{}
	cmd := &cobra.Command{
		Use: "restore DIR", Short: "Restore a backup into a running server or cluster", Args: shell.ArgCount(1, 1), ValidArgsFunction: completeDir,
		Long: `Create the topics, groups, streams and users in a backup. Records keep their offsets and timestamps. You can restore
into a different server or cluster, with any number of brokers. If the server has users, you must run the command as
an administrator.

Nothing is overwritten: an existing topic is an error, and existing groups and users are kept. Clients see the topics
when all of them are complete. After an interruption, run the same command again.

A tiered topic may already exist if you took it over with trunkline tier takeover. The restore then adds the backup's
groups and the records that were never uploaded. A restore never takes a topic over from the cluster that owns it.`,
		Example: "  trunkline restore /mnt/backup/trunkline\n  trunkline restore /mnt/backup/trunkline --topic orders --run 3",
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			for _, pair := range r.settings {
				if key, _, ok := strings.Cut(pair, "="); !ok {
					return shell.Usage("--set %q is not KEY=VALUE", pair)
				} else if key == "partitions" || strings.HasPrefix(key, "partitioner") || key == "storage" {
					return shell.Usage("a restore cannot change the setting %s; leave it out", key)
				}
			}
			if r.number < 1 && cmd.Flags().Changed("run") {
				return shell.Usage("--run must be 1 or more")
			}
			return s.checkWait(r.wait)
		},
		RunE: s.Dialled(func(ctx context.Context, c *trunkline.Client, args []string) error {
			r.start(s.Shell, args[0])
			return s.report(&r.task, r.run(ctx, c), "Restored %s, %s and %s from %s, run %d")
		}),
	}
	cmd.Flags().StringArrayVar(&r.patterns, "topic", nil, "restore only the topics that match `NAME`, with their groups and without users; repeatable")
	cmd.Flags().IntVar(&r.number, "run", 0, "restore the run with the number `N`, as trunkline backup --list shows it (default: the newest)")
	cmd.Flags().StringArrayVar(&r.settings, "set", nil, "override a topic setting, `KEY=VALUE`, such as replicas=3; repeatable")
	cmd.Flags().BoolVar(&r.noUsers, "no-users", false, "do not restore users")
	r.declareWait(cmd)
	_ = cmd.RegisterFlagCompletionFunc("topic", completeTopic) // fails only for a flag that does not exist
	_ = cmd.RegisterFlagCompletionFunc("run", completeRun)
	_ = cmd.RegisterFlagCompletionFunc("set", cobra.NoFileCompletions)
	return cmd
}

func (s *commands) checkWait(wait time.Duration) error {
	if wait < time.Second {
		return shell.Usage("--wait must be 1s or more")
	}
	return nil
}

// report prints the notes of a command, and its result unless it has failed.
func (s *commands) report(t *task, err error, format string) error {
	t.clearLine()
	sum := &t.summary
	sum.Seconds = time.Since(t.started).Seconds()
	if err == nil && s.JSON {
		sum.Missed, sum.Notes = append([]missed{}, sum.Missed...), append([]string{}, sum.Notes...) // never null
		return s.PrintJSON(sum)
	}
	if !s.JSON {
		for _, m := range sum.Missed {
			s.Note("%s/%d: the offsets %d to %d were deleted before they were copied", m.Topic, m.Partition, m.From, m.To-1)
		}
		for _, note := range sum.Notes {
			s.Note("%s", note)
		}
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(s.Out, format+" of %s.\nCopied %s (%s) in %.1f s.\n", count(sum.Topics, "topic"), count(sum.Groups, "group"), count(sum.Users, "user"),
		sum.Directory, sum.Run, sum.Began.Format(time.RFC3339), count(sum.Records, "record"), size(sum.Bytes), sum.Seconds)
	return err
}

func count[N int | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func size(bytes int64) string { return humanize.IBytes(uint64(bytes)) }

func completeDir(_ *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveFilterDirs
}

// completeTopic completes the topics of the newest run.
func completeTopic(_ *cobra.Command, args []string, begun string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
	for _, path := range args {
		if d := (&directory{path: path}); d.readIndex() == nil {
			if r, err := d.readRun(d.Newest); err == nil {
				for _, t := range r.Topics {
					if strings.HasPrefix(t.Name, begun) {
						names = append(names, t.Name)
					}
				}
			}
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
