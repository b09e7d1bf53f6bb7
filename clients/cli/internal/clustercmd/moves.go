package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	// watchPause is the pause between two requests of a command that waits.
	watchPause = 300 * time.Millisecond
	// watchPatience is how long such a command goes on without an answer.
	watchPatience = time.Minute
	// noteEvery is the time between two lines of progress without a terminal.
	noteEvery = 10 * time.Second
	barWidth  = 30
)

func (s *commands) movesCommand() *cobra.Command {
	var of subject
	var wait bool
	cmd := &cobra.Command{
		Use: "moves [ID | TOPIC/PARTITION]", Short: "Show pending replica moves",
		Long: "Show all pending replica moves, or only the moves of one broker or partition. The output also lists partitions that\n" +
			"should move but cannot.",
		Example: "  trunkline cluster moves\n  trunkline cluster moves 4 --wait",
	}
	s.takeSubject(cmd, &of)
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the moves have finished")
	cmd.RunE = s.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
		moves, err := c.Moves(ctx, of.text)
		if err == nil {
			err = s.printMoves(moves, false)
		}
		if err == nil && wait {
			_, err = s.awaitMoves(ctx, c, of.text, moves)
		}
		return err
	})
	return cmd
}

func nameOfObstacle(o trunkline.Obstacle) string { return fmt.Sprintf("%s/%d", o.Topic, o.Partition) }

func sizeOf(n int64) string { return humanize.IBytes(uint64(n)) }

func (s *commands) printMoves(all *trunkline.Moves, dryRun bool) error {
	if s.JSON {
		return s.PrintJSON(all)
	}
	_, err := fmt.Fprint(s.Out, describeMoves(all, dryRun))
	return err
}

func describeMoves(all *trunkline.Moves, dryRun bool) string {
	var b strings.Builder
	t := table.New(&b)
	if all.Count == 0 {
		b.WriteString("no replicas need to move\n")
	} else {
		t.Row("PARTITION", "FROM", "TO", "TO COPY", "STATE")
		for _, m := range all.Moves[:min(len(all.Moves), table.PartitionsShown)] {
			t.Row(fmt.Sprintf("%s/%d", m.Topic, m.Partition), words.Brokers(m.From), words.Brokers(m.To), sizeOf(m.Bytes-m.Copied),
				strings.TrimSuffix(m.State+": "+m.Reason, ": "))
		}
		_ = t.Flush() // a strings.Builder accepts everything
		table.Printer{Out: &b}.NoteHidden(all.Count, jsonFlag)
		limit := "without a limit"
		if all.Rate > 0 {
			limit = fmt.Sprintf("at %s/s", sizeOf(all.Rate))
		}
		fmt.Fprintf(&b, "moves: %d; to copy: %s, in about %v %s\n", all.Count, sizeOf(all.Bytes-all.Copied), time.Duration(all.Seconds)*time.Second, limit)
	}
	describeObstacles(&b, "STUCK", all.Stuck, all.StuckCount)
	if all.Balance == "paused" {
		b.WriteString("automatic balancing pauses until a broker joins or leaves, or until trunkline cluster rebalance\n")
	}
	if dryRun {
		b.WriteString("this was a dry run; nothing was changed\n")
	}
	return b.String()
}

func describeObstacles(b *strings.Builder, head string, all []trunkline.Obstacle, count int) {
	if len(all) == 0 {
		return
	}
	t := table.New(b)
	t.Row(head, "REASON")
	for _, o := range all[:min(len(all), table.PartitionsShown)] {
		t.Row(nameOfObstacle(o), o.Reason)
	}
	_ = t.Flush() // a strings.Builder accepts everything
	table.Printer{Out: b}.NoteHidden(count, jsonFlag)
}

// watch calls look until it returns true. After an error that may pass, as when the broker ends, it connects again.
func (s *commands) watch(ctx context.Context, c *trunkline.Client, look func(*trunkline.Client) (done bool, _ error)) error {
	closeOwn := func() error { return nil }
	defer func() { _ = closeOwn() }()
	for answered := time.Now(); ; {
		done, err := look(c)
		refusal, isRefusal := errors.AsType[*trunkline.ServerError](err)
		switch {
		case err == nil && done:
			return nil
		case err == nil:
			answered = time.Now()
		case isRefusal && !refusal.Retriable(), time.Since(answered) > watchPatience:
			return err
		default:
			if next, err := s.Dial(ctx, trunkline.WithoutRetry()); err == nil {
				_ = closeOwn()
				c, closeOwn = next, next.Close
			}
		}
		if err := backoff.Sleep(ctx, watchPause); err != nil {
			return err
		}
	}
}

// awaitTrue retries a check until it gives an answer. If the answer is false, it returns the error otherwise.
func (s *commands) awaitTrue(ctx context.Context, c *trunkline.Client, otherwise error, is func(*trunkline.Client) (bool, error)) error {
	var ok bool
	if err := s.watch(ctx, c, func(c *trunkline.Client) (_ bool, err error) { ok, err = is(c); return true, err }); err != nil || ok {
		return err
	}
	return otherwise
}

// awaitMoves shows the progress until no move of a subject is left, and returns the last answer.
func (s *commands) awaitMoves(ctx context.Context, c *trunkline.Client, of string, plan *trunkline.Moves) (*trunkline.Moves, error) {
	if plan.Count == 0 {
		return plan, nil
	}
	terminal, last, noted := s.ProgressStream(), plan, time.Now()
	err := s.watch(ctx, c, func(c *trunkline.Client) (bool, error) {
		now, err := c.Moves(ctx, of)
		if err != nil {
			return false, err
		}
		last = now
		if line := progress(plan, now); terminal != nil {
			fmt.Fprintf(terminal, "\r%s\x1b[K", line)
		} else if time.Since(noted) > noteEvery {
			s.Note("%s", line)
			noted = time.Now()
		}
		return now.Count == 0, nil
	})
	if terminal != nil {
		fmt.Fprintln(terminal)
	}
	if err != nil {
		s.Note("the moves continue; trunkline cluster moves shows them, and trunkline cluster cancel cancels them")
	}
	return last, err
}

// progress returns a progress bar with the remaining moves, bytes and time. A stalled move replaces the last two by its
// reason.
func progress(plan, now *trunkline.Moves) string {
	const moveBytes = 1 << 20 // added for each move, so that empty partitions advance the bar too
	left := func(m *trunkline.Moves) int64 { return m.Bytes - m.Copied + int64(m.Count)*moveBytes }
	done := barWidth - int(barWidth*min(left(now), left(plan))/left(plan))
	rest := fmt.Sprintf("%s, about %v", sizeOf(now.Bytes-now.Copied), time.Duration(now.Seconds)*time.Second)
	for _, m := range now.Moves {
		rest = cmp.Or(m.Reason, rest)
	}
	return fmt.Sprintf("[%-*s] moves left: %d; %s", barWidth, strings.Repeat("#", done), now.Count, rest)
}
