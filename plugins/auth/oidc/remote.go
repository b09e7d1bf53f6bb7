package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/plugins/auth"
)

const (
	requestTimeout = 10 * time.Second
	bodyBytesMax   = 1 << 20
	redirectsMax   = 5
)

// remote downloads the documents of a provider.
type remote struct {
	Provider
	transport http.RoundTripper // nil: the network
}

// endpoints are a part of the discovery document. Kubernetes has only KeysURL.
type endpoints struct {
	KeysURL  string `json:"jwks_uri"`
	AuthURL  string `json:"authorization_endpoint"`
	TokenURL string `json:"token_endpoint"`
}

func (r remote) discover(ctx context.Context) (endpoints, error) {
	var document struct {
		endpoints
		Issuer string `json:"issuer"`
	}
	if err := r.get(ctx, strings.TrimSuffix(r.Issuer, "/")+oauthflow.DiscoveryPath, &document); err != nil {
		return endpoints{}, fmt.Errorf("download the discovery document: %w", err)
	}
	if document.Issuer != r.Issuer {
		return endpoints{}, fmt.Errorf("the discovery document has the wrong issuer: expected %q, found %s", r.Issuer, quote(document.Issuer))
	}
	return document.endpoints, nil
}

// skippedKeys has a sentence for each published key that is not used.
type skippedKeys struct {
	unreadable []string // tokens may need them
	unneeded   []string // they are not for signatures
}

// downloadKeys returns the supported public keys for signatures, and skips all other keys.
func (r remote) downloadKeys(ctx context.Context, url string) (keys []jose.JSONWebKey, skipped skippedKeys, _ error) {
	var document struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := r.get(ctx, url, &document); err != nil {
		return nil, skipped, fmt.Errorf("download the keys: %w", err)
	}
	if document.Keys == nil {
		return nil, skipped, fmt.Errorf("the response of %s is not a key set", quote(url))
	}
	for _, text := range document.Keys {
		var fields map[string]any
		_ = json.Unmarshal(text, &fields) // parseKey refuses a key without fields
		id, _ := fields["kid"].(string)
		use, _ := fields["use"].(string)
		if !slices.Contains([]string{"", "sig", "jwt-svid"}, use) { // a SPIFFE bundle has jwt-svid
			skipped.unneeded = append(skipped.unneeded, fmt.Sprintf("the key %s is skipped, because its use is %s", quote(id), quote(use)))
		} else if key, err := parseKey(fields); err != nil {
			skipped.unreadable = append(skipped.unreadable, fmt.Sprintf("the key %s is skipped: %.200s", quote(id), err))
		} else {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return nil, skipped, errors.New("the provider publishes no supported key for signatures")
	}
	return keys, skipped, nil
}

// parseKey ignores a key's certificates, which the library would refuse for defects such as a negative serial number.
func parseKey(fields map[string]any) (key jose.JSONWebKey, _ error) {
	maps.DeleteFunc(fields, func(name string, _ any) bool { return strings.HasPrefix(name, "x5") })
	text, _ := json.Marshal(fields) // cannot fail: they were JSON
	if err := key.UnmarshalJSON(text); err != nil {
		return key, errors.New(strings.TrimPrefix(err.Error(), "go-jose/go-jose: "))
	}
	if !key.IsPublic() || !key.Valid() {
		return key, errors.New("it is not a valid public key")
	}
	return jose.JSONWebKey{Key: key.Key, KeyID: key.KeyID, Algorithm: key.Algorithm}, nil
}

func (r remote) get(ctx context.Context, url string, document any) error {
	if err := oauthflow.CheckURL(url); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Cache-Control", "no-cache") // a proxy's copy may lack a new key
	if r.TokenFile != "" {
		bearer, err := secretfile.Read("auth.oidc.token_file", r.TokenFile, auth.SecretBytesMax)
		if err != nil {
			return err
		}
		request.Header.Set("Authorization", "Bearer "+bearer)
	}
	transport, err := r.newTransport()
	if err != nil {
		return err
	}
	response, err := (&http.Client{Transport: transport, CheckRedirect: checkRedirect}).Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responded with status %d", quote(url), response.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, bodyBytesMax+1))
	switch {
	case err != nil:
		return fmt.Errorf("read %s: %w", quote(url), err)
	case len(body) > bodyBytesMax:
		return fmt.Errorf("the response of %s exceeds %d bytes", quote(url), bodyBytesMax)
	case json.Unmarshal(body, document) != nil:
		return fmt.Errorf("the response of %s is not the expected JSON", quote(url))
	}
	return nil
}

func checkRedirect(request *http.Request, earlier []*http.Request) error {
	if len(earlier) > redirectsMax {
		return errors.New("too many redirects")
	}
	return oauthflow.CheckURL(request.URL.String())
}

// newTransport reads ca_file, so that a change needs no restart. Requests are too rare to keep connections open.
func (r remote) newTransport() (http.RoundTripper, error) {
	if r.transport != nil {
		return r.transport, nil
	}
	config, _, err := tlsconf.Files{Section: "auth.oidc", CA: r.CAFile}.Load()
	if err != nil {
		return nil, err
	}
	return &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, TLSHandshakeTimeout: requestTimeout, DisableKeepAlives: true}, nil
}
