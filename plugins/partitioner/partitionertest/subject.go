package partitionertest

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// triedCounts are the numbers of partitions that the tests try. Most tests use the first one that is accepted.
var triedCounts = []int32{7, 12, 64, 100, partition.CountMax, 8, 4, 3, 2, 1}

// subject is a partitioner with the settings of a topic.
type subject struct {
	partitioner.Partitioner
	topic  string
	counts []int32 // the accepted elements of triedCounts
}

// newSubject fails the test unless the partitioner accepts the topic with some number of partitions.
func newSubject(t TB, p partitioner.Partitioner, topic Topic) subject {
	t.Helper()
	if len(topic.Settings) > 0 {
		c, ok := p.(partitioner.Configurable)
		if !ok {
			t.Fatalf("it takes no settings")
		}
		var err error
		p, err = c.WithSettings(t.Context(), topic.Settings)
		if err != nil {
			t.Fatalf("the settings are not accepted: %v", err)
		}
	}
	s := subject{Partitioner: p, topic: topic.Name}
	var refusal error
	s.counts, refusal = s.acceptedCounts(t)
	if len(s.counts) == 0 {
		t.Fatalf("topic %s is refused with each of %v partitions: %v; name a topic and settings that it accepts, with --topic and --set",
			s.topic, triedCounts, refusal)
	}
	return s
}

// acceptedCounts also returns the last refusal.
func (s subject) acceptedCounts(t TB) (accepted []int32, refusal error) {
	t.Helper()
	for _, count := range triedCounts {
		switch _, err := s.plan(t.Context(), count); {
		case err == nil:
			accepted = append(accepted, count)
		case errors.Is(err, partitioner.ErrRefused):
			refusal = err
		default:
			t.Fatalf("a request for %d partitions must get a plan or partitioner.ErrRefused; got %v", count, err)
		}
	}
	return accepted, refusal
}

func (s subject) plan(ctx context.Context, count int32) (partition.Plan, error) {
	return s.Plan(ctx, partitioner.PlanRequest{Topic: s.topic, Partitions: count})
}

func (s subject) request(count int32, keys *partition.Keys) partitioner.AssignRequest {
	return partitioner.AssignRequest{Topic: s.topic, Partitions: count, Keys: keys}
}

// assigner returns nil if the core evaluates the plan for this number of partitions.
func (s subject) assigner(t TB, count int32) partitioner.Assigner {
	t.Helper()
	plan, err := s.plan(t.Context(), count)
	if err != nil {
		t.Fatalf("%v", err)
	}
	if plan.Kind != partition.KindCalled {
		return nil
	}
	a, ok := s.Partitioner.(partitioner.Assigner)
	if !ok {
		t.Fatalf("its plans are called, and it answers no calls")
	}
	return a
}

// answers returns the partitions of many keys, or nil if the partitioner is not called.
func (s subject) answers(t TB) []partition.ID {
	t.Helper()
	a := s.assigner(t, s.counts[0])
	if a == nil {
		return nil
	}
	keys := manyKeys(100)
	to := make([]partition.ID, keys.Len())
	if err := assign(t.Context(), a, s.request(s.counts[0], keys), to); err != nil {
		t.Fatalf("assign: %v", err)
	}
	return to
}
