package oauthflow

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// DiscoveryPath follows the issuer in the URL of its discovery document.
const DiscoveryPath = "/.well-known/openid-configuration"

// CheckTokenURL returns an error unless the token endpoint belongs to the site at which the person logs in. A server that names
// the endpoints could otherwise receive the code and its verifier, and get a refresh token with them.
func (c Client) CheckTokenURL(ctx context.Context) error {
	l := c.Login
	if originOf(l.TokenURL) == originOf(l.AuthURL) {
		return nil
	}
	if originOf(l.Issuer) != originOf(l.AuthURL) {
		return fmt.Errorf("%w: the token endpoint %.200q does not belong to the login page %.200q", ErrRefused, l.TokenURL, l.AuthURL)
	}
	return c.confirmTokenURL(ctx)
}

// CheckIssuer returns an error unless the token endpoint belongs to the provider that a callback names in its parameter iss
// (RFC 9207). CheckTokenURL is not enough, because a login page can redirect to another provider. Not all providers send iss.
func (c Client) CheckIssuer(ctx context.Context, issuer string) error {
	switch {
	case issuer == "":
		return nil
	case issuer != c.Login.Issuer:
		return fmt.Errorf("%w: the provider %.200q has responded instead of %.200q", ErrRefused, issuer, c.Login.Issuer)
	case originOf(issuer) == originOf(c.Login.TokenURL):
		return nil
	}
	return c.confirmTokenURL(ctx)
}

// confirmTokenURL returns an error unless the issuer publishes the token endpoint.
func (c Client) confirmTokenURL(ctx context.Context) error {
	l := c.Login
	if CheckURL(l.Issuer) == nil {
		published, err := c.discoverTokenURL(ctx)
		if err != nil {
			return fmt.Errorf("confirm the token endpoint at %q: %w", l.Issuer, err)
		}
		if published == l.TokenURL {
			return nil
		}
	}
	return fmt.Errorf("%w: the token endpoint %.200q does not belong to the issuer %.200q", ErrRefused, l.TokenURL, l.Issuer)
}

func originOf(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return text
	}
	return u.Scheme + "://" + u.Host
}

func (c Client) discoverTokenURL(ctx context.Context) (string, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(c.Login.Issuer, "/")+DiscoveryPath, nil)
	if err != nil {
		return "", err
	}
	response, err := c.httpClient().Do(r)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	var document struct {
		TokenURL string `json:"token_endpoint"`
	}
	err = json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&document)
	return document.TokenURL, err
}

// httpClient follows no redirect, because that would lead to an unchecked address.
func (c Client) httpClient() *http.Client {
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &http.Client{Transport: c.Transport, CheckRedirect: stay, Timeout: requestTimeout}
}
