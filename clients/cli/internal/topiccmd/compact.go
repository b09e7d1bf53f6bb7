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
	"github.com/trunkline-mq/trunkline/internal/backoff"
)

func (cs *commands) compactCommand() *cobra.Command {
	var noWait bool
	cmd := &cobra.Command{
		Use: "compact NAME [--no-wait]", Short: "Run log compaction for a topic now", DisableFlagsInUseLine: true,
		Long: "Free the space of replaced records in a topic with cleanup=compact, or of removed messages in a stream. The server\n" +
			"also does this automatically. The command waits for all replicas on running brokers. If you interrupt the command,\n" +
			"compaction continues.",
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
	Unanswered  int    `json:"unanswered_replicas,omitempty"` // they may not be cleaned yet
}

func (cs *commands) compactTopic(ctx context.Context, c *trunkline.Client, name string, wait bool) error {
	t, err := c.TopicInfo(ctx, name)
	if err == nil {
		err = c.CompactTopic(ctx, name)
	}
	if err != nil {
		return err
	}
	r := compactedJSON{Topic: name, Unanswered: countUnanswered(t)}
	_, r.BytesBefore = held(t)
	pauses := backoff.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
	for try := 1; wait && !r.Done; try++ {
		if err := pauses.Wait(ctx, try); err != nil {
			return err
		}
		t, err = c.TopicInfo(ctx, name)
		if err != nil {
			return err
		}
		r.Unanswered = max(r.Unanswered, countUnanswered(t)) // a broker that has returned may have missed the request
		r.Done = !slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool {
			return p.Cleaning != nil && (p.Cleaning.State == "waiting" || p.Cleaning.State == "running")
		})
	}
	if err := cleaningFailure(t); wait && err != nil {
		return err
	}
	if n := countOffline(t); wait && n > 0 {
		return fmt.Errorf("%d partitions of %s are offline, and were not cleaned: %w", n, name, trunkline.ErrUnavailable)
	}
	_, r.Bytes = held(t)
	if r.Unanswered > 0 {
		cs.shell.Note("Replicas that may not be compacted, because their brokers did not answer: %d. Repeat the command when all brokers run.", r.Unanswered)
	}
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
