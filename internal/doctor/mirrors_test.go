package doctor

import (
	"context"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/request"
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

type serverWithoutMirrors struct{}

func (serverWithoutMirrors) Ask(context.Context, request.Admin) (any, error) {
	return nil, errcode.Of(errcode.BadVerb)
}

func TestMirrorsAcceptsOlderServer(t *testing.T) {
	d := Report{source: serverWithoutMirrors{}}
	d.mirrors(t.Context())
	if len(d.findings) > 0 {
		t.Error(d.findings)
	}
}
