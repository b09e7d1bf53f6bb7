package oidc

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
)

type claims = oidctest.Claims

func TestAuthenticateNamesTheFailedCheck(t *testing.T) {
	run(t, "all", func(f *fixture) {
		f.start()
		with := func(name string, value any) string { return f.provider.Token("robot", claims{name: value}) }
		withHeader := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) + ".e30.c2lnbmVk" }
		late := time.Now().Add(clockTolerance + time.Second)
		reasons := map[string]string{
			"password":                             "not a JWT",
			withHeader(`{"alg":"dir"}`) + ".YQ.YQ": "encrypted",
			withHeader(`{"alg":"ed25519-nkey"}`):   "NATS operator JWTs",
			withHeader(`{"alg":"nOnE"}`):           "unsigned",
			withHeader(`{"alg":"ES256K"}`):         `found "ES256K"`,
			withHeader(`{"alg":"ES256"}`) + "!":    "malformed",

			withHeader(`{"alg":"ES256","typ":"logout+jwt"}`):       "logout",
			with("events", claims{logoutEvent: claims{}}):          "logout",
			with("iss", strings.Repeat("\n", 9000)):                `\n`,
			f.provider.TokenOfSize("robot", auth.SecretBytesMax+2): "too large",

			with("iss", issuer+"/"): `expected "https://login.test", found "https://login.test/"`,
			with("aud", nil):        `expected "trunkline" "second", found none`,
			with("exp", nil):        "no expiry",
			with("exp", time.Now()): "expired (exp): expected a time after 2000-01-01T00:00:00Z, found 2000-01-01T00:00:00Z",
			with("exp", "never"):    "claims are malformed",
			with("nbf", late):       "(nbf)",
			with("iat", late):       "(iat)",
			with("sub", nil):        "no subject",
		}
		for _, bad := range f.provider.BadTokens("robot") {
			reasons[bad.Token] = bad.Reason
		}
		for token, want := range reasons {
			outcome, err := f.login(token)
			reason := fmt.Sprint(err)
			if outcome != rejected || !strings.Contains(reason, want) || len(reason) > 500 || strings.Contains(reason, token[len(token)-8:]) {
				f.Errorf("%s: %s, want %s", outcome, reason, want)
			}
		}
		f.expect(with("nbf", late.Add(-time.Second)), accepted, 0)
		f.expect(with("iat", late.Add(-time.Second)), accepted, 0)
		f.expect(with("aud", []string{"account", "second"}), accepted, 0)
		largest := f.provider.TokenOfSize("robot", auth.SecretBytesMax)
		f.expect(largest, accepted, 0)
		if len(largest) < auth.SecretBytesMax-1 {
			f.Errorf("the largest token has %d bytes", len(largest))
		}
	})
}

func TestAuthenticateReadsSubjectAndGroups(t *testing.T) {
	for _, row := range []struct {
		name, subjectClaim, groupsClaim string
		claims                          claims
		want                            string
	}{
		{"list", "", "", claims{"groups": []string{"a", "b"}}, `robot [a b] ""`},
		{"string", "", "", claims{"groups": "a"}, `robot [a] ""`},
		{"number", "", "", claims{"groups": []any{1, "a"}}, `robot [a] "the claim`},
		{"path", "", "realm_access.roles", claims{"realm_access": claims{"roles": "a"}}, "robot [a]"},
		{"path with dots", "", "kubernetes.io.namespace", claims{"kubernetes.io": claims{"namespace": "a"}}, "robot [a]"},
		{"URL", "", "https://a.test/groups", claims{"https://a.test/groups": "a"}, "robot [a]"},
		{"overflow", "", "", claims{"_claim_names": claims{"groups": "src1"}}, `robot [] "group overflow`},
		{"hasgroups", "", "", claims{"hasgroups": true}, `robot [] "group overflow`},
		{"email", "email", "", claims{"email": "a@b.test"}, `a@b.test [] "the claim \"groups\" is missing; the token has the claims \"aud\" \"email\"`},
		{"unverified email", "email", "", claims{"email": "a@b.test", "email_verified": false}, "unverified"},
	} {
		run(t, row.name, func(f *fixture) {
			f.config.SubjectClaim, f.config.GroupsClaim = row.subjectClaim, row.groupsClaim
			f.start()
			id, err := f.plugin.Authenticate(f.Context(), auth.Credentials{Secret: f.provider.Token("robot", row.claims)})
			if got := fmt.Sprintf("%s %v %q %v", id.Subject, id.Groups, id.Note, cmp.Or(err, id.Check())); !strings.Contains(got, row.want) {
				f.Errorf("%s, want %s", got, row.want)
			}
			if err == nil && (id.Provider != "corp" || id.Issuer != issuer || time.Until(id.Expiry) != time.Hour) {
				f.Errorf("%+v", id)
			}
		})
	}
}

func TestAuthenticateUsesEachKeyOnlyForItsPurpose(t *testing.T) {
	private := must(rsa.GenerateKey(rand.Reader, 2048))
	for _, row := range []struct {
		name                            string
		key                             any
		algorithm, published, use, want string
	}{
		{"RSA", private, "RS256", "RS256", "sig", accepted},
		{"any algorithm", private, "PS512", "", "", accepted},
		{"Ed25519", ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), "EdDSA", "EdDSA", "", accepted},
		{"another algorithm", private, "PS256", "RS256", "", rejected},
		{"SPIFFE", private, "RS256", "", "jwt-svid", accepted},
		{"encryption", private, "RS256", "", "enc", rejected},
	} {
		run(t, row.name, func(f *fixture) {
			key, other := jose.JSONWebKey{Key: row.key, KeyID: "a", Algorithm: row.algorithm}, oidctest.NewKey("b")
			f.provider.RotateTo(key)
			key.Algorithm, key.Use = row.published, row.use
			set := fmt.Sprintf(`{"keys":[{"kty":"new"},{"kty":"RSA"},null,%s,%s]}`, must(other.Public().MarshalJSON()), must(key.Public().MarshalJSON()))
			f.handlers.Store(oidctest.KeysPath, body(set))
			f.start()
			f.expect(f.token(), row.want, 0)
		})
	}
}
