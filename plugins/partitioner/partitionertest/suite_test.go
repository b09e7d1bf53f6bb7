package partitionertest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/jump"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// slow is late for single keys until a time.
type slow struct {
	jump.Partitioner
	until time.Time
}

func (s *slow) Assign(ctx context.Context, r partitioner.AssignRequest, to []partition.ID) error {
	if len(to) == 1 && time.Now().Before(s.until) {
		return context.DeadlineExceeded
	}
	return s.Partitioner.Assign(ctx, r, to)
}

// recorder keeps the failures of a case.
type recorder struct {
	*testing.T
	failures []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func TestLateAnswersAreAwaitedAndThenReportedOnceAsLate(t *testing.T) {
	for delay, want := range map[time.Duration]int{patience / 2: 0, time.Hour: 1} {
		synctest.Test(t, func(t *testing.T) {
			r := &recorder{T: t}
			testAssignAlone(r, newSubject(r, &slow{until: time.Now().Add(delay)}, Topic{}))
			if len(r.failures) != want || want > 0 && !strings.Contains(r.failures[0], "late, not wrong") {
				t.Errorf("late by %v: %q", delay, r.failures)
			}
		})
	}
}

// picky refuses topics with too few partitions. Its fields select how it handles settings.
type picky struct {
	jump.Partitioner
	least     int32
	configure func(p *picky, settings map[string]string) (partitioner.Partitioner, error)
	isShifted bool
}

func (p *picky) Plan(ctx context.Context, r partitioner.PlanRequest) (partition.Plan, error) {
	if r.Partitions < p.least {
		return partition.Plan{}, partitioner.ErrRefused
	}
	return p.Partitioner.Plan(ctx, r)
}

func (p *picky) Assign(ctx context.Context, r partitioner.AssignRequest, to []partition.ID) error {
	if r.Partitions < p.least {
		return partitioner.ErrRefused
	}
	err := p.Partitioner.Assign(ctx, r, to)
	if p.isShifted {
		clear(to)
	}
	return err
}

func (p *picky) WithSettings(_ context.Context, settings map[string]string) (partitioner.Partitioner, error) {
	return p.configure(p, settings)
}

func TestSuiteAcceptsRefusalsButNotCarelessSettings(t *testing.T) {
	strict := func(p *picky, settings map[string]string) (partitioner.Partitioner, error) {
		if len(settings) > 1 {
			return nil, errors.New("unknown")
		}
		return &picky{least: p.least, isShifted: true}, nil
	}
	for name, c := range map[string]struct {
		plugin  picky
		failure string
	}{
		"refuses small topics": {picky{least: 9, configure: strict}, ""},
		"ignores unknown names": {picky{configure: func(p *picky, _ map[string]string) (partitioner.Partitioner, error) {
			return p, nil
		}}, "no-such-setting must be refused"},
		"changes itself": {picky{configure: func(p *picky, settings map[string]string) (partitioner.Partitioner, error) {
			p.isShifted = true
			return strict(p, settings)
		}}, "after another topic has given settings"},
	} {
		r := &recorder{T: t}
		for _, one := range CasesFor(Topic{Settings: map[string]string{"shift": "yes"}}) {
			one.Run(r, func(TB) partitioner.Partitioner { return new(c.plugin) })
		}
		if got := strings.Join(r.failures, "\n"); (got == "") != (c.failure == "") || !strings.Contains(got, c.failure) {
			t.Errorf("%s: %q", name, got)
		}
	}
}
