package recordcmd

import (
	"strings"
	"testing"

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

func TestRefusalNamesARuleForAllIDs(t *testing.T) {
	refusal := &trunkline.ServerError{Code: "NOT_ALLOWED", Text: "trunkline acl add ann produce topic:later.1f.jobs"}
	err := explainRefusal(refusal, "later.1f.jobs", "later.*.jobs", &laterFlags{})
	if !strings.Contains(err.Error(), "topic:later.*.jobs") {
		t.Error(err)
	}
}
