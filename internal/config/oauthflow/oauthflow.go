// Package oauthflow is the client's side of OAuth's authorization code flow with PKCE, for the console, the CLI and the
// plugin oidc. It verifies no signatures, because the server does that at the login. Its errors contain no secrets.
package oauthflow

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const requestTimeout = 10 * time.Second

// ErrRefused is wrapped by the errors after which a retry is useless. Any other error is an outage.
var ErrRefused = errors.New("the login is refused")

// ErrClient is an ErrRefused that concerns the client's id or secret, instead of the person.
var ErrClient = fmt.Errorf("%w for this client", ErrRefused)

// Client is a client of one provider.
type Client struct {
	Login     answer.BrowserLogin
	Secret    string            // empty: Login.PublicSecret, if there is one
	Transport http.RoundTripper // nil: the default
}

// Attempt is what the caller keeps while the browser visits the provider.
type Attempt struct {
	RedirectURL string
	State       string // the caller must compare it with the callback's parameter
	Nonce       string
	Verifier    string
}

// Token is the result of a login.
type Token struct {
	Secret  string    // for the server: the ID token or the access token, depending on UsesIDToken
	Expiry  time.Time // of Secret; zero: unknown
	Refresh string    // replaces the previous refresh token; empty: the provider issues none
}

// Begin returns a new attempt, and the URL that the browser must open.
func (c Client) Begin(redirectURL string) (_ Attempt, authURL string, _ error) {
	if err := errors.Join(CheckURL(c.Login.AuthURL), CheckURL(c.Login.TokenURL)); err != nil {
		return Attempt{}, "", fmt.Errorf("%w: %w", ErrRefused, err)
	}
	a := Attempt{RedirectURL: redirectURL, State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier()}
	return a, c.config(redirectURL).AuthCodeURL(a.State, oauth2.S256ChallengeOption(a.Verifier), oauth2.SetAuthURLParam("nonce", a.Nonce)), nil
}

// Exchange redeems the code of an attempt.
func (c Client) Exchange(ctx context.Context, a Attempt, code string) (Token, error) {
	response, err := c.request(ctx, func(ctx context.Context) (*oauth2.Token, error) {
		return c.config(a.RedirectURL).Exchange(ctx, code, oauth2.VerifierOption(a.Verifier))
	}, code, a.Verifier)
	if err != nil {
		return Token{}, err
	}
	if a.Nonce == "" || claimsOf(idToken(response)).Nonce != a.Nonce {
		return Token{}, fmt.Errorf("%w: the provider returned no ID token with the nonce of this login", ErrRefused)
	}
	return c.selectToken(response)
}

// Refresh gets a new token. Many providers accept a refresh token only once.
func (c Client) Refresh(ctx context.Context, refreshToken string) (Token, error) {
	if refreshToken == "" {
		return Token{}, fmt.Errorf("%w: the provider has issued no refresh token", ErrRefused)
	}
	response, err := c.request(ctx, func(ctx context.Context) (*oauth2.Token, error) {
		return c.config("").TokenSource(ctx, &oauth2.Token{RefreshToken: refreshToken}).Token()
	}, refreshToken)
	if err != nil {
		return Token{}, err
	}
	return c.selectToken(response)
}

// CheckClient returns ErrClient if the provider requires a secret that the client lacks. It finds that out with a false code,
// because Entra ID, for example, accepts the same client with and without its secret.
func (c Client) CheckClient(ctx context.Context, a Attempt) error {
	if !c.Login.HasSecret || c.secret() != "" {
		return nil
	}
	a.Verifier = oauth2.GenerateVerifier()
	if _, err := c.Exchange(ctx, a, rand.Text()); errors.Is(err, ErrClient) {
		return err
	}
	return nil
}

func (c Client) secret() string { return cmp.Or(c.Secret, c.Login.PublicSecret) }

func (c Client) config(redirectURL string) *oauth2.Config {
	endpoint := oauth2.Endpoint{AuthURL: c.Login.AuthURL, TokenURL: c.Login.TokenURL}
	if c.secret() == "" {
		endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	return &oauth2.Config{ClientID: c.Login.ClientID, ClientSecret: c.secret(), Endpoint: endpoint, RedirectURL: redirectURL, Scopes: c.Login.Scopes}
}

// request runs a call to the token endpoint. Its errors hide the secrets that the call sends.
func (c Client) request(ctx context.Context, call func(context.Context) (*oauth2.Token, error), secrets ...string) (*oauth2.Token, error) {
	if err := CheckURL(c.Login.TokenURL); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := call(context.WithValue(ctx, oauth2.HTTPClient, c.httpClient()))
	if err != nil {
		return nil, c.explain(err, append(secrets, c.secret()))
	}
	return response, nil
}

var errorCodePattern = regexp.MustCompile(`^[a-z_]{1,40}$`)

// explain replaces an error of the library, which may quote the response.
func (c Client) explain(err error, secrets []string) error {
	if network, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("request a token from %s: %w", c.Login.TokenURL, network.Err)
	}
	failure, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return fmt.Errorf("the response of %s contains no token", c.Login.TokenURL)
	}
	status, code := failure.Response.StatusCode, failure.ErrorCode
	err = fmt.Errorf("%s responded with status %d", c.Login.TokenURL, status)
	if !errorCodePattern.MatchString(code) { // the response is probably from a proxy
		return err
	}
	err = fmt.Errorf("%w and %s", err, code)
	if failure.ErrorDescription != "" {
		err = fmt.Errorf("%w: %.300q", err, hideSecrets(failure.ErrorDescription, secrets))
	}
	lacksSecret := code == "invalid_request" && strings.Contains(failure.ErrorDescription, "client_secret") // as Google reports it
	switch {
	case status >= 500 || status == http.StatusTooManyRequests || code == "temporarily_unavailable" || code == "server_error":
		return err
	case code == "invalid_client" || code == "unauthorized_client" || lacksSecret:
		return fmt.Errorf("%w: %w", ErrClient, err)
	}
	return fmt.Errorf("%w: %w", ErrRefused, err)
}

// encodedPattern matches what may be a token, or a secret in another encoding.
var encodedPattern = regexp.MustCompile(`Basic \S+|[\w+/=%~.-]{20,}`)

// hideSecrets makes a provider's text safe for logs. It also hides a secret whose end is missing.
func hideSecrets(text string, secrets []string) string {
	const hidden, comparedBytes = "(hidden)", 8
	for _, secret := range secrets {
		if secret != "" {
			escaped := url.QueryEscape(secret)
			text = strings.NewReplacer(secret, hidden, escaped, hidden).Replace(text)
			if before, _, found := strings.Cut(text, secret[:min(len(secret), comparedBytes)]); found {
				text = before + hidden
			}
		}
	}
	return encodedPattern.ReplaceAllString(text, hidden)
}

// Refusal returns the quoted error in the parameters of a callback.
func Refusal(query url.Values) string {
	return fmt.Sprintf("%.300q", strings.TrimSpace(query.Get("error")+" "+query.Get("error_description")))
}

func (c Client) selectToken(response *oauth2.Token) (Token, error) {
	token := Token{Secret: response.AccessToken, Expiry: response.Expiry, Refresh: response.RefreshToken}
	if c.Login.UsesIDToken {
		token = Token{Secret: idToken(response), Refresh: response.RefreshToken}
	}
	if token.Secret == "" {
		return Token{}, fmt.Errorf("%w: the provider returned no ID token", ErrRefused)
	}
	claimed := time.Unix(int64(claimsOf(token.Secret).Expiry), 0)
	if claimed.Unix() > 0 && (token.Expiry.IsZero() || claimed.Before(token.Expiry)) {
		token.Expiry = claimed
	}
	return token, nil
}

func idToken(response *oauth2.Token) string {
	token, _ := response.Extra("id_token").(string)
	return token
}

type claims struct {
	Nonce  string  `json:"nonce"`
	Expiry float64 `json:"exp"`
}

// claimsOf returns the zero value for a token that is not a JWT.
func claimsOf(token string) (c claims) {
	if parts := strings.Split(token, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
		_ = json.Unmarshal(payload, &c)
	}
	return c
}
