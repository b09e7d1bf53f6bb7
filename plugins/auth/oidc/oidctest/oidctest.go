// Package oidctest is a small OpenID Connect provider for tests. It approves each login at once.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// Audience is the default audience of tokens.
const Audience = "trunkline"

// Claims replace the default claims of a token. A nil value removes a claim, and a time.Time becomes its Unix seconds.
type Claims map[string]any

// Provider is safe for concurrent use.
type Provider struct {
	Issuer string

	mu           sync.Mutex        // guards the remaining fields
	keys         []jose.JSONWebKey // private; the last key signs
	lifetime     time.Duration
	isDown       bool
	person       person
	clientSecret string
	grants       map[string]grant // by grant type and code or refresh token
	requests     map[string]int   // by path
}

// New returns a provider without a socket, for tests with a fake clock. Use it as an http.RoundTripper.
func New(issuer string) *Provider {
	p := &Provider{Issuer: issuer, lifetime: time.Hour, person: person{subject: "alice"}, grants: map[string]grant{}, requests: map[string]int{}}
	p.Rotate()
	return p
}

// Start returns a provider that listens on a loopback address until the test ends.
func Start(t testing.TB) *Provider {
	server := httptest.NewUnstartedServer(nil)
	p := New("http://" + server.Listener.Addr().String())
	server.Config.Handler = p
	server.Start()
	t.Cleanup(server.Close)
	return p
}

func (p *Provider) withLock(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// Rotate publishes a new ES256 key, which signs all further tokens. The old keys stay published.
func (p *Provider) Rotate() { p.RotateTo(NewKey(rand.Text())) }

// RotateTo is Rotate with a given private key, which must have an Algorithm.
func (p *Provider) RotateTo(key jose.JSONWebKey) { p.withLock(func() { p.keys = append(p.keys, key) }) }

// WithdrawOldKeys leaves only the newest key published.
func (p *Provider) WithdrawOldKeys() { p.withLock(func() { p.keys = p.keys[len(p.keys)-1:] }) }

// SetDown starts or ends an outage, in which all requests get the status 503. Token keeps working.
func (p *Provider) SetDown(isDown bool) { p.withLock(func() { p.isDown = isDown }) }

// SetLifetime changes the lifetime of further tokens from its default of one hour.
func (p *Provider) SetLifetime(d time.Duration) { p.withLock(func() { p.lifetime = d }) }

// Token returns a token that is valid, unless the claims, which may be nil, make it invalid.
func (p *Provider) Token(subject string, claims Claims) (token string) {
	p.withLock(func() { token = p.tokenLocked(subject, claims) })
	return token
}

// TokenOfSize returns a valid token of size bytes, or of one byte less where base64 cannot have that length.
func (p *Provider) TokenOfSize(subject string, size int) string {
	short := p.Token(subject, Claims{"padding": ""})
	payloadBytes := len(strings.Split(short, ".")[1])
	padding := (size-len(short)+payloadBytes)*3/4 - payloadBytes*3/4
	return p.Token(subject, Claims{"padding": strings.Repeat("x", padding)})
}

// BadToken is a token that a server must reject.
type BadToken struct {
	Name   string
	Token  string
	Reason string // a part of the plugin's reason
}

// BadTokens returns tokens with one defect each. Reuse the result, because each new false signature causes a download,
// and the plugin reports an outage while these downloads exceed its rate limit.
func (p *Provider) BadTokens(subject string) []BadToken {
	p.mu.Lock()
	defer p.mu.Unlock()
	payload, key := p.payloadLocked(subject), p.keys[len(p.keys)-1]
	symmetric := jose.JSONWebKey{Key: must(key.Public().MarshalJSON()), KeyID: key.KeyID, Algorithm: string(jose.HS256)}
	encode := base64.RawURLEncoding.EncodeToString
	return []BadToken{
		{"expired", p.tokenLocked(subject, Claims{"exp": time.Now().Add(-time.Second)}), "expired"},
		{"unsigned", encode([]byte(`{"alg":"none"}`)) + "." + encode(payload) + ".", "unsigned"},
		{"another key", sign(NewKey("another"), payload), "unknown key"},
		{"another key with a known id", sign(NewKey(key.KeyID), payload), "signature is invalid"},
		{"symmetric algorithm", sign(symmetric, payload), "symmetric"},
		{"another issuer", p.tokenLocked(subject, Claims{"iss": p.Issuer + "/another"}), "issuer"},
		{"another audience", p.tokenLocked(subject, Claims{"aud": "another"}), "audience"},
	}
}

func (p *Provider) tokenLocked(subject string, changes ...Claims) string {
	return sign(p.keys[len(p.keys)-1], p.payloadLocked(subject, changes...))
}

func (p *Provider) payloadLocked(subject string, changes ...Claims) []byte {
	now := time.Now()
	claims := Claims{"iss": p.Issuer, "aud": Audience, "sub": subject, "iat": now, "exp": now.Add(p.lifetime), "jti": rand.Text()}
	for _, change := range changes {
		maps.Copy(claims, change)
	}
	for name, value := range claims {
		switch value := value.(type) {
		case nil:
			delete(claims, name)
		case time.Time:
			claims[name] = value.Unix()
		}
	}
	return must(json.Marshal(claims))
}

// NewKey returns a private ES256 key. The id may be empty.
func NewKey(id string) jose.JSONWebKey {
	return jose.JSONWebKey{Key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), KeyID: id, Algorithm: string(jose.ES256), Use: "sig"}
}

func sign(key jose.JSONWebKey, payload []byte) string {
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(key.Algorithm), Key: key}, new(jose.SignerOptions).WithType("JWT")))
	return must(must(signer.Sign(payload)).CompactSerialize())
}

// must is for calls that fail only if a test passes an invalid key or claim.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
