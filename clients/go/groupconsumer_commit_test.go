package trunkline

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestAutomaticCommitNeverRunsAheadOfTheApplication(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 10})
	g, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, WithCommitInterval(time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	position := func() Offset {
		lag, err := c.GroupLag(ctx, "g")
		if err != nil {
			t.Fatal(err)
		}
		return lag.Partitions[0].Offset
	}
	n := 0
	for r, err := range g.Records(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, "the earlier records are committed", func() bool { return position() >= r.Offset })
		for begin := time.Now(); time.Since(begin) < 10*time.Millisecond; { // several commit intervals
			if at := position(); at != r.Offset {
				t.Fatalf("position %d while the application processes %d", at, r.Offset)
			}
		}
		if n++; n == 5 {
			break
		}
	}
	if err := g.Close(); err != nil {
		t.Error(err)
	}
	if at := position(); at != 4 {
		t.Errorf("position %d after Close, and record 4 was not finished", at)
	}
}

func TestManualCommitStoresOnlyWhatTheApplicationCommits(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 2, span{0, 20})
	g, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, WithManualCommit(), WithCommitInterval(time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	lag := func() int64 {
		lag, err := g.Lag(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return lag.Lag
	}
	first, err := g.Poll(ctx, 5)
	if err != nil {
		t.Fatal(err)
	}
	second, err := g.Poll(ctx, 5)
	if err != nil || len(first) != 5 || len(second) != 5 {
		t.Fatalf("%d and %d records, %v", len(first), len(second), err)
	}
	if n := lag(); n != 20 {
		t.Errorf("lag %d before a commit", n)
	}
	if err := g.Commit(ctx, &first[2]); err != nil || lag() != 17 {
		t.Errorf("lag %d after a commit of 3 records, %v", lag(), err)
	}
	if err := g.Commit(ctx); err != nil || lag() != 10 {
		t.Errorf("lag %d after a commit of all, %v", lag(), err)
	}
	if _, err := g.Poll(ctx, 5); err != nil {
		t.Fatal(err)
	}
	if err := g.Close(); err != nil || lag() != 10 {
		t.Errorf("lag %d after Close, %v", lag(), err)
	}
	if err := g.Commit(ctx, &first[0]); !errors.Is(err, ErrNotOwner) {
		t.Errorf("commit after Close: %v", err)
	}
}

func TestSeekGroupMovesARunningConsumer(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 100})
	g, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, WithCommitInterval(time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	if _, err := g.Poll(ctx, 50); err != nil {
		t.Fatal(err)
	}
	if _, err := c.SeekGroup(ctx, "g", GroupSeek{To: []string{"t@10"}}); !errors.Is(err, ErrGroupActive) {
		t.Errorf("seek without force: %v", err)
	}
	if err := c.DeleteGroup(ctx, "g", false); !errors.Is(err, ErrGroupActive) {
		t.Errorf("delete without force: %v", err)
	}
	moves, err := c.SeekGroup(ctx, "g", GroupSeek{To: []string{"t@10"}, Force: true})
	if err != nil || len(moves.Moves) != 1 || moves.Moves[0].To != 10 {
		t.Fatalf("%+v, %v", moves, err)
	}
	eventually(t, "the consumer is at its new position", func() bool { return slices.Equal(g.Partitions(), []GroupPartition{{"t", 0, 10}}) })
	if r, err := g.Poll(ctx, 1); err != nil || r[0].Offset != 10 {
		t.Errorf("got %v, %v", r, err)
	}
}

func TestSeekGroupIsNotRepeatedWhenItsOutcomeIsUnknown(t *testing.T) {
	s, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 10})
	if err := c.CreateGroup(ctx, "g", nil); err != nil {
		t.Fatal(err)
	}
	s.FailAfter(errcode.StorageUnknown, 1, line.Group)
	if _, err := c.SeekGroup(ctx, "g", GroupSeek{To: []string{"t@5"}}); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
	moves, err := c.SeekGroup(ctx, "g", GroupSeek{To: []string{"t@7"}, DryRun: true})
	if err != nil || moves.Moves[0].From != 5 {
		t.Errorf("%+v, %v", moves, err)
	}
}

func TestCloseReportsRecordsThatCouldNotBeCommitted(t *testing.T) {
	for processed := range 2 {
		t.Run(fmt.Sprintf("%d processed", processed), func(t *testing.T) {
			s, c := fake(t, nil)
			fill(t, c, "t", 1, span{0, 10})
			g, err := c.NewGroupConsumer(longContext(t), "g", []string{"t"}, WithCommitInterval(time.Hour))
			if err != nil {
				t.Fatal(err)
			}
			for range processed + 1 { // the last record stays in hand
				if _, err := g.Poll(longContext(t), 1); err != nil {
					t.Fatal(err)
				}
			}
			s.Refuse(true)
			s.Disconnect()
			if err := g.Close(); (err != nil) != (processed > 0) {
				t.Errorf("Close returns %v", err)
			}
		})
	}
}
