package recordcmd

import (
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestSchedulePatternKeepsSchedulesFromOtherReaders(t *testing.T) {
	for subjects, want := range map[string]string{
		"":                      "later.*.jobs.mail",
		"jobs.mail,audit.>":     "later.*.jobs.mail",
		"jobs.>,later.*.jobs.>": "later.*.jobs.mail",
		"schedules.>":           "later.*.jobs.mail",
		"jobs.>,schedules.>":    "schedules.>",
		"audit.>,jobs.*":        "jobs.*",
	} {
		topics := []trunkline.Topic{{Settings: map[string]any{"subjects": subjects}}}
		if got := schedulePattern(topics, "jobs.mail"); got != want {
			t.Errorf("%q: %s, want %s", subjects, got, want)
		}
	}
}

func TestScheduleIDRepeatsOnlyWithAMessageID(t *testing.T) {
	for name, repeats := range map[string]bool{"Nats-Msg-Id": true, "Other": false} {
		m := &trunkline.Message{Headers: []trunkline.Header{{Name: name, Value: []byte("1")}}}
		if first, second := scheduleID(m), scheduleID(m); (first == second) != repeats || len(first) != 16 {
			t.Errorf("%s: %s and %s", name, first, second)
		}
	}
}

func TestExpiringTopicComparesRetentionAndWait(t *testing.T) {
	for retention, want := range map[string]string{"1d": "JOBS", "7d": "", "-1": ""} {
		topics := []trunkline.Topic{{Name: "JOBS", Settings: map[string]any{"subjects": "jobs.>", "retention.time": retention}}}
		if got := expiringTopic(topics, "jobs.mail", 48*time.Hour); got != want {
			t.Errorf("%s: %q", retention, got)
		}
	}
}
