// Package auth is the contract of the plugins that turn a client's secret into an identity, such as the subject of a token.
//
// A plugin never returns permissions. The server selects the stored user that has the identity, and applies the rules and
// quotas of that user. No error, log line or result of Authenticate may contain the secret.
package auth

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"
)

// SecretBytesMax limits a secret.
const SecretBytesMax = 32 << 10

// RejectedError reports that a secret is not valid, so that a retry is useless. Any other error means that the plugin
// cannot decide at present, and clients retry.
type RejectedError struct {
	Reason string // names the failed check, for administrators
}

func (e *RejectedError) Error() string { return e.Reason }

// Reject returns a RejectedError.
func Reject(format string, args ...any) error { return &RejectedError{fmt.Sprintf(format, args...)} }

// IsRejected reports whether err is or wraps a RejectedError.
func IsRejected(err error) bool {
	_, ok := errors.AsType[*RejectedError](err)
	return ok
}

// Credentials are what a client has sent. Both texts are valid UTF-8.
type Credentials struct {
	Name   string // may be empty
	Secret string
}

// Identity is the owner of a secret.
type Identity struct {
	Provider string // the Name of a Provider
	Issuer   string // the Issuer of that Provider
	Subject  string // unique at the issuer, and never reassigned
	Groups   []string
	Expiry   time.Time // when the client's session ends
	Note     string    // for administrators, such as why groups are missing; may be empty
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

// IsProviderName reports whether a provider can have a name.
func IsProviderName(name string) bool { return len(name) <= 64 && namePattern.MatchString(name) }

// Check returns an error if a required field is missing.
func (id Identity) Check() error {
	if !IsProviderName(id.Provider) || id.Issuer == "" || id.Subject == "" || id.Expiry.IsZero() {
		return errors.New("the identity lacks a valid provider name, an issuer, a subject or an expiry")
	}
	return nil
}

// Provider is a source of identities.
type Provider struct {
	Name   string // as administrators write it; see IsProviderName
	Issuer string // usually a URL, to which stored identities are bound

	Problem  string // what is wrong with the provider; empty: nothing is known to be wrong
	Unusable bool   // the problem prevents logins at present
	Note     string // for administrators, and no problem; may be empty

	KeysDownloaded time.Time // the last successful download; zero: there was none, or the plugin needs no keys

	Browser *Browser // nil: the provider offers no login with a browser, or its endpoints are not known yet
	CLI     *Browser // the client for trunkline login; nil: it uses Browser, as the console does
}

// Browser describes OAuth's authorization code flow with PKCE. The server shows it to clients before their login.
type Browser struct {
	AuthURL, TokenURL string
	ClientID          string
	Scopes            []string
	UsesIDToken       bool   // the secret for Authenticate is the ID token, instead of the access token
	HasSecret         bool   // the provider may require a client secret
	PublicSecret      string // the client secret, if the operator has chosen to publish it
}

// Authenticator checks secrets. Its methods are called concurrently, and return when ctx ends.
type Authenticator interface {
	// Authenticate returns the owner of a secret. The server may reuse a result for some seconds.
	Authenticate(ctx context.Context, c Credentials) (Identity, error)
	// Providers lists all configured providers, also those that are down. It contacts them only if probe is set.
	Providers(ctx context.Context, probe bool) ([]Provider, error)
}

// Grant is the result of a browser's visit to a provider.
type Grant struct {
	Provider    string // its name
	Code        string
	RedirectURL string
	Verifier    string // of PKCE
	Nonce       string // that the ID token must have

	RefreshToken string // only for an Exchanger; it replaces all fields but Provider
}

// Redeemer is implemented by an Authenticator whose providers have a Browser.
type Redeemer interface {
	// Redeem exchanges an authorization code for a secret that Authenticate accepts. The console uses it.
	Redeem(ctx context.Context, g Grant) (secret string, _ error)
}

// Tokens are the result of a Grant.
type Tokens struct {
	Secret       string // for Authenticate
	RefreshToken string // for the next Grant; empty: the login cannot be renewed
}

// Exchanger is implemented by a Redeemer that can renew logins.
type Exchanger interface {
	// Exchange works like Redeem, and also accepts a Grant with a refresh token that it has returned.
	Exchange(ctx context.Context, g Grant) (Tokens, error)
}

// Exchange passes a grant to a plugin, which must be an Exchanger or a Redeemer.
func Exchange(ctx context.Context, plugin Authenticator, g Grant) (Tokens, error) {
	switch plugin := plugin.(type) {
	case Exchanger:
		return plugin.Exchange(ctx, g)
	case Redeemer:
		if g.RefreshToken != "" {
			return Tokens{}, Reject("the auth plugin cannot renew a login")
		}
		secret, err := plugin.Redeem(ctx, g)
		return Tokens{Secret: secret}, err
	}
	return Tokens{}, errors.New("the auth plugin offers no login with a browser")
}
