package access

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseIdentityAcceptsOnlySubjectsAndGroups(t *testing.T) {
	for text, want := range map[string]bool{
		"k8s:sub=system:serviceaccount:a:b": true, "corp:group=cn=Büro 1,dc=b": true,
		"corp:sub=": false, "sub=a": false, "corp:email=a": false, "corp:sub=a\n": false, "corp:sub=a ": false, "corp:sub=\xff": false,
		"corp:sub=" + strings.Repeat("a", ClaimBytesMax+1): false,
	} {
		if id, ok := ParseIdentity(text); ok != want || ok && id.String() != text {
			t.Errorf("%q: got %v, %t", text, id, ok)
		}
	}
}

func TestSelectPrefersTheSubjectAndNeedsAChoiceAmongGroups(t *testing.T) {
	s := NewSet(&User{Name: "root"},
		&User{Name: "shop", Identities: []Identity{{"corp", "i", "sub=robot"}}},
		&User{Name: "a", Identities: []Identity{{"corp", "i", "group=1"}, {"corp", "i", "group=2"}}},
		&User{Name: "b", Identities: []Identity{{"corp", "i", "group=3"}}})
	for _, row := range []struct {
		name   string
		claims Claims
		proof  Proof
		want   string
	}{
		{"subject wins", Claims{"corp", "i", "robot", []string{"1"}}, Proof{}, "shop <nil>"},
		{"subject wins over a choice", Claims{"corp", "i", "robot", []string{"1"}}, Proof{User: "a"}, "only the user shop"},
		{"renamed provider", Claims{"new", "i", "robot", nil}, Proof{}, "shop <nil>"},
		{"other issuer", Claims{"corp", "j", "robot", []string{"1"}}, Proof{}, "no user"},
		{"group named like a subject", Claims{"corp", "i", "1", []string{"robot"}}, Proof{}, "no user"},
		{"two groups of one user", Claims{"corp", "i", "x", []string{"1", "2"}}, Proof{}, "a <nil>"},
		{"no choice", Claims{"corp", "i", "x", []string{"3", "1"}}, Proof{}, "users: a, b"},
		{"choice", Claims{"corp", "i", "x", []string{"3", "1"}}, Proof{User: "b"}, "b <nil>"},
		{"foreign choice", Claims{"corp", "i", "x", []string{"1"}}, Proof{User: "root"}, "only the user a"},
		{"mistyped choice", Claims{"corp", "i", "x", []string{"1"}}, Proof{User: "c", Token: "t"}, "only the user a"},
		{"mistyped choice beside a JWT", Claims{"corp", "i", "x", []string{"1"}}, Proof{User: "c", Password: "eyJ" + strings.Repeat("a", 100) + ".b.c"},
			"only the user a"},
		{"subject named like a user", Claims{"corp", "i", "root", []string{"1"}}, Proof{User: "root", Token: "t"}, "a <nil>"},
		{"name at the provider", Claims{"corp", "i", "x", []string{"1"}}, Proof{User: "c", Password: "p"}, "a <nil>"},
	} {
		m, err := s.Select(row.claims, row.proof)
		if got := fmt.Sprintln(m.User, err); !strings.Contains(got, row.want) {
			t.Errorf("%s: got %s, want %s", row.name, got, row.want)
		}
	}
}

func TestExternalSecretWithholdsLocalSecrets(t *testing.T) {
	s := NewSet(&User{Name: "root", Password: NewPassword("secret")}, &User{Name: "shop"})
	jwt := "eyJ" + strings.Repeat("a", 100) + ".b.c"
	for proof, want := range map[Proof]string{
		{Token: "t"}: "t", {User: "root", Token: "t"}: "t", {User: "shop", Password: "p"}: "p", {User: "x", Password: "p"}: "p",
		{User: "root", Password: jwt}: jwt, {User: "root", Password: "secrte"}: "",
		{Token: "tl_a"}: "", {User: "x", Password: " tl_a"}: "", {NKey: "U", Token: "t"}: "", {Token: "\xff"}: "", ParsePlain("malformed"): "",
	} {
		if got := s.ExternalSecret(proof); got != want {
			t.Errorf("%+v: got %q", proof, got)
		}
	}
}

func TestParseOAuthBearerFindsTheTokenAndTheUser(t *testing.T) {
	for message, want := range map[string]string{
		"n,,|auth=Bearer t||": " t", "n,a=u,|host=h|auth=bearer t||": "u t", "n,a=u,|auth=Bearer t|user=v||": "v t",
		"n,,|auth=Bearer t|": "", "n,,|auth=Basic t||": "", "p=tls,,|auth=Bearer t||": "", "|": "", "": "",
	} {
		p, ok := ParseOAuthBearer(strings.ReplaceAll(message, "|", "\x01"))
		if ok != (want != "") || ok && p.User+" "+p.Token != want {
			t.Errorf("%q: got %+v, %t", message, p, ok)
		}
	}
}

func TestIdentitiesAreLimited(t *testing.T) {
	s := NewSet(&User{Name: "root", Admin: true, Token: "t"})
	u := &User{Name: "shop"}
	for i := range IdentitiesMax + 1 {
		u.AddIdentity(Identity{"corp", "old", fmt.Sprint("sub=", i)})
		u.AddIdentity(Identity{"corp", "new", fmt.Sprint("sub=", i)})
		if err := s.CheckChange("shop", u); (err != nil) != (i == IdentitiesMax) || u.Identities[i].Issuer != "new" {
			t.Fatalf("identity %d: %v", i, err)
		}
	}
}
