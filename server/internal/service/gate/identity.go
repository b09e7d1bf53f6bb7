package gate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// SetSessionMax limits the duration of later logins through the auth plugin. 0 is no limit.
func (g *Gate) SetSessionMax(d time.Duration) { g.sessionMax.Store(int64(d)) }

// SessionMax returns the value of SetSessionMax.
func (g *Gate) SessionMax() time.Duration { return time.Duration(g.sessionMax.Load()) }

// externalSecret returns the secret that the auth plugin should check, or "".
func (g *Gate) externalSecret(p access.Proof) string {
	if g.plugin.auth == nil {
		return ""
	}
	return g.state.Load().users.ExternalSecret(p)
}

// verdict is the result of a secret's check by the auth plugin.
type verdict struct {
	owner      auth.Identity // zero unless the secret is valid
	login      Login         // has an Identity if the secret is valid, and a User if that may log in
	matched    access.Identity
	secretHash [sha256.Size]byte // zero after a refusal
	reason     string            // of a refusal, for administrators
	refusal    *errcode.Error    // for the client
}

// judge asks the plugin for the owner of a secret, and selects its user. The user current wins if the proof leaves a choice.
func (g *Gate) judge(ctx context.Context, p access.Proof, secret, current string) verdict {
	owner, err := g.plugin.authenticate(ctx, auth.Credentials{Name: p.User, Secret: secret})
	switch {
	case auth.IsRejected(err):
		return verdict{reason: err.Error(), refusal: ErrWrong}
	case err != nil:
		return verdict{reason: err.Error(), refusal: errUnavailable}
	case time.Until(owner.Expiry) < time.Millisecond: // Kafka's clients would take 0 ms for no limit
		return verdict{reason: "the token expired at " + owner.Expiry.UTC().Format(time.RFC3339), refusal: ErrWrong}
	}
	claims := access.Claims{Provider: owner.Provider, Issuer: owner.Issuer, Subject: owner.Subject, Groups: owner.Groups}
	v := verdict{owner: owner, login: Login{Identity: claims.Identity().String(), Expires: owner.Expiry}}
	if limit := g.SessionMax(); limit > 0 && limit < time.Until(owner.Expiry) {
		v.login.Expires = time.Now().Add(limit)
	}
	if p.User == "" {
		p.User = current
	}
	match, err := g.state.Load().users.Select(claims, p)
	if err != nil {
		hint := "an administrator adds the identity with trunkline user alter --add-identity"
		if _, ok := errors.AsType[*access.ChoiceError](err); ok {
			hint = "name a matching user beside the token: AUTH USER TOKEN, or for Kafka's OAUTHBEARER the SASL extension user"
		}
		v.reason = err.Error()
		v.refusal = errcode.Wrap(errcode.NotAuthenticated, err, v.reason, hint)
		return v
	}
	v.matched = match.Identity
	v.secretHash = sha256.Sum256([]byte(secret))
	v.login.User = match.User
	v.login.credential = match.Identity.Credential()
	return v
}

// admit records a verdict, and returns its login or its refusal.
func (g *Gate) admit(ctx context.Context, address string, v verdict) (Login, *errcode.Error) {
	if v.refusal == nil {
		g.admitted(v.login.Actor(address), v.secretHash, "matched", v.matched.String(), "expires", v.login.Expires.UTC().Format(time.RFC3339))
		return v.login, nil
	}
	details := []any{"reason", v.reason}
	if v.login.Identity != "" {
		details = append(details, "issuer", v.owner.Issuer, "groups", clipGroups(v.owner.Groups))
	}
	if v.owner.Note != "" {
		details = append(details, "note", v.owner.Note)
	}
	g.loginFailed(v.login.Actor(address), details...)
	if v.refusal == ErrWrong {
		_ = g.checks.run(ctx, address, func() bool { return false }) // delays the next guess, as a full lane does too
	}
	return Login{}, v.refusal
}

// clipGroups bounds the groups for a line of the log. The 200 groups of Entra ID fit.
func clipGroups(groups []string) []string {
	room := 8 << 10
	shown := []string{}
	for i, group := range groups {
		room -= len(group) + len(`"",`)
		if room < 0 {
			return append(shown, fmt.Sprintf("(%d more)", len(groups)-i))
		}
		shown = append(shown, group)
	}
	return shown
}

// Explain says which user a token selects at this broker, or which check it fails. user is the client's choice, or "".
func (g *Gate) Explain(ctx context.Context, token, user string) answer.TokenTest {
	p := access.Proof{Token: token, User: user}
	u, _, why := g.state.Load().users.Verify(p)
	switch {
	case why == nil:
		return answer.TokenTest{Accepted: true, User: u.Name}
	case len(token) > auth.SecretBytesMax:
		return answer.TokenTest{Reason: errTooLong.What}
	case g.plugin.auth == nil:
		return answer.TokenTest{Reason: why.Error() + ", and this broker has neither auth.oidc nor auth.plugin"}
	case g.externalSecret(p) == "":
		return answer.TokenTest{Reason: why.Error()}
	}
	v := g.judge(ctx, p, token, "")
	result := answer.TokenTest{
		Accepted: v.refusal == nil, User: v.login.User, Reason: v.reason,
		Identity: v.login.Identity, Issuer: v.owner.Issuer, Groups: v.owner.Groups, Expires: v.login.Expires.UTC(), Note: v.owner.Note,
	}
	switch v.refusal {
	case nil:
		result.Matched = v.matched.String()
	case errUnavailable:
		result.Reason = "the token cannot be checked at present: " + v.reason
	default:
		result.Choices = Choices(v.refusal)
	}
	return result
}

// Choices returns the users among which the client of a refused login must choose, or nil.
func Choices(refusal *errcode.Error) []string {
	if choice, ok := errors.AsType[*access.ChoiceError](refusal); ok {
		return choice.Users
	}
	return nil
}

// BrowserLogins lists the providers at which people can log in with trunkline login. Everybody may see them.
func (g *Gate) BrowserLogins(ctx context.Context) ([]answer.BrowserLogin, *errcode.Error) {
	return g.listLogins(ctx, func(p auth.Provider) *auth.Browser { return cmp.Or(p.CLI, p.Browser) })
}

// ConsoleLogins works like BrowserLogins for the console, which may be another client of a provider.
func (g *Gate) ConsoleLogins(ctx context.Context) ([]answer.BrowserLogin, *errcode.Error) {
	return g.listLogins(ctx, func(p auth.Provider) *auth.Browser { return p.Browser })
}

func (g *Gate) listLogins(ctx context.Context, clientOf func(auth.Provider) *auth.Browser) ([]answer.BrowserLogin, *errcode.Error) {
	providers, err := g.Providers(ctx, false)
	isIncomplete := err != nil
	all := []answer.BrowserLogin{}
	for _, p := range providers {
		b := clientOf(p)
		if b == nil {
			isIncomplete = isIncomplete || p.Unusable
			continue
		}
		all = append(all, answer.BrowserLogin{
			Name: p.Name, Issuer: p.Issuer, AuthURL: b.AuthURL, TokenURL: b.TokenURL, ClientID: b.ClientID, Scopes: b.Scopes, UsesIDToken: b.UsesIDToken,
			HasSecret: b.HasSecret, PublicSecret: b.PublicSecret,
		})
	}
	if len(all) == 0 && isIncomplete {
		return nil, errUnavailable
	}
	return all, nil
}

// Redeem exchanges the authorization code or refresh token of a browser at an address for a token, which LogIn has yet to check.
func (g *Gate) Redeem(ctx context.Context, address string, grant auth.Grant) (tokens auth.Tokens, _ *errcode.Error) {
	if g.plugin.auth == nil {
		return auth.Tokens{}, errcode.New(errcode.NotSupported, "this broker has no identity provider for browsers", "see docs/guides/sso.md")
	}
	if g.checks.run(ctx, address, func() bool { return true }) != nil {
		return auth.Tokens{}, errTooMany
	}
	err := g.plugin.grants.call(ctx, func(ctx context.Context) (err error) {
		tokens, err = auth.Exchange(ctx, g.plugin.auth, grant)
		return err
	})
	if err == nil {
		return tokens, nil
	}
	v := verdict{reason: fmt.Sprint("redeem the authorization code: ", withoutSecret(err.Error(), grant.Code)), refusal: errUnavailable}
	if grant.RefreshToken != "" {
		v.reason = "renew a console session: " + withoutSecret(err.Error(), grant.RefreshToken)
	}
	if auth.IsRejected(err) {
		v.refusal = ErrWrong
	}
	_, refusal := g.admit(ctx, address, v)
	return auth.Tokens{}, refusal
}
