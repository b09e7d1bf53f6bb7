package trunkline

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"strings"
	"sync/atomic"

	"github.com/nats-io/nkeys"
)

// login says how every connection of a client is secured.
type login struct {
	// credentials is nil if there are none. It is a function, so that printing the options shows no secret.
	credentials func(nonce string) (credentials, error)
	token       func(context.Context) (string, error) // from WithTokenFunc; applies only if credentials is nil
	tokenUser   string
	tokenWorked *atomic.Bool // a server has accepted a result of token
	tls         *tls.Config  // nil: TLS only if the server requires it
	tlsFirst    bool
	trusted     []string // HOST:PORT that the user has named to another client of the same cluster
}

// credentials are the fields of CONNECT that log in.
type credentials struct {
	User      string `json:"user,omitempty"`
	Password  string `json:"pass,omitempty"`
	Token     string `json:"auth_token,omitempty"`
	NKey      string `json:"nkey,omitempty"`
	Signature string `json:"sig,omitempty"`
}

func (l *login) hasCredentials() bool { return l.credentials != nil || l.token != nil }

// credentialsFor returns the credentials for a new connection to a server.
func (l *login) credentialsFor(ctx context.Context, server *serverGreeting) (c credentials, err error) {
	hasUsers := server.AuthRequired || server.Nonce != ""
	if l.credentials != nil {
		c, err = l.credentials(server.Nonce)
	} else if l.token != nil && hasUsers {
		c.Token, err = l.freshToken(context.WithValue(ctx, recipientKey{}, server.ServerInfo))
	}
	if c.Token != "" && !IsServerToken(c.Token) {
		c.User = l.tokenUser
	}
	return c, err
}

// isAnonymous reports whether the client has neither credentials nor a certificate.
func (l *login) isAnonymous() bool {
	return !l.hasCredentials() && (l.tls == nil || l.tls.GetClientCertificate == nil && len(l.tls.Certificates) == 0)
}

// WithPassword logs in with a password. Without TLS it crosses the network in plain text. Of the options WithPassword,
// WithToken, WithTokenFunc and WithNKey, the last one applies.
func WithPassword(user, password string) Option {
	return func(o *options) {
		if user == "" || password == "" {
			o.err = invalid("password authentication needs both a user and a password")
		}
		o.login.credentials = func(string) (credentials, error) { return credentials{User: user, Password: password}, nil }
	}
}

// WithToken logs in with a token. Without TLS it crosses the network in plain text. For tokens that expire, use
// WithTokenFunc.
func WithToken(token string) Option {
	return func(o *options) {
		if err := checkTokenSize(token); err != nil {
			o.err = invalid("%v", err)
		}
		o.login.credentials = func(string) (credentials, error) { return credentials{Token: token}, nil }
	}
}

// WithNKey logs in with the seed of a user's nkey, which begins with SU. seed may also be the text of a file that has
// such a line. The client sends only a signature.
func WithNKey(seed string) Option {
	return func(o *options) {
		key, err := nkeys.ParseDecoratedUserNKey([]byte(strings.ReplaceAll(strings.TrimSpace(seed), "\r", "")))
		var public string
		if err == nil {
			public, err = key.PublicKey()
		}
		if err != nil {
			o.err = invalid("the nkey seed is not valid (%v); use the private key of a user, which begins with SU", err)
			return
		}
		o.login.credentials = func(nonce string) (credentials, error) {
			if nonce == "" { // the server has no users
				return credentials{}, nil
			}
			signature, err := key.Sign([]byte(nonce))
			return credentials{NKey: public, Signature: base64.RawURLEncoding.EncodeToString(signature)}, err
		}
	}
}

// WithLoginOf uses the credentials and the TLS settings of another client, for a second client of the same cluster.
func WithLoginOf(c *Client) Option {
	return func(o *options) {
		o.login = c.opt.login
		o.login.tls = o.login.tls.Clone() // later options may change it
		o.login.trusted = c.opt.named()
	}
}
