package access

import (
	"crypto/pbkdf2"
	"strings"
	"testing"
)

func TestACLRoundTripsAndMatchesKafkaSemantics(t *testing.T) {
	names := []string{"*", "a", "ab", "a-", "a.", "a.b", "a..", "a..b", ".", ".a", "a:", "a:b", "a:b.c", "a.>:q", "a b", "a>", ">", "a%41", "a:%41", "ä"}
	for _, kind := range []string{"topic", "group", "transaction"} {
		for _, name := range names {
			for variant := range 4 {
				acl := ACL{Kind: kind, Name: name, IsPrefix: variant&1 != 0, Operation: KafkaDescribe, Deny: variant&2 != 0}
				rule, err := acl.Rule()
				if err != nil && kind == "topic" && !isKafkaTopic(name) {
					continue
				}
				if back, ok := rule.ACL(); !ok || back != acl {
					t.Errorf("%+v is read back as %+v; %v", acl, back, err)
				}
				if typed, err := ParseResource(rule.On.String()); typed != rule.On && !strings.HasSuffix(rule.On.String(), ".") {
					t.Errorf("%s is parsed as %+v; %v", rule.On, typed, err)
				}
				for _, other := range names[1:] {
					if on, hint := (ACL{Kind: kind, Name: other}).resource(); hint == "" && rule.reaches(on) != acl.Covers(other) {
						t.Errorf("%+v for %s: %t", acl, other, rule.reaches(on))
					}
				}
			}
		}
	}
}

func TestRuleWithoutKafkaEquivalentHasNoACL(t *testing.T) {
	for _, text := range []string{"consume topic:*", "consume topic:*.a", "consume topic:a>", "consume group:%2A",
		"create cluster", "alter group:a", "kafka:write group:a", "kafka:read topic:*"} {
		action, on := requestOf(text)
		rule := Rule{Action: action, On: on}
		if acl, ok := rule.ACL(); ok || (rule.Check() != nil) != action.isKafkas() {
			t.Errorf("%s: %+v, %v", text, acl, rule.Check())
		}
	}
}

// toolVerifier returns the verifier that a Kafka tool sends for a password.
func toolVerifier(mechanism, text string) Verifier {
	hash := hashOf(mechanism)
	salted, _ := pbkdf2.Key(hash, text, []byte("salt"), 5000, hash().Size())
	v, _ := NewVerifier(mechanism, salted, []byte("salt"), 5000)
	return v
}

func TestChangeOfOneMechanismEndsAPasswordForBoth(t *testing.T) {
	for _, mechanism := range []string{ScramSHA256, ScramSHA512} {
		old := NewPassword("old")
		set := NewSet(&User{Name: "a", Password: old.With(mechanism, toolVerifier(mechanism, "new"))})
		for password, want := range map[string]bool{"old": false, "new": true} {
			if _, _, err := set.Verify(Proof{User: "a", Password: password}); (err == nil) != want {
				t.Errorf("%s, %s password: %v", mechanism, password, err)
			}
		}
		if left := old.With(mechanism, Verifier{}); left != nil {
			t.Errorf("%s: the deletion leaves %+v", mechanism, left)
		}
	}
}

func TestEachMechanismHasItsOwnPassword(t *testing.T) {
	with := func(name string, p *Password, text string) *User {
		return &User{Name: name, Password: p.With(ScramSHA512, toolVerifier(ScramSHA512, text))}
	}
	a := with("a", (*Password)(nil).With(ScramSHA256, toolVerifier(ScramSHA256, "first")), "second")
	before := NewSet(a, with("b", nil, "second"))
	after := before.With("a", with("a", a.Password, "third"))
	for password, stays := range map[string]bool{"first": true, "second": false} {
		_, login, err := before.Verify(Proof{User: "a", Password: password})
		if err != nil || !before.Has("a", login) || after.Has("a", login) != stays {
			t.Errorf("%s: %v, %v", password, login, err)
		}
	}
	for mechanism, want := range map[string]bool{ScramSHA256: false, ScramSHA512: true} {
		client, _ := hashOf(mechanism).NewClient("b", "second", "")
		talk := client.NewConversation()
		first, _ := talk.Step("")
		x, answer := after.BeginScram(mechanism, first)
		final, _ := talk.Step(answer)
		if _, _, err := after.Verify(x.Proof(final)); (err == nil) != want {
			t.Errorf("%s: %v", mechanism, err)
		}
	}
}
