package doctor

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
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
		if time.Since(began) > hurryTime || !strings.Contains(got, fixMajority) ||
			!strings.Contains(got, "voters: groups, transactions,") || strings.Contains(got, "deadline") {
			t.Errorf("after %s: %s", time.Since(began), got)
		}
	})
}

// threeVoters returns a cluster in which only broker 1 runs, and the voters have these states.
func threeVoters(states ...string) *answer.Cluster {
	c := &answer.Cluster{
		Level:   8,
		Brokers: []answer.ClusterBroker{member(1, "a", answer.StateRunning), member(2, "b", answer.StateDown), member(3, "c", answer.StateDown)},
	}
	for i, state := range states {
		c.Brokers[i].Voter = state
	}
	return c
}

// losingMajority is a broker that notices a frozen voter only at a certain time.
type losingMajority struct{ notices time.Time }

func (l losingMajority) Ask(ctx context.Context, r request.Admin) (any, error) {
	if _, ok := r.(request.ClusterInfo); !ok {
		return withoutMajority{}.Ask(ctx, r)
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(time.Second): // it waits for the frozen broker
	}
	if time.Now().After(l.notices) {
		return threeVoters(answer.StateDown, answer.StateDown, answer.StateDown), nil
	}
	c := threeVoters(answer.StateRunning, answer.StateRunning, answer.StateDown)
	if time.Until(l.notices) > time.Second { // it misses the broker before the vote
		c.Brokers[1].State = answer.StateRunning
	}
	return c, nil
}

func TestLossOfTheMajorityEndsTheRunningChecks(t *testing.T) {
	for _, after := range []time.Duration{time.Second, 2 * time.Second, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var d Report
			d.Examine(t.Context(), losingMajority{began.Add(after)}, nil)
			got := fmt.Sprint(d.Findings())
			if time.Since(began) >= 5*time.Second || d.findings[0].Fix != fixMajority ||
				!strings.Contains(got, "groups, transactions,") || strings.Contains(got, "context") {
				t.Errorf("noticed after %s, answered after %s: %s", after, time.Since(began), got)
			}
		})
	}
}

func TestVoterOfAFrozenBrokerCountsForTheMajority(t *testing.T) {
	for second, isLost := range map[string]bool{answer.StateRunning: false, answer.StateDown: true} {
		got := fmt.Sprint(ExamineCluster(threeVoters(answer.StateRunning, second, answer.StateDown)))
		if strings.Contains(got, "no majority") != isLost {
			t.Errorf("the second voter is %s: %s", second, got)
		}
	}
}
