package doctor

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestMirrorReportsProgressAndFaults(t *testing.T) {
	for name, row := range map[string]struct {
		mirror answer.Mirror
		topic  answer.MirrorTopic
		want   []string
	}{
		"copying": {
			answer.Mirror{State: "copying", Copied: 999, Lag: 1, RemainingSeconds: 90},
			answer.MirrorTopic{}, []string{"note m has copied 99%; lag: 1, time remaining: 1m30s"},
		},
		"synced":    {answer.Mirror{State: "synced"}, answer.MirrorTopic{State: "synced", Notes: []string{"n"}}, []string{"ok m is synced"}},
		"warning":   {answer.Mirror{State: "synced", Warnings: []string{"w"}}, answer.MirrorTopic{}, []string{"warn m: w"}},
		"no source": {answer.Mirror{State: "waiting", Error: "e"}, answer.MirrorTopic{State: "waiting"}, []string{"warn m is waiting: e"}},
		"waiting":   {answer.Mirror{State: "waiting"}, answer.MirrorTopic{State: "waiting", Error: "e"}, []string{"warn m: topic t is waiting: e"}},
		"stopped":   {answer.Mirror{State: "stopped"}, answer.MirrorTopic{State: "stopped", Error: "e"}, []string{"warn m: topic t has stopped: e"}},
		"refused":   {answer.Mirror{State: "synced"}, answer.MirrorTopic{State: "refused", Error: "e"}, []string{"warn m: topic t is not copied: e"}},
		"grown":     {answer.Mirror{State: "promoted"}, answer.MirrorTopic{Warnings: []string{"w"}}, []string{"warn m: topic t: w"}},
	} {
		row.topic.Name = "t"
		row.mirror.Name = "m"
		row.mirror.Topics = []answer.MirrorTopic{row.topic}
		var d Report
		d.mirror(&row.mirror)
		var got []string
		for _, f := range d.findings {
			got = append(got, f.State+" "+f.What)
		}
		if !slices.Equal(got, row.want) {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

func TestMirrorReportsRoles(t *testing.T) {
	for name, row := range map[string]struct {
		mirror  answer.Mirror
		standby answer.Standby
		want    string // the beginning of the only finding
	}{
		"standby":        {answer.Mirror{State: "synced"}, answer.Standby{Role: "standby", PeerRole: "primary"}, "ok m is synced, and this cluster is"},
		"primary":        {answer.Mirror{State: "idle"}, answer.Standby{Role: "primary", PeerRole: "standby"}, "ok m is idle"},
		"lost standby":   {answer.Mirror{Error: "e"}, answer.Standby{Role: "primary"}, "warn m cannot check the other cluster: e"},
		"fenced":         {answer.Mirror{}, answer.Standby{Role: "fenced"}, "fail m: a switchover has fenced this cluster"},
		"superseded":     {answer.Mirror{}, answer.Standby{Role: "fenced", PeerRole: "primary"}, "fail m: the other cluster was promoted"},
		"fenced source":  {answer.Mirror{}, answer.Standby{Role: "standby", PeerRole: "fenced"}, "fail m: a switchover has fenced the primary"},
		"promoting":      {answer.Mirror{}, answer.Standby{Role: "promoting"}, "fail m: a switchover is incomplete"},
		"not demoted":    {answer.Mirror{}, answer.Standby{Role: "primary", PeerRole: "fenced"}, "warn m: a switchover is incomplete"},
		"two primaries":  {answer.Mirror{}, answer.Standby{Role: "primary", PeerRole: "primary"}, "fail m: both clusters are primaries"},
		"stopped":        {answer.Mirror{Error: "e"}, answer.Standby{Role: "standby", Stopped: "e"}, "warn m has stopped: e"},
		"no mirror back": {answer.Mirror{}, answer.Standby{Role: "standby"}, "warn m: its source has no mirror of this cluster"},
		"partial":        {answer.Mirror{}, answer.Standby{Role: "standby", IsPartial: true}, "ok"},
		"obstacle":       {answer.Mirror{}, answer.Standby{Role: "primary", Obstacles: []string{"o"}}, "warn m: no switchover is possible: o"},
		"other protocol": {answer.Mirror{Protocol: "nats", IsSourceTrunkline: true}, answer.Standby{}, "note m reads a Trunkline with the option nats"},
		"difference": {
			answer.Mirror{Topics: []answer.MirrorTopic{{Name: "t", State: "stopped"}}},
			answer.Standby{Role: "standby", PeerRole: "primary", Differences: []answer.Difference{{Topic: "t"}}}, "warn m: topic t differs",
		},
	} {
		row.mirror.Name = "m"
		if row.standby.Role != "" {
			row.mirror.Standby = &row.standby
		}
		var d Report
		d.mirror(&row.mirror)
		if len(d.findings) != 1 || !strings.HasPrefix(d.findings[0].State+" "+d.findings[0].What, row.want) {
			t.Errorf("%s: got %v, want %q", name, d.findings, row.want)
		}
	}
}

func TestMirrorAdvisesAStandbyToPromoteOnlyAKeptCopy(t *testing.T) {
	for name, row := range map[string]struct {
		failure string
		topic   answer.MirrorTopic
	}{
		"a wrong login": {failure: "e"},
		"stopped":       {topic: answer.MirrorTopic{State: "stopped"}},
		"refused":       {topic: answer.MirrorTopic{State: "refused"}},
		"kept":          {topic: answer.MirrorTopic{State: "stopped", IsKept: true}},
	} {
		var d Report
		d.mirror(&answer.Mirror{Error: row.failure, Topics: []answer.MirrorTopic{row.topic}, Standby: &answer.Standby{Role: "standby", PeerRole: "primary"}})
		if len(d.findings) != 1 || strings.Contains(d.findings[0].Fix, "mirror promote") != row.topic.IsKept {
			t.Errorf("%s: got %v", name, d.findings)
		}
	}
}

type serverWithoutMirrors struct{}

func (serverWithoutMirrors) Ask(context.Context, request.Admin) (any, error) {
	return nil, errcode.Of(errcode.NotSupported)
}

func TestMirrorsAcceptsServerWithoutMirrors(t *testing.T) {
	d := Report{source: serverWithoutMirrors{}}
	d.mirrors(t.Context())
	if len(d.findings) > 0 {
		t.Error(d.findings)
	}
}
