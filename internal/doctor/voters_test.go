package doctor

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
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

func TestVotersThatShareARackGetAWarning(t *testing.T) {
	for racks, want := range map[string]string{
		"a,b,c,a":     answer.FindingOK,
		",,,":         answer.FindingOK,
		"a,b,a,c":     answer.FindingWarn,
		"a,a,a,b":     answer.FindingWarn,
		"a,a,b,b,c,a": answer.FindingOK,
		"a,b,b,b,c,a": answer.FindingWarn,
	} {
		c := new(answer.Cluster)
		for i, rack := range strings.Split(racks, ",") {
			b := member(int32(i+1), "host", answer.StateRunning)
			b.Rack = rack
			b.Voter = answer.StateRunning
			c.Brokers = append(c.Brokers, b)
		}
		c.Brokers[len(c.Brokers)-1].Voter = ""
		var d Report
		d.voters(c)
		if len(d.findings) != 1 || d.findings[0].State != want {
			t.Errorf("racks %s: %+v", racks, d.findings)
		}
	}
}

// withoutMajority is a broker at which all requests about groups wait.
type withoutMajority struct{}

func (withoutMajority) Ask(ctx context.Context, r request.Admin) (any, error) {
	switch r.(type) {
	case request.ClusterInfo:
		return answer.Cluster{Level: 8, MetadataError: "no majority", MetadataStore: quorumStore}, nil
	case request.ListGroups, request.ListTransactions:
		<-ctx.Done()
	}
	return struct{}{}, ctx.Err()
}

func TestReportWithoutAMajorityIsQuickAndNamesTheSkippedChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var d Report
		d.Examine(t.Context(), withoutMajority{}, nil)
		got := fmt.Sprint(d.Findings())
		if time.Since(began) > hurryTime || !strings.Contains(got, fixMajority) || !strings.Contains(got, "voters: groups, transactions,") || strings.Contains(got, "deadline") {
			t.Errorf("after %s: %s", time.Since(began), got)
		}
	})
}
