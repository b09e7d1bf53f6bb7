package oidctest

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"
)

// The paths of the endpoints follow the issuer's URL. TokenPath also serves the client credentials grant, whose subject
// is the client's id.
const (
	DiscoveryPath = "/.well-known/openid-configuration"
	KeysPath      = "/keys"
	AuthPath      = "/authorize"
	TokenPath     = "/token"
)

type person struct {
	subject string
	claims  Claims
}

type grant struct {
	person
	query url.Values // of the authorization request
}

// SetLogin sets the subject of logins with a browser, by default alice. With an empty subject, the provider responds
// with access_denied.
func (p *Provider) SetLogin(subject string, claims Claims) {
	p.withLock(func() { p.person = person{subject, claims} })
}

// SetClientSecret makes the token endpoint require a secret.
func (p *Provider) SetClientSecret(secret string) { p.withLock(func() { p.clientSecret = secret }) }

// RevokeGrants invalidates all codes and refresh tokens. Otherwise, each of them works once.
func (p *Provider) RevokeGrants() { p.withLock(func() { clear(p.grants) }) }

// Requests returns the number of requests for a path, including those during an outage.
func (p *Provider) Requests(path string) (n int) {
	p.withLock(func() { n = p.requests[path] })
	return n
}

// Approve visits an authorization URL as a browser does, and returns the callback's URL with its code and state.
func (p *Provider) Approve(authURL string) (*url.URL, error) {
	recorder := httptest.NewRecorder()
	p.ServeHTTP(recorder, httptest.NewRequest(http.MethodGet, authURL, nil))
	return recorder.Result().Location()
}

// RoundTrip serves a request without a network, whatever its host is.
func (p *Provider) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	p.ServeHTTP(recorder, r.Clone(r.Context()))
	return recorder.Result(), nil
}

// ServeHTTP implements http.Handler.
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_ = r.ParseForm() // a malformed request lacks parameters
	p.mu.Lock()
	defer p.mu.Unlock()
	base := strings.TrimSuffix(p.Issuer, "/")
	path := strings.TrimPrefix(r.URL.Path, must(url.Parse(base)).Path)
	p.requests[path]++
	if p.isDown {
		http.Error(w, "the provider is down", http.StatusServiceUnavailable)
		return
	}
	switch path {
	case DiscoveryPath:
		respond(w, http.StatusOK, Claims{
			"issuer": p.Issuer, "jwks_uri": base + KeysPath, "authorization_endpoint": base + AuthPath, "token_endpoint": base + TokenPath,
		})
	case KeysPath:
		var set jose.JSONWebKeySet
		for _, key := range p.keys {
			set.Keys = append(set.Keys, key.Public())
		}
		respond(w, http.StatusOK, set)
	case AuthPath:
		p.authorizeLocked(w, r)
	case TokenPath:
		p.issueLocked(w, r)
	default:
		http.NotFound(w, r)
	}
}

func (p *Provider) authorizeLocked(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	result := url.Values{"state": {query.Get("state")}}
	switch {
	case query.Get("response_type") != "code" || query.Get("code_challenge_method") != "S256" || !strings.Contains(query.Get("scope"), "openid"):
		result.Set("error", "invalid_request")
	case p.person.subject == "":
		result.Set("error", "access_denied")
	default:
		result.Set("code", p.addGrantLocked("authorization_code", grant{p.person, query}))
	}
	http.Redirect(w, r, query.Get("redirect_uri")+"?"+result.Encode(), http.StatusFound)
}

func (p *Provider) addGrantLocked(grantType string, g grant) (secret string) {
	secret = rand.Text()
	p.grants[grantType+secret] = g
	return secret
}

func (p *Provider) issueLocked(w http.ResponseWriter, r *http.Request) {
	form := r.PostForm
	client, secret, ok := r.BasicAuth()
	if !ok {
		client, secret = form.Get("client_id"), form.Get("client_secret")
	}
	if p.clientSecret != "" && secret != p.clientSecret {
		respond(w, http.StatusUnauthorized, Claims{"error": "invalid_client"})
		return
	}
	response := Claims{"token_type": "Bearer", "expires_in": int(p.lifetime.Seconds())}
	grantType := form.Get("grant_type")
	if grantType == "client_credentials" {
		response["access_token"] = p.tokenLocked(client)
		respond(w, http.StatusOK, response)
		return
	}
	key := grantType + form.Get("code") + form.Get("refresh_token")
	g, isValid := p.grants[key]
	delete(p.grants, key)
	idClaims := Claims{"aud": client}
	if grantType == "authorization_code" {
		idClaims["nonce"] = g.query.Get("nonce")
		challenge := oauth2.S256ChallengeFromVerifier(form.Get("code_verifier"))
		isValid = isValid && challenge == g.query.Get("code_challenge") && form.Get("redirect_uri") == g.query.Get("redirect_uri")
	}
	if !isValid || client != g.query.Get("client_id") {
		respond(w, http.StatusBadRequest, Claims{"error": "invalid_grant"})
		return
	}
	response["access_token"] = p.tokenLocked(g.subject, g.claims)
	response["id_token"] = p.tokenLocked(g.subject, idClaims, g.claims)
	response["refresh_token"] = p.addGrantLocked("refresh_token", g)
	respond(w, http.StatusOK, response)
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client may have left
}
