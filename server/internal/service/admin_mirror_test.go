package service

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

func TestMirrorIsSyncedWithoutLagOnlyWhileItsCopiesFollow(t *testing.T) {
	for name, row := range map[string]struct {
		states    []string
		isOverdue bool
		want      string
		lag       int64
	}{
		"following":   {[]string{"synced", "synced"}, false, "synced", 0},
		"overdue":     {[]string{"synced"}, true, "waiting", -1},
		"one waits":   {[]string{"synced", "waiting"}, false, "waiting", -1},
		"one stopped": {[]string{"synced", "stopped"}, false, "stopped", -1},
		"one copies":  {[]string{"synced", "copying"}, false, "copying", 0},
		"all refused": {[]string{"refused"}, false, "refused", -1},
	} {
		p := mirrorProcess{IsRunning: true, IsOverdue: row.isOverdue}
		p.Name = "m"
		copies := make(map[string]*broker.Topic)
		for _, state := range row.states {
			p.Topics = append(p.Topics, answer.MirrorTopic{Name: state, State: state})
			if state != answer.MirrorRefused {
				copies[state] = new(broker.Topic)
				copies[state].Meta.Mirror.Mirror = p.Name
			}
		}
		m := p.describe(copies, nil)
		if m.State != row.want || m.Lag != row.lag {
			t.Errorf("%s: the mirror is %s with the lag %d", name, m.State, m.Lag)
		}
		for _, d := range m.Topics {
			if d.Lag == 0 && (d.State == answer.MirrorWaiting || d.State == answer.MirrorStopped) {
				t.Errorf("%s: a topic is %s without lag", name, d.State)
			}
		}
	}
}

func TestReportWithoutLagExpiresSooner(t *testing.T) {
	for _, row := range []struct {
		lag     int64
		checked float64
		age     time.Duration
		want    bool
	}{
		{0, 0.1, 5 * time.Second, false}, {0, 0.1, 11 * time.Second, true},
		{0, 4, 25 * time.Second, false}, {1, 0.1, time.Minute, false}, {1, 60, 3 * time.Minute, true},
	} {
		var r receivedReport
		r.CheckedSeconds = row.checked
		r.Topics = []answer.MirrorTopic{{Lag: row.lag}}
		if got := r.isOverdue(r.received.Add(row.age)); got != row.want {
			t.Errorf("%+v: got %t", row, got)
		}
	}
}

func TestForcedPromotionReportsThatOmissionsAreUnknownWithoutACheck(t *testing.T) {
	ends := []record.Offset{5}
	local := new(broker.Topic)
	local.Meta.Mirror.Mirror = "m"
	for name, row := range map[string]struct {
		reported answer.MirrorTopic
		want     bool
	}{
		"checked before the outage": {answer.MirrorTopic{Name: "t", State: answer.MirrorSynced, Ends: ends, SourceEnds: ends}, false},
		"restarted":                 {answer.MirrorTopic{}, true},
		"the last check failed":     {answer.MirrorTopic{Name: "t", State: answer.MirrorWaiting, Ends: ends, Error: "timeout"}, true},
	} {
		d := describeCopy(local, row.reported, "connection refused")
		if isUnknown := !hasCheck(&d); isUnknown != row.want {
			t.Errorf("%s: got %t", name, isUnknown)
		}
	}
}

func TestGrownSourceDoesNotAdviseRepeatingScheduledMessages(t *testing.T) {
	promoted := new(broker.Topic)
	promoted.Meta.Mirror.Ends = []record.Offset{1}
	promoted.Set.Stream.Config.Schedules = true
	d := describeCopy(promoted, answer.MirrorTopic{Name: "S", SourceEnds: []record.Offset{2}}, "")
	if len(d.Warnings) != 1 || !strings.Contains(d.Warnings[0], "not the messages that schedules have written") {
		t.Errorf("got %q", d.Warnings)
	}
}
