package oidc

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json" // case-sensitive, and refuses duplicate names
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/trunkline-mq/trunkline/plugins/auth"
)

// clockTolerance is how far the provider's clock may be ahead. The expiry has no tolerance, because it ends a session.
const clockTolerance = time.Minute

const logoutEvent = "http://schemas.openid.net/event/backchannel-logout"

var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

type header struct {
	Algorithm string `json:"alg"`
	KeyID     string `json:"kid"`
	Type      string `json:"typ"`
}

// token is a parsed JWT, whose signature may be false.
type token struct {
	text       string
	header     header
	signed     *jose.JSONWebSignature
	registered jwt.Claims
	claims     map[string]any
}

// parseToken drops the errors of the libraries, because they may quote the secret.
func parseToken(text string) (*token, error) {
	if len(text) > auth.SecretBytesMax {
		return nil, auth.Reject("the token is too large: expected at most %d bytes, found %d", auth.SecretBytesMax, len(text))
	}
	if strings.ContainsAny(text, ` "`) {
		return nil, auth.Reject("the secret is not a JWT; send only the token, without quotes, JSON or the word Bearer")
	}
	t := &token{text: text}
	first, _, _ := strings.Cut(text, ".")
	decoded, err := base64.RawURLEncoding.DecodeString(first)
	if err != nil || json.Unmarshal(decoded, &t.header) != nil {
		return nil, auth.Reject("the secret is not a JWT; opaque tokens are not supported")
	}
	if strings.Count(text, ".") == 4 {
		return nil, auth.Reject("the token is encrypted (JWE); only signed tokens are supported")
	}
	if err := checkAlgorithm(t.header.Algorithm); err != nil {
		return nil, err
	}
	t.signed, err = jose.ParseSignedCompact(text, algorithms)
	if err != nil {
		return nil, auth.Reject("the token is malformed: expected a header, claims and a signature in base64url, separated by dots")
	}
	payload := t.signed.UnsafePayloadWithoutVerification()
	if json.Unmarshal(payload, &t.registered) != nil || json.Unmarshal(payload, &t.claims) != nil {
		return nil, auth.Reject("the token's claims are malformed: expected JSON with strings in iss, sub, aud and jti, and numbers in exp, nbf and iat")
	}
	if strings.HasSuffix(strings.ToLower(t.header.Type), "logout+jwt") || lookUp(t.claims, "events."+logoutEvent) != nil {
		return nil, auth.Reject("the token is a logout token: expected an access token or an ID token")
	}
	return t, nil
}

func checkAlgorithm(name string) error {
	problem := "the token has an unsupported algorithm"
	switch {
	case slices.Contains(algorithms, jose.SignatureAlgorithm(name)):
		return nil
	case name == "ed25519-nkey" || name == "ed25519":
		problem = "NATS operator JWTs are not supported"
	case name == "" || strings.EqualFold(name, "none"):
		problem = "the token is unsigned"
	case strings.HasPrefix(name, "HS"):
		problem = "the token has a symmetric algorithm"
	}
	return auth.Reject("%s: expected an algorithm (alg) of %v, found %s", problem, algorithms, quote(name))
}

// identity checks all claims except the issuer.
func (t *token) identity(p Provider, now time.Time) (auth.Identity, error) {
	var found jwt.Audience
	for _, claim := range p.AudienceClaim {
		values, _ := stringsOf(lookUp(t.claims, claim))
		found = append(found, values...)
	}
	if !slices.ContainsFunc(p.Audience, found.Contains) {
		return auth.Identity{}, auth.Reject("the token has the wrong audience (%s): expected %s, found %s; %s",
			strings.Join(p.AudienceClaim, ", "), quote(p.Audience...), quote(found...), t.listClaims())
	}
	if err := t.checkTimes(now); err != nil {
		return auth.Identity{}, err
	}
	subject, _ := lookUp(t.claims, p.SubjectClaim).(string)
	if subject == "" {
		return auth.Identity{}, auth.Reject("the token has no subject: expected a string in the claim %q; %s", p.SubjectClaim, t.listClaims())
	}
	// At many providers, people can enter any address.
	if p.SubjectClaim == "email" && fmt.Sprint(t.claims["email_verified"]) == "false" {
		return auth.Identity{}, auth.Reject("the token's subject is an unverified address (email_verified): expected true, found false")
	}
	identity := auth.Identity{Provider: p.Name, Issuer: p.Issuer, Subject: subject, Expiry: t.registered.Expiry.Time()}
	identity.Groups, identity.Note = t.groups(p.GroupsClaim)
	return identity, nil
}

func (t *token) checkTimes(now time.Time) error {
	c, latest := t.registered, now.Add(clockTolerance)
	switch {
	case c.Expiry == nil:
		return auth.Reject("the token has no expiry (exp)")
	case !c.Expiry.Time().After(now):
		return auth.Reject("the token has expired (exp): expected a time after %s, found %s", formatTime(now), formatTime(c.Expiry.Time()))
	case c.NotBefore.Time().After(latest):
		return auth.Reject("the token is not valid yet (nbf): expected at most %s, found %s", formatTime(latest), formatTime(c.NotBefore.Time()))
	case c.IssuedAt.Time().After(latest):
		return auth.Reject("the token was issued in the future (iat): expected at most %s, found %s", formatTime(latest), formatTime(c.IssuedAt.Time()))
	}
	return nil
}

func (t *token) groups(claim string) (groups []string, note string) {
	value := lookUp(t.claims, claim)
	if value == nil {
		note = fmt.Sprintf("the claim %q is missing; %s", claim, t.listClaims())
		if lookUp(t.claims, "_claim_names."+claim) != nil || t.claims["hasgroups"] == true {
			note = "group overflow: the provider left the groups out of the token, as Entra ID does above 200 groups; " +
				"let it send only the groups that are assigned to the application"
		}
		return nil, note
	}
	groups, isComplete := stringsOf(value)
	if !isComplete {
		note = fmt.Sprintf("the claim %q has values that are ignored, because they are empty or not strings", claim)
	}
	return groups, note
}

// listClaims leaves out the values, which may be personal data.
func (t *token) listClaims() string {
	return "the token has the claims " + quote(slices.Sorted(maps.Keys(t.claims))...)
}

// stringsOf returns the non-empty strings of a claim that is a string or a list.
func stringsOf(value any) (all []string, isComplete bool) {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	for _, item := range items {
		if text, _ := item.(string); text != "" {
			all = append(all, text)
		}
	}
	return all, len(all) == len(items)
}

func (t *token) isSignedBy(key jose.JSONWebKey) bool {
	differs := func(a, b string) bool { return a != "" && b != "" && a != b }
	if differs(key.KeyID, t.header.KeyID) || differs(key.Algorithm, t.header.Algorithm) {
		return false
	}
	_, err := t.signed.Verify(key.Key)
	return err == nil
}

// lookUp returns the value at a dotted path, or nil. Names may contain dots too, as in kubernetes.io.namespace.
func lookUp(claims map[string]any, path string) any {
	if value, ok := claims[path]; ok {
		return value
	}
	for dot := strings.LastIndexByte(path, '.'); dot >= 0; dot = strings.LastIndexByte(path[:dot], '.') {
		if inner, ok := claims[path[:dot]].(map[string]any); ok {
			return lookUp(inner, path[dot+1:])
		}
	}
	return nil
}

// quote formats untrusted values for a message of bounded length.
func quote(values ...string) string {
	const charactersMax = 300
	if len(values) == 0 {
		return "none"
	}
	text := strings.Trim(fmt.Sprintf("%+q", values), "[]")
	if len(text) > charactersMax {
		return text[:charactersMax] + "…"
	}
	return text
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
