package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestAdviceWithoutAMajorityNeedsNoMetadataChange(t *testing.T) {
	for _, voter := range []string{answer.StateDown, ""} {
		c := &answer.Cluster{
			Level: 8, MetadataError: "no majority", MetadataStore: quorumStore,
			Brokers:        []answer.ClusterBroker{member(1, "a", answer.StateRunning), member(2, "b", answer.StateDown), member(3, "c", answer.StateDown)},
			BelowMinInSync: []answer.PartitionReplicas{{Topic: "t", Leader: 1, Replicas: []int32{1, 2, 3}, Running: []int32{1}, MinInSync: 2}},
		}
		for i := range c.Brokers {
			c.Brokers[i].Voter = voter
		}
		faults := ExamineCluster(c)
		got := fmt.Sprint(faults)
		if faults[0].Fix != fixMajority || strings.Contains(got, "cluster rm") || strings.Contains(got, "topic alter") {
			t.Errorf("voter state %q: %s", voter, got)
		}
	}
}
