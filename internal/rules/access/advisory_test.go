package access

import (
	"strings"
	"testing"
)

// longForms expands the abbreviations of the tables below.
var longForms = strings.NewReplacer(
	"stream/", StreamAdvisories, "consumer/", ConsumerAdvisories, "all/", AdvisoryPrefix,
	"controller/", ControllerAdvisory, "login/", LoginAdvisory(strings.Repeat("a1", 16)), "foreign/", LoginAdvisory(strings.Repeat("NA", 28)),
)

func TestAdvisoriesNeedThePermissionsOfWhatTheyName(t *testing.T) {
	for _, test := range []struct{ rules, allowed, refused string }{
		{"describe topic:S", "stream/CREATED.S stream/*.S", "stream/CREATED.T stream/> consumer/CREATED.S.c consumer/MAX_DELIVERIES.S.c controller/"},
		{"consume topic:S", "stream/DELETED.S consumer/MAX_DELIVERIES.S.c consumer/*.S.>", "consumer/CREATED.S.c consumer/PAUSE.S.c"},
		{"describe topic:S, describe group:S:c", "consumer/DELETED.S.c consumer/LEADER_ELECTED.S.c",
			"consumer/DELETED.S.d consumer/DELETED.S.* consumer/*.S.c"},
		{"describe topic:S, describe group:S:>", "consumer/CREATED.S.* consumer/CREATED.S.>", "consumer/CREATED.*.c"},
		{"describe topic:>, describe group:>, !describe group:S:d", "consumer/CREATED.S.c consumer/CREATED.T.*", "consumer/CREATED.S.*"},
		{"describe group:>", "", "consumer/CREATED.S.c"},
		{"describe cluster", "controller/ login/", "foreign/ stream/CREATED.S"},
		{"consume topic:>", "foreign/", "controller/ login/"},
	} {
		s := setOf(test.rules)
		for list, want := range map[string]bool{test.allowed: true, test.refused: false} {
			for subject := range strings.FieldsSeq(longForms.Replace(list)) {
				if s.Decide("alice", Consume, Topic(subject)).Allowed != want || (s.Refusal("alice", Consume, Topic(subject)) == nil) != want {
					t.Errorf("with %s, %s: want %v", test.rules, subject, want)
				}
			}
		}
	}
}

func TestWildcardsForAdvisoriesNeedOnePermission(t *testing.T) {
	for _, test := range []struct{ rules, allowed, refused string }{
		{"describe topic:S", "all/> stream/> consumer/> consumer/*.S.*", "consumer/MAX_DELIVERIES.> consumer/*.T.* $SYS.> $JS.> >"},
		{"produce topic:S", "all/>", "consumer/MSG_TERMINATED.S.*"},
		{"consume topic:S", "all/> consumer/MAX_DELIVERIES.>", "$SYS.SERVER.*.CLIENT.AUTH.ERR"},
		{"describe cluster", "all/> $SYS.> $SYS.SERVER.*.CLIENT.AUTH.ERR", "stream/> $SYS.REQ.> $JS.> $JS.*.> >"},
		{"describe group:>", "", "all/>"},
	} {
		s := setOf(test.rules)
		for list, want := range map[string]bool{test.allowed: true, test.refused: false} {
			for pattern := range strings.FieldsSeq(longForms.Replace(list)) {
				if s.ConsumesSome("alice", pattern) != want {
					t.Errorf("with %s, %s: want %v", test.rules, pattern, want)
				}
			}
		}
	}
}

func TestOnlyAdministratorsPublishRefusedLogins(t *testing.T) {
	s := setOf("produce topic:>")
	for subject, want := range map[string]bool{"login/": false, "foreign/": true} {
		if s.Decide("alice", Produce, Topic(longForms.Replace(subject))).Allowed != want {
			t.Errorf("%s: want %v", subject, want)
		}
	}
}
