package topiccmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

func (cs *commands) compactCommand() *cobra.Command {
	var noWait bool
	cmd := &cobra.Command{
		Use: "compact NAME [--no-wait]", Short: "Run log compaction for a topic now", DisableFlagsInUseLine: true,
		Long: "Free the space of replaced records in a topic with cleanup=compact, or of removed messages in a stream. The server\n" +
			"also does this automatically. The command waits for all replicas, and fails if one is unavailable, or if an open\n" +
			"transaction or duplicate.window holds records back. If you interrupt the command, compaction continues.",
		Args: shell.ArgCount(1, 1), ValidArgsFunction: cs.shell.CompleteTopics,
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			return cs.compactTopic(ctx, c, args[0], !noWait)
		}),
	}
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "only start the cleaner; topic info shows its state")
	return cmd
}

// compactedJSON is the result of topic compact.
type compactedJSON struct {
	Topic       string `json:"topic"`
	Done        bool   `json:"done"`
	BytesBefore int64  `json:"bytes_before"`
	Bytes       int64  `json:"bytes"`
}

func (cs *commands) compactTopic(ctx context.Context, c *trunkline.Client, name string, wait bool) error {
	t, err := c.TopicInfo(ctx, name)
	if err == nil {
		err = c.CompactTopic(ctx, name)
	}
	if err != nil {
		return err
	}
	r := compactedJSON{Topic: name}
	before := t
	unanswered := 0
	_, r.BytesBefore = table.Held(asAnswer(t))
	pauses := backoff.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
	for try := 1; wait && !r.Done; try++ {
		if err := pauses.Wait(ctx, try); err != nil {
			return err
		}
		t, err = c.TopicInfo(ctx, name)
		if err != nil {
			return err
		}
		unanswered = max(unanswered, countUnanswered(t)) // a broker that has returned may have forgotten the request
		r.Done = !slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool {
			return p.Cleaning != nil && (p.Cleaning.State == "waiting" || p.Cleaning.State == "running")
		})
	}
	if err := cleaningFailure(t); wait && err != nil {
		return err
	}
	if n := table.CountOffline(asAnswer(t)); wait && n > 0 {
		return fmt.Errorf("%d partitions of %s are offline, and were not cleaned: %w", n, name, trunkline.ErrUnavailable)
	}
	if unanswered > 0 {
		return fmt.Errorf("%d replicas of %s may not be compacted, because their brokers did not answer; repeat the command when all brokers run: %w",
			unanswered, name, trunkline.ErrUnavailable)
	}
	if err := heldBack(before, t); wait && err != nil {
		return err
	}
	_, r.Bytes = table.Held(asAnswer(t))
	switch {
	case cs.shell.JSON:
		return cs.shell.PrintJSON(r)
	case wait:
		_, err = fmt.Fprintf(cs.shell.Out, "compacted %s from %s to %s\n", name, humanize.IBytes(uint64(r.BytesBefore)), humanize.IBytes(uint64(r.Bytes)))
	default:
		_, err = fmt.Fprintf(cs.shell.Out, "started the cleaner for %s\n", name)
	}
	return err
}

// heldBack returns an error if the compaction has skipped records, because of their message ids or an open transaction.
func heldBack(before, after *trunkline.Topic) error {
	for id, p := range before.Partitions[:min(len(before.Partitions), len(after.Partitions))] {
		now := after.Partitions[id]
		if now.Cleaning != nil && now.Cleaning.Postponed {
			return fmt.Errorf("the newest records of %s/%d are not compacted, because they are younger than duplicate.window; "+
				"repeat the command after that time", after.Name, p.Partition)
		}
		if p.Log != nil && now.Log != nil && p.Delayed > 0 && now.HighWatermark == p.HighWatermark {
			return fmt.Errorf("%s/%d is not compacted from offset %d on, because of an open transaction; "+
				"repeat the command when it has ended, which trunkline transaction ls shows", after.Name, p.Partition, p.HighWatermark)
		}
	}
	return nil
}

// countUnanswered returns the number of replicas whose cleaning state is unknown.
func countUnanswered(t *trunkline.Topic) (n int) {
	for _, p := range t.Partitions {
		if p.Cleaning != nil {
			n += p.Cleaning.Unanswered
		}
	}
	return n
}

// cleaningFailure returns the error of the first partition whose last pass has failed, or nil.
func cleaningFailure(t *trunkline.Topic) error {
	for _, p := range t.Partitions {
		if p.Cleaning != nil && p.Cleaning.Error != "" {
			return fmt.Errorf("%s/%d is not cleaned: %s", t.Name, p.Partition, p.Cleaning.Error)
		}
	}
	return nil
}
