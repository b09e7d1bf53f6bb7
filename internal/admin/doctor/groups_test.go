package doctor

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCompareLagReportsIdleMembersOrGrowth(t *testing.T) {
	part := func(p partition.ID, member string, offset record.Offset, lag int64, seconds float64) answer.PartitionLag {
		return answer.PartitionLag{Topic: "t", Partition: p, Member: member, Offset: offset, Lag: lag, LagSeconds: seconds}
	}
	type parts = []answer.PartitionLag
	for _, tc := range []struct {
		name        string
		before, now parts
		want        string // "" is no finding
	}{
		{"reads", parts{part(0, "a", 1, 9, 60)}, parts{part(0, "a", 5, 5, 60)}, ""},
		{"has read all", parts{part(0, "a", 1, 9, 60)}, parts{part(0, "a", 10, 0, 0)}, ""},
		{"idle", parts{part(0, "a", 1, 9, 60)}, parts{part(0, "a", 1, 12, 63)}, "member a of g has committed nothing for 3s, although records wait in t/0"},
		{"idle in two", parts{part(0, "a", 1, 9, 60), part(1, "a", 1, 9, 60)}, parts{part(0, "a", 1, 9, 63), part(1, "a", 1, 9, 63)},
			"member a of g has committed nothing for 3s, although records wait in t/0 and 1 more"},
		{"new record", parts{part(0, "a", 1, 0, 0), part(1, "a", 1, 9, 60)}, parts{part(0, "a", 1, 1, 1), part(1, "a", 4, 6, 60)}, ""},
		{"other owner", parts{part(0, "a", 1, 9, 60)}, parts{part(0, "b", 1, 9, 63)}, ""},
		{"grows", parts{part(0, "a", 1, 999, 60)}, parts{part(0, "a", 5, 1000, 60)}, "g falls behind: its lag has grown from 999 to 1,000 records in 3s"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			lag := func(all parts) *answer.Lag {
				sum := &answer.Lag{Name: "g", Partitions: all}
				for _, p := range all {
					sum.Lag += p.Lag
				}
				return sum
			}
			var d Report
			d.compareLag(lag(tc.before), lag(tc.now), nil)
			got := ""
			for _, f := range d.findings {
				got += f.What
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestCompareLagReportsLongRebalanceOfKafkaMembers(t *testing.T) {
	var d Report
	lag := &answer.Lag{Name: "g"}
	d.compareLag(lag, lag, &answer.GroupInfo{Kafka: &answer.KafkaInfo{RebalanceSeconds: 2}})
	d.compareLag(lag, lag, &answer.GroupInfo{Kafka: &answer.KafkaInfo{RebalanceSeconds: 40}})
	if len(d.findings) != 1 || d.findings[0].What != "g has been rebalancing for 40s" {
		t.Errorf("got %+v", d.findings)
	}
}

// failingSource answers every request with one error.
type failingSource struct{ err *errcode.Error }

func (s failingSource) Ask(context.Context, request.Admin) (any, error) { return nil, s.err }

func TestChecksWarnAboutFailedRequestsUnlessSubjectIsGone(t *testing.T) {
	checks := map[string]func(*Report){
		"given-up records": func(d *Report) { d.losses(t.Context(), &answer.Group{Name: "g", GivenUp: 1}) },
		"unknown lag":      func(d *Report) { d.unknownLag(t.Context(), &answer.Lag{Name: "g"}) },
		"plugins":          func(d *Report) { d.comparePlugins(t.Context()) },
	}
	for name, check := range checks {
		for code, warns := range map[errcode.Code]bool{errcode.StorageUnavailable: true, errcode.UnknownGroup: false} {
			running := answer.ClusterBroker{State: answer.StateRunning}
			d := Report{source: failingSource{errcode.New(code, "failed", "")}, members: []answer.ClusterBroker{running, running}}
			check(&d)
			if warned := len(d.findings) > 0 && d.findings[0].State == answer.FindingWarn; warned != warns {
				t.Errorf("%s after %s: %+v", name, code, d.findings)
			}
		}
	}
}

func TestGroupsNamesADamagedGroupQuotedForTheShell(t *testing.T) {
	d := Report{source: fixedSource{answer.Groups{Groups: []answer.Group{{Name: "*.$(id):q", Damage: "it is no JSON"}}}}}
	d.groups(t.Context())
	if f := d.findings[0]; f.State != answer.FindingFail || !strings.Contains(fmt.Sprint(f), `trunkline group rm \*.\$\(id\):q`) {
		t.Errorf("got %+v", d.findings)
	}
}
