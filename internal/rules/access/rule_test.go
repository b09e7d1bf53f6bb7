package access

import (
	"strings"
	"testing"
)

// setOf returns a set with the administrator root, and alice with rules such as "produce topic:a" and "!consume cluster".
func setOf(rules string) *Set {
	alice := &User{Name: "alice"}
	for text := range strings.SplitSeq(rules, ", ") {
		text, deny := strings.CutPrefix(text, "!")
		action, on := requestOf(text)
		if on.Kind == "topic" && isTopicPrefix(on.Name) {
			on, _ = ParseResource(on.String())
		}
		alice.Rules = append(alice.Rules, Rule{action, on, deny})
	}
	return NewSet(alice, &User{Name: "root", Admin: true})
}

func requestOf(text string) (Action, Resource) {
	action, name, _ := strings.Cut(text, " ")
	kind, name, _ := strings.Cut(name, ":")
	return Action(action), Resource{Kind: kind, Name: name}
}

const advisories = "topic:$JS.EVENT.ADVISORY.CONSUMER.*."

func TestDecide(t *testing.T) {
	for _, test := range []struct{ rules, allowed, refused string }{
		{"produce topic:a", "produce topic:a, describe topic:a", "consume topic:a, produce topic:a.b, produce topic:*, produce group:a, describe cluster"},
		{"consume topic:a.*", "consume topic:a.b, consume topic:a.*", "consume topic:a, consume topic:a.b.c, consume topic:a.>"},
		{"consume topic:a.>, !consume topic:a.x", "consume topic:a.b.c, consume topic:a.b.>, describe topic:a.b",
			"consume topic:a.x, consume topic:a.*, describe topic:a.x"},
		{"!consume topic:a, consume topic:a, produce topic:a", "produce topic:a, describe topic:a", "consume topic:a"},
		{"produce topic:a, !describe topic:>", "produce topic:a", "describe topic:a"},
		{"consume group:a.*:q", "consume group:a.*:q", "consume group:a.b:q"},
		{"consume group:a:>, !consume group:a:x", "consume group:a:q", "consume group:a:x, consume group:a, consume group:ab:q"},
		{"consume group:a->, !consume group:a-x.>", "consume group:a-b, consume group:a-x", "consume group:a, consume group:ab, consume group:a-x.y"},
		{"alter group:>, alter cluster", "alter group:a, alter group:a:q, describe cluster", "delete group:a, alter topic:a"},
		{"!produce topic:>, !consume topic:>", "produce topic:_INBOX.a.1, consume topic:_INBOX.a, consume topic:_INBOX.a.>", "produce topic:a"},
		{
			"produce topic:>, consume topic:>, consume topic:_INBOX.>, consume topic:$JS.>", "consume topic:>, consume " + advisories + "S.*",
			"consume topic:_INBOX.>, consume topic:_INBOX.*.1, consume topic:$JS.>, consume topic:$JS.API.INFO, produce " +
				advisories + "S.c, consume " + advisories + ">",
		},
		{"consume topic:a->", "consume topic:a-, consume topic:a-b.c, consume topic:a-b.>", "consume topic:a, consume topic:ab, consume topic:*"},
		{"consume topic:>, !consume topic:a.x>", "consume topic:a, consume topic:*, consume topic:*.y",
			"consume topic:a.xy, consume topic:*.*, consume topic:>, consume topic:*.xy.z"},
		{"consume topic:a>, !consume topic:*.x", "consume topic:ab.y", "consume topic:ab.x, consume topic:ab.*"},
		{"consume topic:_>, consume topic:$>", "consume topic:_a", "consume topic:_INBOX.>, consume topic:$JS.>"},
		{"kafka:read topic:a", "consume topic:a, describe topic:a", "kafka:describe-configs topic:a, produce topic:a"},
		{"kafka:create topic:a", "create topic:a", "describe topic:a"},
		{"kafka:alter topic:a", "kafka:alter topic:a, describe topic:a", "alter topic:a, kafka:alter-configs topic:a"},
		{"kafka:alter-configs topic:a", "kafka:describe-configs topic:a", "alter topic:a, kafka:alter topic:a, describe topic:a"},
		{"kafka:all topic:>, !kafka:all topic:a>, !kafka:read topic:b", "delete topic:b, describe topic:b",
			"describe topic:ab, consume topic:b, consume topic:*, alter topic:c"},
		{"alter topic:a, !kafka:alter-configs topic:a", "kafka:alter topic:a, kafka:describe-configs topic:a", "alter topic:a"},
		{"kafka:all topic:a, !alter topic:a", "produce topic:a", "kafka:alter topic:a, kafka:alter-configs topic:a"},
		{"kafka:all cluster, !kafka:create topic:a", "create topic:b, kafka:alter cluster",
			"create topic:a, describe topic:b, alter cluster, describe cluster, create group:a"},
		{"create cluster, kafka:create topic:a, !kafka:create cluster", "create topic:a", "create topic:b"},
		{"kafka:all group:>, !kafka:read group:a%3A>", "alter group:a, delete group:a:q", "consume group:a:q, consume group:a%3Aq.x, alter group:a:q"},
		{"consume topic:S", "consume " + advisories + "S.>", "consume " + advisories + "T.c"},
	} {
		s := setOf(test.rules)
		for list, want := range map[string]bool{test.allowed: true, test.refused: false} {
			for text := range strings.SplitSeq(list, ", ") {
				action, on := requestOf(text)
				if s.Decide("alice", action, on).Allowed != want || (s.Refusal("alice", action, on) == nil) != want {
					t.Errorf("with %s, %s: want %v", test.rules, text, want)
				}
				if !s.Decide("root", action, on).Allowed || s.Decide("", action, on).Allowed || s.Decide("bob", action, on).Allowed {
					t.Errorf("%s is not for administrators only", text)
				}
			}
		}
	}
}

func TestConsumesSome(t *testing.T) {
	s := setOf("consume topic:a.>, !consume topic:a.x.>, consume topic:*.b, produce topic:c.>")
	for pattern, want := range map[string]bool{
		">": true, "a.>": true, "a.*.y": true, "$JS.EVENT.>": true, "a.x.*": false, "c.*.*": false, "_INBOX.>": false, "$JS.>": false, "$JS.API.>": false,
	} {
		if s.ConsumesSome("alice", pattern) != want || s.ConsumesSome("bob", pattern) {
			t.Errorf("%s: want %v", pattern, want)
		}
	}
}

func TestParseResource(t *testing.T) {
	for text, want := range map[string]bool{"group:>": true, "group:a.b:>": true, "group:a.*:q": true,
		"group:a>": true, "group:a>>": false, "group:>>": false, "group::>": false, "group:a:*": false,
		"group:a.>": true, "group:a->": true, "group:a.b": true, "group:a%20b": true, "group:.>": false, "group:a.*": false,
		"topic:>": true, "topic:*.a.>": true, "topic:$a/b": true, "topic:a,b": false, "topic:a*": false, "topic:*a": false,
		"topic:a>": true, "topic:*.a>": false, "topic:a>b": false, "topic:a,b>": false, "topic:a/0": false} {
		if _, err := ParseResource(text); (err == nil) != want {
			t.Errorf("%s: %v", text, err)
		}
	}
}
