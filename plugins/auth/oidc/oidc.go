// Package oidc is the auth plugin for the signed tokens (JWTs) of OpenID Connect providers and of Kubernetes.
//
// It verifies tokens locally. One goroutine for each provider downloads the public keys and stores them on disk, so
// that logins continue during an outage.
package oidc

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Options configure an Authenticator.
type Options struct {
	Providers []Provider
	Dir       string            // for the last keys, created if needed; empty: they stay in memory
	Logger    *slog.Logger      // nil: no log
	Transport http.RoundTripper // replaces the network and ca_file in tests
}

// Authenticator implements auth.Authenticator, auth.Redeemer and auth.Exchanger.
type Authenticator struct {
	caches  []*keyCache
	stop    context.CancelFunc
	running sync.WaitGroup
}

// New reads the stored keys and starts the downloads. It does not wait for any provider.
func New(o Options) (*Authenticator, error) {
	if err := Check(o.Providers); err != nil {
		return nil, err
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(context.Background())
	a := &Authenticator{stop: stop}
	for _, p := range o.Providers {
		cache := newKeyCache(p.withDefaults(), o)
		a.caches = append(a.caches, cache)
		a.running.Go(func() { cache.run(ctx) })
	}
	return a, nil
}

// Close stops the downloads.
func (a *Authenticator) Close() error {
	a.stop()
	a.running.Wait()
	return nil
}

// Authenticate implements auth.Authenticator.
func (a *Authenticator) Authenticate(ctx context.Context, c auth.Credentials) (auth.Identity, error) {
	t, err := parseToken(c.Secret)
	if err != nil {
		return auth.Identity{}, err
	}
	cache, err := a.cacheOf(t.registered.Issuer)
	if err != nil {
		return auth.Identity{}, err
	}
	// The claims come first, so that an expired token causes no download, and is also rejected during an outage.
	identity, err := t.identity(cache.provider.Provider, time.Now())
	if err != nil {
		return auth.Identity{}, err
	}
	if err := cache.verify(ctx, t); err != nil {
		return auth.Identity{}, err
	}
	if err := t.checkTimes(time.Now()); err != nil { // verify may have waited
		return auth.Identity{}, err
	}
	return identity, nil
}

func (a *Authenticator) cacheOf(issuer string) (*keyCache, error) {
	var expected []string
	for _, cache := range a.caches {
		if cache.provider.Issuer == issuer {
			return cache, nil
		}
		expected = append(expected, cache.provider.Issuer)
	}
	return nil, auth.Reject("the token has the wrong issuer (iss): expected %s, found %s", quote(expected...), quote(issuer))
}

// Providers implements auth.Authenticator.
func (a *Authenticator) Providers(ctx context.Context, probe bool) ([]auth.Provider, error) {
	providers := make([]auth.Provider, len(a.caches))
	var probes sync.WaitGroup
	for i, cache := range a.caches {
		probes.Go(func() { providers[i] = cache.describe(ctx, probe) })
	}
	probes.Wait()
	return providers, nil
}

// Redeem implements auth.Redeemer.
func (a *Authenticator) Redeem(ctx context.Context, g auth.Grant) (string, error) {
	tokens, err := a.Exchange(ctx, g)
	return tokens.Secret, err
}

// Exchange implements auth.Exchanger.
func (a *Authenticator) Exchange(ctx context.Context, g auth.Grant) (auth.Tokens, error) {
	at := slices.IndexFunc(a.caches, func(c *keyCache) bool { return c.provider.Name == g.Provider && c.provider.allowsBrowser() })
	if at < 0 {
		return auth.Tokens{}, auth.Reject("no provider named %s offers a login with a browser", quote(g.Provider))
	}
	provider := a.caches[at].provider
	browser := a.caches[at].describe(ctx, false).Browser
	if browser == nil {
		return auth.Tokens{}, errors.New("the token endpoint of " + provider.Name + " is not known")
	}
	transport, err := provider.newTransport()
	if err != nil {
		return auth.Tokens{}, err
	}
	login := answer.BrowserLogin{TokenURL: browser.TokenURL, ClientID: browser.ClientID, UsesIDToken: browser.UsesIDToken}
	client := oauthflow.Client{Login: login, Transport: transport}
	if provider.ClientSecretFile != "" {
		client.Secret, err = secretfile.Read("auth.oidc.client_secret_file", provider.ClientSecretFile, secretfile.LineBytesMax)
		if err != nil {
			return auth.Tokens{}, err
		}
	}
	var token oauthflow.Token
	if g.RefreshToken != "" {
		token, err = client.Refresh(ctx, g.RefreshToken)
	} else {
		token, err = client.Exchange(ctx, oauthflow.Attempt{RedirectURL: g.RedirectURL, Nonce: g.Nonce, Verifier: g.Verifier}, g.Code)
	}
	if errors.Is(err, oauthflow.ErrRefused) {
		return auth.Tokens{}, auth.Reject("%v", err)
	}
	return auth.Tokens{Secret: token.Secret, RefreshToken: token.Refresh}, err
}
