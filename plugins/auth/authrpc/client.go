// Package authrpc carries the contract of auth plugins over gRPC. Client is an auth.Authenticator, and Register serves an
// implementation. The client checks each response, and reports a rejection only if the plugin has sent one. The caller
// sets the deadlines.
package authrpc

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/internal/rpcerror"
	authpb "github.com/trunkline-mq/trunkline/protocol/pluginpb/auth/v1"
)

// Client calls a plugin. It is safe for concurrent use.
type Client struct{ rpc authpb.AuthClient }

// NewClient returns a client that uses cc, and does not close it.
func NewClient(cc grpc.ClientConnInterface) *Client { return &Client{authpb.NewAuthClient(cc)} }

// Authenticate implements auth.Authenticator.
func (c *Client) Authenticate(ctx context.Context, credentials auth.Credentials) (auth.Identity, error) {
	resp, err := c.rpc.Authenticate(ctx, &authpb.Credentials{Name: credentials.Name, Secret: credentials.Secret})
	if err != nil {
		return auth.Identity{}, fromStatus(ctx, "authenticate", err, credentials.Secret)
	}
	id := auth.Identity{
		Provider: resp.GetProvider(), Issuer: resp.GetIssuer(), Subject: resp.GetSubject(), Groups: resp.GetGroups(),
		Note: redact(resp.GetNote(), credentials.Secret),
	}
	if expiry := resp.GetExpiryUnixMillis(); expiry > 0 {
		id.Expiry = time.UnixMilli(expiry)
	}
	if err := id.Check(); err != nil {
		return auth.Identity{}, fmt.Errorf("%w: %w", ErrBadAnswer, err)
	}
	return id, nil
}

// Providers implements auth.Authenticator.
func (c *Client) Providers(ctx context.Context, probe bool) ([]auth.Provider, error) {
	resp, err := c.rpc.Providers(ctx, &authpb.ProvidersRequest{Probe: probe})
	if err != nil {
		return nil, fromStatus(ctx, "providers", err, "")
	}
	var all []auth.Provider
	for _, sent := range resp.GetProviders() {
		p := auth.Provider{Name: sent.GetName(), Issuer: sent.GetIssuer(), Problem: rpcerror.Bounded(sent.GetProblem()), Unusable: sent.GetUnusable()}
		isRepeated := slices.ContainsFunc(all, func(other auth.Provider) bool { return other.Name == p.Name })
		if !auth.IsProviderName(p.Name) || isRepeated || p.Issuer == "" {
			return nil, fmt.Errorf("%w: the provider %.64q lacks a valid and unique name, or an issuer", ErrBadAnswer, p.Name)
		}
		p.Note = rpcerror.Bounded(sent.GetNote())
		if at := sent.GetKeysDownloadedUnixMillis(); at > 0 {
			p.KeysDownloaded = time.UnixMilli(at)
		}
		p.Browser, p.CLI = decodeBrowser(sent.GetBrowser()), decodeBrowser(sent.GetCli())
		for _, b := range []*auth.Browser{p.Browser, p.CLI} {
			if b != nil && (!isWebURL(b.AuthURL) || !isWebURL(b.TokenURL)) {
				return nil, fmt.Errorf("%w: an endpoint of the provider %s is not an HTTP or HTTPS URL", ErrBadAnswer, p.Name)
			}
		}
		all = append(all, p)
	}
	return all, nil
}

func decodeBrowser(b *authpb.Browser) *auth.Browser {
	if b == nil {
		return nil
	}
	return &auth.Browser{
		AuthURL: b.GetAuthUrl(), TokenURL: b.GetTokenUrl(), ClientID: b.GetClientId(), Scopes: b.GetScopes(), UsesIDToken: b.GetUsesIdToken(),
		HasSecret: b.GetHasSecret(), PublicSecret: b.GetPublicSecret(),
	}
}

func isWebURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Host != "" && (u.Scheme == "https" || u.Scheme == "http")
}

// Redeem implements auth.Redeemer. It returns ErrPlugin if the plugin lacks the call.
func (c *Client) Redeem(ctx context.Context, g auth.Grant) (string, error) {
	tokens, err := c.Exchange(ctx, g)
	return tokens.Secret, err
}

// Exchange implements auth.Exchanger. A plugin that is only an auth.Redeemer returns no refresh token.
func (c *Client) Exchange(ctx context.Context, g auth.Grant) (auth.Tokens, error) {
	resp, err := c.rpc.Redeem(ctx, &authpb.Grant{
		Provider: g.Provider, Code: g.Code, RedirectUrl: g.RedirectURL, Verifier: g.Verifier, Nonce: g.Nonce, RefreshToken: g.RefreshToken,
	})
	if err != nil {
		return auth.Tokens{}, fromStatus(ctx, "redeem", err, cmp.Or(g.RefreshToken, g.Code))
	}
	if size := len(resp.GetSecret()); size == 0 || size > auth.SecretBytesMax {
		return auth.Tokens{}, fmt.Errorf("%w: the secret has %d bytes, instead of 1 to %d", ErrBadAnswer, size, auth.SecretBytesMax)
	}
	tokens := auth.Tokens{Secret: resp.GetSecret()}
	if len(resp.GetRefreshToken()) <= auth.SecretBytesMax { // the login also works without it
		tokens.RefreshToken = resp.GetRefreshToken()
	}
	return tokens, nil
}
