package access

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"

	"github.com/nats-io/nkeys"
)

const tokenPrefix = "tl_"

// NewToken returns a random token, and its stored form.
func NewToken() (token, stored string) {
	token = tokenPrefix + rand.Text() + rand.Text()
	return token, hashToken(token)
}

func hashToken(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

// IsNKey reports whether a text is the public nkey of a user.
func IsNKey(text string) bool {
	const ed25519Length = 56 // characters; the keys of other algorithms are longer
	return len(text) == ed25519Length && nkeys.IsValidPublicUserKey(text)
}

// Credential identifies one way in which a user logs in. It changes when the secret is replaced.
type Credential struct {
	Method string // "password", "token", "nkey", "certificate" or "identity"; empty: the client is anonymous
	ID     string
}

func (c Credential) key() string { return c.Method + " " + c.ID }

// Credentials returns the ways in which the user can log in. It may have a password for each mechanism of SCRAM.
func (u *User) Credentials() (all []Credential) {
	for _, s := range u.secrets() {
		all = append(all, s.credential)
	}
	for _, c := range []Credential{{"token", u.Token}, {"nkey", u.NKey}, {"certificate", u.Certificate}} {
		if c.ID != "" {
			all = append(all, c)
		}
	}
	for _, id := range u.Identities {
		all = append(all, id.Credential())
	}
	return all
}

// Proof is what a client presents. The first of nkey, token, user and certificate counts.
type Proof struct {
	NKey, Signature, Nonce string // the signature of the nonce, in base64
	Token                  string
	User, Password         string
	OrToken                bool              // Password may be the user's token
	HasJWT                 bool              // it has sent the JWT of a NATS operator's user, which never counts
	Scram                  *Scram            // stands for Password; may be nil
	Certificate            *x509.Certificate // verified by TLS; may be nil
}

// HasSecret reports whether the client has sent credentials, apart from its certificate.
func (p Proof) HasSecret() bool {
	return p.NKey != "" || p.Token != "" || p.User != "" || p.Password != "" || p.Scram != nil
}

// Verify returns the user that a proof belongs to. The error is for the audit log, and has no text of the client. With
// it, the user is the one that the client has named, or nil.
func (s *Set) Verify(p Proof) (*User, Credential, error) {
	var c Credential
	switch {
	case p.NKey != "":
		c = Credential{"nkey", p.NKey}
		if u := s.owner(c); u != nil && !isSigned(p) {
			return u, c, errors.New("wrong signature")
		}
	case p.Token != "":
		c = Credential{"token", hashToken(p.Token)}
	case p.HasSecret():
		return s.verifyPassword(p)
	case p.Certificate != nil:
		for _, name := range certificateNames(p.Certificate) {
			if c = (Credential{"certificate", name}); s.owner(c) != nil {
				break
			}
		}
	default:
		return nil, c, errors.New("no credentials")
	}
	if u := s.owner(c); u != nil {
		return u, c, nil
	}
	return nil, c, errors.New("no user has this " + c.Method)
}

func (s *Set) verifyPassword(p Proof) (*User, Credential, error) {
	u := s.User(p.User)
	stored := []secret{decoy}
	why := "wrong password"
	switch {
	case u == nil:
		why = "no such user"
	case u.Password == nil:
		why = "the user has no password"
	default:
		stored = u.secrets()
	}
	if token := (Credential{"token", hashToken(p.Password)}); p.OrToken && s.Has(p.User, token) {
		return u, token, nil
	}
	if p.Scram != nil {
		if p.Scram.proves(u) {
			return u, p.Scram.secret.credential, nil
		}
		return u, Credential{}, errors.New(why)
	}
	for _, one := range stored {
		if one.matches(p.Password) {
			return u, one.credential, nil
		}
	}
	return u, Credential{}, errors.New(why)
}

// isSigned accepts both forms of base64, as nats-server does.
func isSigned(p Proof) bool {
	signature, err := base64.RawURLEncoding.DecodeString(p.Signature)
	if err != nil {
		signature, _ = base64.StdEncoding.DecodeString(p.Signature) // a part of it does not verify
	}
	key, err := nkeys.FromPublicKey(p.NKey)
	return err == nil && IsNKey(p.NKey) && p.Nonce != "" && key.Verify([]byte(p.Nonce), signature) == nil
}

// certificateNames returns the names by which a certificate finds its user, in the order in which they are tried.
func certificateNames(c *x509.Certificate) (names []string) {
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	return append(append(append(names, c.EmailAddresses...), c.DNSNames...), c.Subject.CommonName)
}

func (s *Set) owner(c Credential) *User {
	if s == nil {
		return nil
	}
	return s.byCredential.get(c.key())
}

// Has reports whether a user still has a credential.
func (s *Set) Has(user string, c Credential) bool {
	u := s.owner(c)
	return u != nil && u.Name == user
}
