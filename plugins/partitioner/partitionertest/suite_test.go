package partitionertest

import (
	"context"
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
			testAssignAlone(r, &slow{until: time.Now().Add(delay)})
			if len(r.failures) != want || want > 0 && !strings.Contains(r.failures[0], "late, not wrong") {
				t.Errorf("late by %v: %q", delay, r.failures)
			}
		})
	}
}
