package doctor

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestExamineTopicsWarnsOfTwoReplicasWithOneInSync(t *testing.T) {
	for _, row := range []struct{ brokers, minInSync, faults int }{{3, 1, 1}, {3, 2, 0}, {2, 1, 0}} {
		topic := answer.Topic{Name: "t", Settings: map[string]any{"replicas": 2, "min.insync": row.minInSync}}
		if got := ExamineTopics(row.brokers, []answer.Topic{topic}); len(got) != row.faults {
			t.Errorf("%+v: %v", row, got)
		}
	}
}
