package access

import (
	"strings"
	"testing"
)

func TestDecideAllowsBackupOnlyByItsOwnRule(t *testing.T) {
	for name, row := range map[string]struct {
		own, shared string
		want        bool
	}{
		"allowed":                {"backup cluster", "produce topic:a", true},
		"other denials":          {"backup cluster, !consume topic:>, !describe cluster, !kafka:describe cluster", "!alter cluster", true},
		"denied":                 {"backup cluster, !backup cluster", "produce topic:a", false},
		"denied for all users":   {"backup cluster", "!backup cluster", false},
		"denied by Kafka's All":  {"backup cluster, !kafka:all cluster", "produce topic:a", false},
		"allowed by Kafka's All": {"kafka:all cluster, kafka:all topic:>", "kafka:all cluster", false},
		"on another resource":    {"backup topic:>", "produce topic:a", false},
	} {
		s := setOf(row.own).With(Everybody, setOf(row.shared).User("alice"))
		if got := s.Decide("alice", Backup, Cluster()).Allowed; got != row.want || !s.Decide("root", Backup, Cluster()).Allowed {
			t.Errorf("%s: got %t, or the administrator is refused", name, got)
		}
	}
}

func TestBackupNeitherImpliesNorFollowsFromAnotherAction(t *testing.T) {
	for _, other := range append([]Action{Produce, Consume, Describe, Create, Alter, Delete}, KafkaActions...) {
		for _, on := range []Resource{Cluster(), Topic(">"), Group(">"), Transaction(">")} {
			if setOf(string(other)+" "+on.String()).Decide("alice", Backup, Cluster()).Allowed {
				t.Errorf("%s on %s implies backup", other, on)
			}
			if setOf("backup cluster").AllowsSome("alice", other, on) {
				t.Errorf("backup implies %s on %s", other, on)
			}
		}
	}
}

func TestBackupRuleIsValidOnlyOnTheClusterAndHasNoACL(t *testing.T) {
	for on, want := range map[Resource]bool{Cluster(): true, Topic("a"): false, Topic(">"): false, Group(">"): false, Transaction("a"): false} {
		for _, deny := range []bool{false, true} {
			rule := Rule{Action: Backup, On: on, Deny: deny}
			if acl, ok := rule.ACL(); ok || (rule.Check() == nil) != want {
				t.Errorf("%s: %+v, %v", rule, acl, rule.Check())
			}
		}
	}
}

func TestCheckChangeRefusesBackupForAllUsers(t *testing.T) {
	s := NewSet(&User{Name: "root", Admin: true, Token: "root"})
	for text, want := range map[string]bool{"alice backup cluster": true, "* !backup cluster": true, "* backup cluster": false} {
		name, rules, _ := strings.Cut(text, " ")
		if err := s.CheckChange(name, &User{Name: name, Rules: setOf(rules).User("alice").Rules}); (err == nil) != want {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestCheckLiftedRefusesOnlyTheACLThatDeniesBackup(t *testing.T) {
	for action, want := range map[Action]bool{KafkaAll: false, KafkaDescribe: true, Alter: true} {
		if err := setOf("backup cluster").User("alice").CheckLifted(Rule{Action: action, On: Cluster(), Deny: true}); (err == nil) != want {
			t.Errorf("%s: %v", action, err)
		}
	}
}
